//! Types that would change the state without an error. The codec's own tests have many more.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use super::*;

/// One type has all the quirks, because each state machine takes long to compile.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Quirks {
    key: Key,
    values: Vec<Value>,
    drawn: Vec<u64>,
    set: HashSet<u64>,
    #[serde(skip_deserializing)]
    commands_since_start: u64,
    #[serde(skip)]
    index: Option<u64>,
    chain: Chain,
    lease: Lease,
    counter: Counter,
}

#[derive(Serialize, Deserialize)]
enum Do {
    Store(Value),
    Block,
    Clear,
    Draw {
        #[serde(default)]
        key: Key,
    },
    FillSet,
    ListSet,
    BuildIndex,
    UseIndex,
    Chain(usize),
    Lease(bool),
    Count,
}

/// Each default is another one.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Key(u64);

impl Default for Key {
    fn default() -> Key {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Key(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Value {
    Deposit {
        to: u8,
    },
    Transfer {
        from: u8,
        to: u8,
    },
    Peer {
        address: SocketAddr,
        limit: Option<Option<u8>>,
    },
    User {
        #[serde(default = "yes", skip_serializing_if = "std::ops::Not::not")]
        may_log_in: bool,
    },
}

fn yes() -> bool {
    true
}

#[derive(Clone, Default, Serialize, Deserialize)]
enum Chain {
    #[default]
    End,
    Link(Box<Chain>),
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Lease(bool);

impl Drop for Lease {
    fn drop(&mut self) {
        assert!(!self.0 || thread::panicking(), "a lease was not returned");
    }
}

/// Its clones share the count. Its next encoding executes a command on the machine in `racer`.
#[derive(Clone, Default, Deserialize)]
#[serde(from = "u64")]
struct Counter {
    count: Arc<AtomicU64>,
    racer: Arc<Mutex<Option<Racer>>>,
}

type Racer = (Durable<Quirks>, Do);

impl From<u64> for Counter {
    fn from(count: u64) -> Counter {
        Counter { count: Arc::new(count.into()), racer: Arc::default() }
    }
}

impl Serialize for Counter {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let count = self.count.load(Ordering::Relaxed);
        if let Some((quirks, command)) = self.racer.lock().unwrap().take() {
            quirks.execute(&command).unwrap();
        }
        count.serialize(serializer)
    }
}

impl StateMachine for Quirks {
    type Command = Do;
    type Reply = ();

    fn apply(&mut self, command: &Do) {
        self.commands_since_start += 1;
        match command {
            Do::Store(value) => self.values.push(value.clone()),
            Do::Block => self.values.push(Value::User { may_log_in: false }),
            Do::Clear => self.values.clear(),
            Do::Draw { key } => self.drawn.push(key.0),
            Do::FillSet => self.set.extend(0..100),
            Do::ListSet => self.drawn.extend(&self.set),
            Do::BuildIndex => self.index = Some(1),
            Do::UseIndex => self.drawn.push(self.index.expect("no index")),
            Do::Chain(links) => {
                // Dropping it at once would recurse on the caller's stack.
                while let Chain::Link(next) = std::mem::take(&mut self.chain) {
                    self.chain = *next;
                }
                self.chain = (0..*links).fold(Chain::End, |it, _| Chain::Link(Box::new(it)));
            }
            Do::Lease(is_held) => self.lease.0 = *is_held,
            Do::Count => drop(self.counter.count.fetch_add(1, Ordering::Relaxed)),
        }
    }
}

/// Appends command `number` as an earlier program would have.
fn append_draw_without_key(dir: &Path, number: u64) {
    let record = [&[1, 1][..], &number.to_le_bytes(), &[0; 4], b"\x81\xa4Draw\x80"].concat();
    Log::builder(dir).kind(None).open().unwrap().append(record).unwrap();
}

fn open(dir: &Path) -> Durable<Quirks> {
    small(dir).snapshot_after_bytes(u64::MAX).check_replay(true).open().unwrap()
}

#[test]
fn a_command_or_a_snapshot_that_would_come_back_changed_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let quirks = open(dir.path());
    assert_fails(quirks.execute(&Do::Store(Value::Transfer { from: 1, to: 2 })), "$.Store.from");
    quirks.execute(&Do::Block).unwrap();
    assert_fails(quirks.close(), "changed at $.values[*].may_log_in");
    let quirks = open(dir.path());
    assert_eq!(state(&quirks).values, [Value::User { may_log_in: false }]);
    quirks.execute(&Do::Clear).unwrap();
    quirks.close().unwrap();
}

#[test]
fn an_address_and_a_nested_option_in_an_enum_come_back_from_commands_and_snapshots() {
    let dir = tempfile::tempdir().unwrap();
    let peer = Value::Peer { address: ([192, 0, 2, 1], 631).into(), limit: Some(None) };
    open(dir.path()).execute(&Do::Store(peer.clone())).unwrap();
    open(dir.path()).close().unwrap();
    let quirks = open(dir.path());
    assert_eq!(state(&quirks).values, [peer]);
    // The encoding that fits is remembered, so this is a command, a chunk and an end.
    quirks.execute(&Do::FillSet).unwrap();
    quirks.snapshot().unwrap();
    assert_eq!(quirks.metrics().records, 3);
}

#[test]
fn the_default_state_and_the_default_of_a_new_field_in_a_command_survive_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let key = state(&open(dir.path())).key;
    assert_eq!(state(&open(dir.path())).key, key);
    append_draw_without_key(dir.path(), 1);
    let drawn = state(&open(dir.path())).drawn;
    assert_eq!(state(&open(dir.path())).drawn, [drawn[0]]);
}

#[test]
fn the_replay_check_finds_hash_order_and_a_skipped_field_that_apply_needs() {
    for (sound, unsound, text) in [
        (Do::FillSet, Do::ListSet, "differs at $.drawn[*]"),
        (Do::BuildIndex, Do::UseIndex, "no index"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let quirks = open(dir.path());
        for _ in 0..2 {
            quirks.execute(&sound).unwrap();
            quirks.snapshot().unwrap();
        }
        quirks.execute(&unsound).unwrap();
        assert!(matches!(machine_error(quirks.snapshot()), MachineError::Nondeterministic { .. }));
        assert_fails(quirks.close(), text);
    }
}

#[test]
fn the_replay_check_finds_a_clone_that_commands_change() {
    let dir = tempfile::tempdir().unwrap();
    let quirks = open(dir.path());
    let snapshot_during = |command| {
        quirks.execute(&Do::Count).unwrap();
        *state(&quirks).counter.racer.lock().unwrap() = Some((quirks.clone(), command));
        quirks.snapshot()
    };
    snapshot_during(Do::FillSet).unwrap();
    assert_fails(snapshot_during(Do::Count), "differs at $.counter");
    snapshot_during(Do::FillSet).unwrap();
    quirks.close().unwrap();
    assert_eq!(state(&open(dir.path())).counter.count.load(Ordering::Relaxed), 4);
}

#[test]
fn a_deep_state_is_refused_or_opens_on_a_small_stack() {
    let test = || {
        let dir = tempfile::tempdir().unwrap();
        let quirks = open(dir.path());
        quirks.execute(&Do::Chain(100_000)).unwrap();
        assert_fails(quirks.snapshot(), "nested too deeply at $.chain.Link");
        quirks.execute(&Do::Chain(8000)).unwrap();
        quirks.close().unwrap();
        assert!(open(dir.path()).read(|it| matches!(it.chain, Chain::Link(_))).unwrap());
    };
    thread::Builder::new().stack_size(2 << 20).spawn(test).unwrap().join().unwrap();
}

#[test]
fn a_panic_in_drop_is_reported_and_snapshots_go_on() {
    let dir = tempfile::tempdir().unwrap();
    let quirks = small::<Quirks>(dir.path()).snapshot_after_bytes(1).open().unwrap();
    quirks.execute(&Do::Lease(true)).unwrap();
    support::poll_until(|| quirks.snapshot_failure().is_some());
    assert_fails(quirks.snapshot(), "a lease was not returned");
    quirks.execute(&Do::Lease(false)).unwrap();
    support::poll_until(|| quirks.snapshot_failure().is_none());
}

#[test]
fn restarts_do_not_pile_up_unfinished_snapshots() {
    for is_made_up in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        open(dir.path()).execute(&Do::Block).unwrap();
        if is_made_up {
            append_draw_without_key(dir.path(), 2);
        }
        let builder = small::<Quirks>(dir.path()).snapshot_after_bytes(1);
        let last_seqs = [(); 5].map(|()| builder.clone().open().unwrap().recovery().last_seq);
        assert!(last_seqs[4] <= last_seqs[2], "{last_seqs:?}");
        let quirks = open(dir.path());
        assert!(quirks.snapshot_failure().is_some());
        quirks.execute(&Do::Clear).unwrap();
        quirks.snapshot().unwrap();
        assert!(quirks.snapshot_failure().is_none());
    }
}
