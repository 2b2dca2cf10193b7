//! Rollbacks to a program whose enums accept variants that it does not know.

use std::collections::BTreeSet;

use super::*;

/// The program that opens the log. One type has all cases, as in the parent module.
#[derive(Clone, Default, Serialize, Deserialize)]
enum Older {
    #[default]
    Nothing,
    Plain(Vec<Plain>),
    Set(BTreeSet<Plain>),
    Keys(BTreeMap<Plain, u8>),
    Placeholder(Placeholder),
    Tagged(Vec<Tagged>),
    Beside(Vec<Beside>),
    Flat {
        #[serde(flatten)]
        kind: Tagged,
        id: u8,
    },
    Renamed {
        #[serde(alias = "status")]
        state: Plain,
    },
    Named(Vec<Named>),
    Lossy(Vec<CatchAll<Nothing>>),
    Partial(Vec<CatchAll<Partial>>),
    Whole(Vec<CatchAll<Value>>),
    Rest(Vec<CatchAll<Rest>>),
    Leases(#[serde(deserialize_with = "expire")] Vec<Lease>),
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Plain {
    Amount(u8),
    #[serde(alias = "Settled")]
    Paid,
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Serialize, Deserialize)]
enum Placeholder {
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(tag = "@t")]
enum Tagged {
    Buffered {
        plain: Plain,
    },
    #[serde(alias = "Settled")]
    Paid,
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "@t", content = "c")]
enum Beside {
    #[serde(alias = "Settled")]
    Paid,
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Serialize, Deserialize)]
enum Named {
    #[serde(alias = "Settled")]
    Paid,
    #[serde(untagged)]
    Other(String),
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "@t")]
enum CatchAll<T> {
    #[serde(alias = "Settled")]
    Paid { cents: u8 },
    #[serde(untagged)]
    Other(T),
}

#[derive(Clone, Serialize, Deserialize)]
struct Nothing {}

#[derive(Clone, Serialize, Deserialize)]
struct Partial {
    #[serde(rename = "@t")]
    tag: String,
    id: Option<u8>,
    #[serde(skip_deserializing)]
    hits: u8,
}

#[derive(Clone, Serialize, Deserialize)]
struct Rest {
    #[serde(rename = "@t")]
    tag: String,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

/// What the passing of time may change while a log is closed.
#[derive(Clone, Serialize, Deserialize)]
enum Lease {
    Plain(Plain),
    Tagged(Tagged),
    Ordered(Ordered),
    Partial(CatchAll<Partial>),
    Cached {
        #[serde(skip_deserializing)]
        plain: Plain,
        #[serde(skip_deserializing)]
        tagged: Tagged,
    },
    Active(User),
    Ended {
        last: User,
    },
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "@t")]
enum Ordered {
    Free,
    Held,
    #[serde(other)]
    Unknown,
}

thread_local! {
    static IS_LATE: Cell<bool> = const { Cell::new(false) };
}

/// Once it is late, the first lease is gone, and the others have ended.
fn expire<'de, D: Deserializer<'de>>(stored: D) -> Result<Vec<Lease>, D::Error> {
    let leases = Vec::<Lease>::deserialize(stored)?;
    if !IS_LATE.get() {
        return Ok(leases);
    }
    let end = |lease| match lease {
        Lease::Plain(_) => Lease::Plain(Plain::Unknown),
        Lease::Ordered(_) => Lease::Ordered(Ordered::Free),
        Lease::Active(last) => Lease::Ended { last },
        lease => lease,
    };
    Ok(leases.into_iter().skip(1).map(end).collect())
}

/// The values that open, or that are refused for another path than the given one.
fn not_refused(cases: &[(Value, &str)], is_checked: bool) -> Vec<String> {
    let mut wrong = Vec::new();
    for (stored, path) in cases {
        for disk in killed_and_closed(stored, is_checked) {
            open::<Older>(&disk.fork(), false).unwrap();
            match open::<Older>(&disk, true) {
                Ok(_) => wrong.push(format!("{stored} opens")),
                Err(error) if error.to_string().contains(&format!("{path};")) => {}
                Err(error) => wrong.push(format!("{stored}: {error}")),
            }
        }
    }
    wrong
}

