//! New programs of the same version, with enums that would lose a stored value and with sound ones.

use std::collections::BTreeMap;

use serde::Deserializer;
use serde_json::{Value, json};

use super::healthy::{killed_and_closed, open};
use super::*;

mod catch_all;

/// The new program. One type has all cases, because each state machine takes long to compile.
#[derive(Clone, Default, Serialize, Deserialize)]
enum New {
    #[default]
    Nothing,
    External(Vec<External>),
    Internal(Vec<Internal>),
    Adjacent(Vec<Adjacent>),
    Untagged(Vec<Untagged>),
    Flat(Flat),
    Team {
        #[serde(alias = "boss")]
        leader: User,
        #[serde(alias = "sizes")]
        counts: BTreeMap<String, u8>,
    },
    Shop {
        id: u8,
        #[serde(alias = "boss")]
        owner: Owner,
    },
    Migrated(Migrated),
    Retired {
        #[serde(skip_serializing, default, rename = "user")]
        _user: Option<User>,
        users: Vec<User>,
        #[serde(default)]
        added: Untagged,
    },
    Cached {
        #[serde(skip_deserializing)]
        cache: Untagged,
    },
    Expiring(#[serde(deserialize_with = "without_sessions")] Vec<Option<Untagged>>),
}

/// Its `mail` was called `email`.
#[derive(Clone, Serialize, Deserialize)]
struct User {
    id: u8,
    mail: Option<String>,
    #[serde(skip_deserializing)]
    visits: u8,
}

/// It had an `id`, which `Shop` still has.
#[derive(Clone, Serialize, Deserialize)]
struct Owner {
    mail: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
enum External {
    #[serde(alias = "Add")]
    Create {
        id: u8,
        mail: Option<String>,
    },
    #[serde(alias = "Put")]
    Store(User),
    #[serde(alias = "Many")]
    Batch(BTreeMap<String, Internal>),
    Invite {
        email: String,
    },
}

/// The tag is stored first, and `json!` sorts its keys.
#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "@t")]
enum Internal {
    #[serde(alias = "Add")]
    Create(User),
    Owned {
        #[serde(alias = "user")]
        owner: User,
    },
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "@t", content = "c")]
enum Adjacent {
    #[serde(alias = "Add")]
    Create(User),
}

#[derive(Clone, Serialize, Deserialize)]
struct Flat {
    #[serde(flatten)]
    change: External,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Admin {
        level: u8,
        email: String,
    },
    User(User),
    Device {
        serial: u8,
        #[serde(alias = "title")]
        name: Option<String>,
    },
    Session {
        token: u8,
        #[serde(skip_deserializing)]
        hits: u8,
    },
    Anonymous {},
}

impl Default for Untagged {
    fn default() -> Untagged {
        Untagged::Anonymous {}
    }
}

/// A stored `cents` that cannot be read gives the same shape as one that can.
#[derive(Clone, Serialize, Deserialize)]
#[serde(from = "AnyPrice")]
struct Migrated {
    price: u32,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum AnyPrice {
    Old { cents: u32 },
    New { price: Option<u32> },
}

impl From<AnyPrice> for Migrated {
    fn from(stored: AnyPrice) -> Migrated {
        match stored {
            AnyPrice::Old { cents } => Migrated { price: cents },
            AnyPrice::New { price } => Migrated { price: price.unwrap_or(0) },
        }
    }
}

fn without_sessions<'de, D: Deserializer<'de>>(
    stored: D,
) -> Result<Vec<Option<Untagged>>, D::Error> {
    let mut values = Vec::<Option<Untagged>>::deserialize(stored)?;
    for value in &mut values {
        value.take_if(|it| matches!(it, Untagged::Session { .. }));
    }
    Ok(values)
}

/// Opens what an old program has stored, as a command and in a snapshot.
fn upgraded(stored: &Value, is_checked: bool) -> [ringwal::Result<()>; 2] {
    killed_and_closed(stored, is_checked).map(|disk| {
        open::<New>(&disk.fork(), false).unwrap();
        open::<New>(&disk, true).map(drop)
    })
}

#[track_caller]
fn assert_refused(stored: &Value, is_checked: bool, path: &str) {
    for outcome in upgraded(stored, is_checked) {
        assert!(outcome.is_err(), "{stored} opens");
        assert_fails(outcome, &format!("{path};"));
    }
}

#[test]
fn a_program_that_drops_a_field_under_an_alias_is_refused() {
    let user = json!({"id": 1, "email": "ada"});
    let tagged = json!({"@t": "Add", "id": 1, "email": "ada"});
    for (stored, path) in [
        (json!({"External": [{"Add": user}]}), ".Add.email"),
        (json!({"External": [{"Invite": {"email": "bob"}}, {"Put": user}]}), ".Put.email"),
        (json!({"External": [{"Put": {"id": 1, "visits": 1}}, {"Add": user}]}), ".Add.email"),
        (json!({"External": [{"Many": {"key": tagged}}]}), ".Many[*](Add).email"),
        (json!({"Flat": {"Put": user}}), ".Put.email"),
        (json!({"Team": {"boss": user, "sizes": {"key": 1}}}), " email"),
        (json!({"Shop": {"id": 1, "boss": {"id": 2, "mail": "ada"}}}), ".boss.id"),
        (json!({"Internal": [tagged]}), "(Add).email"),
        (json!({"Internal": [{"@t": "Owned", "user": user}]}), "(Owned).user.email"),
        (json!({"Adjacent": [{"@t": "Add", "c": user}]}), "(Add).c.email"),
    ] {
        for is_checked in [true, false] {
            assert_refused(&stored, is_checked, path);
        }
    }
}

#[test]
fn a_program_that_drops_a_variant_beside_other_is_refused() {
    let removed = json!({"@t": "Remove", "id": 1});
    for stored in [json!([removed]), json!([{"@t": "Unknown"}, {"@t": "Create", "id": 2}, removed])]
    {
        for is_checked in [true, false] {
            assert_refused(&json!({"Internal": stored}), is_checked, "(Remove).id");
        }
    }
}

#[test]
fn a_program_that_drops_a_field_of_an_untagged_enum_is_refused() {
    for (stored, path) in [
        (json!([{"id": 1, "email": "ada"}]), "[*].email"),
        (json!([{"id": 1, "mail": null}, {"serial": 1, "name": null, "room": 7}]), "[*].room"),
        // Its variant is gone, so it fits a later one.
        (json!([{"plate": "B 17"}]), "[*].plate"),
    ] {
        assert_refused(&json!({"Untagged": stored}), true, path);
    }
}

#[test]
fn a_program_that_loses_nothing_opens_whatever_it_has_renamed() {
    let user = json!({"id": 1, "mail": "ada", "visits": 1});
    let tagged = json!({"@t": "Add", "id": 1, "mail": "ada", "visits": 1});
    for stored in [
        json!({"External": [{"Add": {"id": 1}}, {"Put": user}, {"Many": {"key": tagged}}]}),
        json!({"Internal": [tagged, {"@t": "Owned", "user": user}, {"@t": "Unknown"}]}),
        json!({"Adjacent": [{"@t": "Add", "c": user}]}),
        json!({"Untagged": [user, {"serial": 1, "title": null}, {}]}),
        json!({"Flat": {"Put": user}}),
        json!({"Team": {"boss": user, "sizes": {"key": 1}}}),
        json!({"Retired": {"user": {"id": 1, "mail": "ada"}, "users": [user]}}),
        json!({"Migrated": {"cents": 0}}),
        json!({"Cached": {"cache": user}}),
        json!({"Expiring": [user, {"token": 1, "hits": 1}]}),
    ] {
        for is_checked in [true, false] {
            for outcome in upgraded(&stored, is_checked) {
                outcome.unwrap_or_else(|error| panic!("{stored}: {error}"));
            }
        }
    }
}
