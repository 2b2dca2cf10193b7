//! Healthy programs that the checks must not stop, and the way out of each refusal.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use ringwal::SimDisk;
use serde::de::DeserializeOwned;

use super::*;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Rows<R>(Vec<R>);

pub(super) trait Row:
    Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static
{
}
impl<R: Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static> Row for R {}

impl<R: Row> StateMachine for Rows<R> {
    type Command = R;
    type Reply = ();

    fn apply(&mut self, row: &R) {
        self.0.push(row.clone());
    }
}

pub(super) fn open<R: Row>(
    disk: &SimDisk,
    checks_shapes: bool,
) -> ringwal::Result<Durable<Rows<R>>> {
    small(Path::new("sim")).check_shapes(checks_shapes).disk(disk).open()
}

/// The disks of a service that has stored `row`, after a kill and after a close.
pub(super) fn killed_and_closed<R: Row>(row: &R, checks_shapes: bool) -> [SimDisk; 2] {
    let disk = SimDisk::new(1);
    let rows = open::<R>(&disk, checks_shapes).unwrap();
    rows.execute(row).unwrap();
    let killed = disk.fork();
    rows.close().unwrap();
    [killed, disk]
}

fn has_encoding_2(disk: &SimDisk) -> bool {
    use ringwal::format::machine::{Body, Entry};
    let log = Log::builder("sim").kind(None).disk(&disk.fork()).open().unwrap();
    log.reader().unwrap().map(Result::unwrap).any(|record| {
        let body = Entry::parse(record.data()).unwrap().body;
        matches!(
            body,
            Body::Command { bytes: [0xc1, ..], .. } | Body::Chunk { bytes: [0xc1, ..], .. }
        )
    })
}

const ADVICE: &str = "check_shapes(false) allows that, and may lose data";

/// Never has the same numbers, strings or bytes twice, like a cipher with a nonce, a deadline, the
/// sign of a zero, or an embedded hash map. Its clones share a counter, like one of visits.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(into = "Sealed", from = "Sealed")]
struct Secret(u64, Arc<AtomicU64>);

#[derive(Serialize, Deserialize)]
struct Sealed {
    nonce: u64,
    value: u64,
    others: (f64, char, std::ffi::CString, Vec<u8>, BTreeMap<String, Ipv4Addr>),
}

impl From<Secret> for Sealed {
    fn from(Secret(value, uses): Secret) -> Sealed {
        let nonce = uses.fetch_add(1, Relaxed);
        let text = "x".repeat(nonce as usize);
        let bytes = std::ffi::CString::new(text.clone()).unwrap();
        let map = [(text.clone(), Ipv4Addr::LOCALHOST)].into();
        let others = (nonce as f64, char::from(nonce as u8), bytes, text.into_bytes(), map);
        Sealed { nonce, value: value ^ nonce, others }
    }
}

impl From<Sealed> for Secret {
    fn from(sealed: Sealed) -> Secret {
        Secret(sealed.value ^ sealed.nonce, Arc::new((sealed.nonce + 10).into()))
    }
}

#[test]
fn only_the_replay_check_compares_numbers_strings_and_bytes() {
    let secret = Secret(42, Arc::default());
    for disk in killed_and_closed(&secret, true) {
        assert!(!has_encoding_2(&disk));
        let builder = small::<Rows<Secret>>(Path::new("sim")).check_replay(true);
        let rows = builder.disk(&disk).open().unwrap();
        assert_eq!(state(&rows).0[0].0, 42);
        rows.execute(&secret).unwrap();
        assert_fails(rows.close(), "serializes equal values in several ways");
    }
}

thread_local! {
    /// How many of the next decodes find that a session has expired.
    static EXPIRIES: Cell<u8> = const { Cell::new(0) };
    static DECODES: Cell<u64> = const { Cell::new(0) };
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "Vec<Session>")]
struct Sessions(Vec<Session>);

#[derive(Clone, Serialize, Deserialize)]
struct Session {
    peer: Ipv4Addr,
    #[serde(skip_deserializing)]
    hits: u8,
}

impl From<Vec<Session>> for Sessions {
    fn from(mut sessions: Vec<Session>) -> Sessions {
        if EXPIRIES.replace(EXPIRIES.get().saturating_sub(1)) > 0 {
            sessions.pop();
        }
        Sessions(sessions)
    }
}