#[test]
fn a_program_whose_other_would_receive_a_stored_variant_is_refused() {
    let new = json!({"@t": "New"});
    let cases = [
        (json!({"Plain": ["New"]}), "[*](New)"),
        (json!({"Plain": ["Settled", "Unknown", {"Amount": 1}, "New"]}), "[*](New)"),
        (json!({"Plain": [{"New": null}]}), "[*].New"),
        (json!({"Set": ["New", "Newer", "Paid"]}), "[*](New)"),
        (json!({"Keys": {"New": 1, "Newer": 2, "Paid": 3}}), "[key](New)"),
        (json!({"Placeholder": "New"}), ".Placeholder(New)"),
        (json!({"Tagged": [new]}), "[*](New)"),
        (json!({"Tagged": [{"@t": "Settled"}, {"@t": "Unknown"}, new]}), "[*](New)"),
        (json!({"Tagged": [{"@t": "Buffered", "plain": "New"}]}), ".plain(New)"),
        (json!({"Beside": [{"@t": "Paid"}, new]}), "(New)"),
        (json!({"Flat": {"@t": "New", "id": 1}}), ".Flat(New)"),
        (json!({"Renamed": {"status": "New"}}), ".status(New)"),
    ];
    for is_checked in [true, false] {
        assert_eq!(not_refused(&cases, is_checked), [""; 0]);
    }
}

#[test]
fn a_program_whose_untagged_variant_would_keep_only_a_part_is_refused() {
    let paid = json!({"@t": "Paid", "cents": 1});
    let cases = [
        (json!({"Lossy": [paid, {"@t": "New"}]}), "[*](New)"),
        (json!({"Lossy": [paid, {"@t": "New", "cents": 1}]}), "[*](New)"),
        (json!({"Partial": [paid, {"@t": "New", "why": 1}]}), "[*].why"),
        (json!({"Partial": [paid, {"@t": "New", "cents": 1, "id": 1}]}), "[*].cents"),
    ];
    assert_eq!(not_refused(&cases, true), [""; 0]);
}

#[test]
fn a_catch_all_that_loses_nothing_opens() {
    let settled = json!({"@t": "Settled"});
    let paid = json!({"@t": "Paid", "cents": 1});
    let renamed = json!({"@t": "Settled", "cents": 1});
    let new = json!({"@t": "New", "cents": 1, "why": {"id": [1]}});
    for stored in [
        json!({"Plain": ["Settled", "Unknown"]}),
        json!({"Keys": {"Settled": 1}}),
        json!({"Tagged": [settled, {"@t": "Buffered", "plain": "Settled"}]}),
        json!({"Beside": [settled]}),
        json!({"Renamed": {"status": "Settled"}}),
        json!({"Named": ["Settled", "New"]}),
        json!({"Lossy": [renamed, {}]}),
        json!({"Partial": [paid, renamed, {"@t": "New", "id": 1, "hits": 1}]}),
        json!({"Whole": [paid, new, {"@t": "Newer"}]}),
        json!({"Whole": [renamed, new]}),
        json!({"Rest": [paid, {"@t": "New"}]}),
        json!({"Rest": [renamed, new]}),
    ] {
        for disk in killed_and_closed(&stored, true) {
            open::<Older>(&disk, true).unwrap_or_else(|error| panic!("{stored}: {error}"));
        }
    }
}

#[test]
fn an_unchanged_program_with_a_catch_all_opens_whatever_has_expired() {
    let other = |tag: &str| {
        Lease::Partial(CatchAll::Other(Partial { tag: tag.to_owned(), id: None, hits: 0 }))
    };
    let leases = [
        Lease::Plain(Plain::Paid),
        Lease::Tagged(Tagged::Paid),
        Lease::Tagged(Tagged::Buffered { plain: Plain::Paid }),
        Lease::Tagged(Tagged::Unknown),
        Lease::Ordered(Ordered::Held),
        Lease::Partial(CatchAll::Paid { cents: 1 }),
        other("one"),
        other("two"),
        Lease::Cached { plain: Plain::Paid, tagged: Tagged::Paid },
        Lease::Active(User { id: 1, mail: None, visits: 1 }),
    ];
    for first in 0..leases.len() {
        let mut leases = leases.to_vec();
        leases.rotate_left(first);
        IS_LATE.set(false);
        for disk in killed_and_closed(&Older::Leases(leases), true) {
            for is_late in [false, true] {
                IS_LATE.set(is_late);
                let opened = open::<Older>(&disk.fork(), true);
                opened.unwrap_or_else(|error| panic!("from lease {first}: {error}"));
            }
        }
    }
}