#[test]
fn a_lost_element_is_refused_without_a_lucky_retry_and_the_option_accepts_it() {
    let sessions = Sessions(vec![Session { peer: Ipv4Addr::LOCALHOST, hits: 1 }; 2]);
    let disk = SimDisk::new(1);
    let rows = open(&disk, true).unwrap();
    EXPIRIES.set(2);
    assert_fails(rows.execute(&sessions), ADVICE);
    rows.execute(&sessions).unwrap();
    EXPIRIES.set(1);
    assert_fails(rows.snapshot(), ADVICE);

    EXPIRIES.set(u8::MAX);
    let disk = disk.kill();
    assert_eq!(state(&open::<Sessions>(&disk, true).unwrap()).0[0].0.len(), 1);
    let rows = open(&disk, false).unwrap();
    rows.execute(&sessions).unwrap();
    rows.close().unwrap();
    assert!(!has_encoding_2(&disk));
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Earlier {
    diary: Diary,
    fax: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Later {
    diary: Diary,
}

#[test]
fn a_program_that_drops_a_field_opens_with_the_option_and_after_a_snapshot_without_it() {
    for disk in killed_and_closed(&Earlier::default(), true) {
        assert_fails(open::<Later>(&disk, true), &format!(".fax; {ADVICE}"));
        let rows = open(&disk, false).unwrap();
        rows.execute(&Later::default()).unwrap();
        rows.close().unwrap();
        assert_eq!(state(&open::<Later>(&disk, true).unwrap()).0.len(), 2);
    }
}

/// Defines a row with a field of its own, a flattened struct and a flattened enum with a tag.
macro_rules! flat_row {
    ($name:ident, {$($own:tt)*}, {$($inner:tt)*}, {$($variant:tt)*}) => {
        mod $name {
            use serde::{Deserialize, Serialize};

            #[derive(Clone, Default, Serialize, Deserialize)]
            pub(super) struct Row {
                $($own)*
                #[serde(flatten)]
                inner: Inner,
                #[serde(flatten)]
                kind: Kind,
            }

            #[derive(Clone, Default, Serialize, Deserialize)]
            struct Inner { $($inner)* }

            #[derive(Clone, Serialize, Deserialize)]
            #[serde(tag = "type")]
            enum Kind {
                User { $($variant)* },
            }

            impl Default for Kind {
                fn default() -> Kind {
                    serde_json::from_str(r#"{"type": "User"}"#).unwrap()
                }
            }
        }
    };
}

flat_row!(stored, { id: u8, }, { email: Option<u8> }, { role: Option<u8> });
flat_row!(without_id, {}, { email: Option<u8> }, { role: Option<u8> });
flat_row!(without_email, { id: u8, }, {}, { role: Option<u8> });
flat_row!(without_role, { id: u8, }, { email: Option<u8> }, {});
flat_row!(renamed, { id: u8, }, { mail: Option<u8> }, { role: Option<u8> });
flat_row!(
    aliased,
    { id: u8, },
    { #[serde(alias = "email")] mail: Option<u8> },
    { role: Option<u8> }
);
flat_row!(extended, { id: u8, }, { email: Option<u8>, age: Option<u8> }, { role: Option<u8> });

#[test]
fn a_program_that_drops_a_field_of_a_struct_with_flatten_is_refused() {
    for is_checked in [true, false] {
        for disk in killed_and_closed(&stored::Row::default(), is_checked) {
            assert_fails(open::<renamed::Row>(&disk.fork(), true), ".email");
            open::<renamed::Row>(&disk.fork(), false).unwrap();
            open::<aliased::Row>(&disk.fork(), true).unwrap();
            open::<extended::Row>(&disk.fork(), true).unwrap();
            // In an unchecked value, these look like a skipped field.
            if is_checked {
                assert_fails(open::<without_id::Row>(&disk.fork(), true), ".id");
                assert_fails(open::<without_email::Row>(&disk.fork(), true), ".email");
                assert_fails(open::<without_role::Row>(&disk.fork(), true), ".role");
            }
        }
    }
}

/// Without the checks, the stored bytes are those of 0.1.2.
#[track_caller]
fn assert_opens_again<R: Row>(row: R) {
    for disk in killed_and_closed(&row, false) {
        assert_eq!(state(&open::<R>(&disk, true).unwrap()).0.len(), 1);
    }
}

#[test]
fn unchanged_types_open_with_a_skipped_field_that_serde_hides() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Cache {
        #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
        cached: Option<u8>,
    }

    #[derive(Clone, Default, Serialize, Deserialize)]
    enum Kind {
        #[default]
        Plain,
        Caching {
            cache: Cache,
        },
    }

    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        cache: Cache,
        #[serde(flatten)]
        kind: Kind,
    }

    let cache = Cache { cached: Some(1) };
    assert_opens_again(Flat {
        cache: Cache::default(),
        kind: Kind::Caching { cache: cache.clone() },
    });
    assert_opens_again(Flat { cache, kind: Kind::Plain });
}

#[test]
fn unchanged_types_open_with_a_value_that_fits_an_earlier_untagged_variant() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Shadowed {
        Short {
            id: u8,
        },
        Skipping {
            id: u8,
            #[serde(skip_deserializing)]
            hits: u8,
        },
        Flat {
            id: u8,
            #[serde(flatten)]
            diary: Diary,
        },
        #[default]
        Empty,
    }

    assert_opens_again(vec![
        Shadowed::Skipping { id: 1, hits: 1 },
        Shadowed::Flat { id: 1, diary: Diary::default() },
    ]);
}

#[test]
fn unchanged_types_open_once_an_optional_entry_with_a_skipped_field_has_expired() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct User(#[serde(deserialize_with = "expire")] Option<Session>);

    fn expire<'de, D: serde::Deserializer<'de>>(stored: D) -> Result<Option<Session>, D::Error> {
        let session = Option::<Session>::deserialize(stored)?;
        Ok(session.filter(|session| session.peer.octets()[3] > EXPIRIES.get()))
    }

    let users = [1, 2].map(|age| User(Some(Session { peer: [127, 0, 0, age].into(), hits: 1 })));
    for disk in killed_and_closed(&users, true) {
        for expired in [1, 2] {
            EXPIRIES.set(expired);
            let rows = state(&open::<[User; 2]>(&disk.fork(), true).unwrap());
            let gone = rows.0[0].iter().filter(|user| user.0.is_none()).count();
            assert_eq!(gone, usize::from(expired));
        }
    }
}

#[test]
fn ten_aliases_cost_at_most_three_more_decodes() {
    fn count_decode() {
        DECODES.set(DECODES.get() + 1);
    }

    macro_rules! renamed {
        ($($field:ident = $alias:literal),*) => {
            #[derive(Clone, Default, Serialize, Deserialize)]
            struct Renamed { $(#[serde(alias = $alias)] $field: u8),* }
        };
    }
    renamed! {
        a = "0", b = "1", c = "2", d = "3", e = "4", f = "5", g = "6", h = "7", i = "8", j = "9"
    }

    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Bulk {
        #[serde(skip, default = "count_decode")]
        _counted: (),
    }

    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Shop<T> {
        bulk: Bulk,
        settings: T,
    }

    let settings: BTreeMap<_, _> = (0..10_u8).map(|n| (n.to_string(), n)).collect();
    let [_, disk] = killed_and_closed(&Shop { bulk: Bulk::default(), settings }, true);
    DECODES.set(0);
    assert_eq!(state(&open::<Shop<Renamed>>(&disk, true).unwrap()).0[0].settings.j, 9);
    assert!(DECODES.get() <= 4, "{}", DECODES.get());
}

#[test]
fn apply_and_defaults_have_the_runtime_of_the_thread_that_opens_and_closes() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Notifying {
        total: u64,
        #[serde(skip, default = "notify")]
        _subscribers: (),
    }

    fn notify() {
        tokio::spawn(async {});
    }

    impl StateMachine for Notifying {
        type Command = u64;
        type Reply = ();

        fn apply(&mut self, step: &u64) {
            self.total += step;
            notify();
        }
    }

    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let _entered = runtime.enter();
    let dir = tempfile::tempdir().unwrap();
    let notifying = small::<Notifying>(dir.path()).open().unwrap();
    assert!(notifying.snapshot_failure().is_none());
    notifying.execute(&5).unwrap();
    drop(notifying);
    small::<Notifying>(dir.path()).open().unwrap().close().unwrap();
    assert_eq!(reopened::<Notifying>(dir.path()).total, 5);
}
