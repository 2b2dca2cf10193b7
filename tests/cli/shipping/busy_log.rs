//! A new standby of a log that frees its records, and the manual's advice on its lag limit.

use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use ringwal::kv::DataWal;
use ringwal::replication::{Follower, StreamTransport, Transport};
use ringwal::{Durability, Log, Result, Retention};

use super::{assert_says, once};
use crate::command::{Writer, assert_exit, new_dir, run};

const RECORD_BYTES: usize = 16 << 10;

/// A transport without a stream, so that the leader sends only what is requested.
struct Alternating(StreamTransport);

impl Transport for Alternating {
    fn send(&mut self, message: Vec<u8>, timeout: Duration) -> Result<()> {
        self.0.send(message, timeout)
    }

    fn receive(&mut self, bytes_max: usize, timeout: Duration) -> Result<Vec<u8>> {
        self.0.receive(bytes_max, timeout)
    }
}

/// Begins a copy with this limit, and interrupts it after its first segments.
fn begin_copy(replica: &Path, leader: &Path, lag_bytes_max: u64) {
    let limit = lag_bytes_max.to_string();
    let Writer { mut child, stdout } = Writer::start(&["ship", "--lag-bytes-max", &limit], leader);
    let transport = StreamTransport::from_halves(stdout, child.stdin.take().unwrap()).unwrap();
    let mut follower = Follower::open(replica, "standby").unwrap();
    let progress = follower.follow(Alternating(transport), |_| ControlFlow::Break(())).unwrap();
    assert!(progress.lag_records() > 0 && child.wait().unwrap().success());
}

/// Begins two copies of a log that `grow` has brought to its full size. During an outage of each,
/// `work` writes and frees, and returns how much it wrote. Only the copy whose limit covers that
/// can continue, and the log's size does not count.
fn follow_the_advice(leader: &Path, grow: impl Fn(), work: impl Fn() -> u64) {
    grow();
    let outage_bytes = work();
    let replica = leader.with_extension("replica");

    grow();
    begin_copy(&replica, leader, outage_bytes / 8);
    work();
    let refused = once(&replica, leader);
    assert_says(&refused, 1, "the replica needs record");
    assert_says(&refused, 1, "--lag-bytes-max");

    // The leader has given up the consumer, so its name is free.
    std::fs::remove_dir_all(&replica).unwrap();
    grow();
    begin_copy(&replica, leader, outage_bytes);
    work();
    // This `ship` has no option, so the stored limit applies.
    assert_exit(&once(&replica, leader), 0);
    assert_exit(&run(&["promote"], &replica), 0);
}

#[test]
fn a_limit_that_covers_the_outage_lets_a_first_copy_survive_retention() {
    let (_parent, leader) = new_dir();
    let append = |records| {
        let retention = Retention::new().bytes(1 << 20).beyond_checkpoint(true);
        let builder = Log::builder(&leader).segment_bytes(128 << 10).retention(retention);
        let log = builder.open().unwrap();
        for _ in 0..records {
            log.append([7; RECORD_BYTES]).unwrap();
        }
        log.apply_retention().unwrap();
        let written_bytes = log.metrics().written_bytes;
        log.close().unwrap();
        written_bytes
    };
    follow_the_advice(&leader, || _ = append(48), || append(48));
    let dump = |dir: &Path| run(&["dump", "--format", "digest"], dir).stdout;
    let records = dump(&leader);
    assert!(!records.is_empty() && dump(&leader.with_extension("replica")) == records);
}

#[test]
fn a_limit_that_covers_the_outage_lets_a_first_copy_survive_compaction() {
    let (_parent, leader) = new_dir();
    let open = || {
        DataWal::builder(&leader)
            .compact_above_percent(None)
            .durability(Durability::Written)
            .segment_bytes(128 << 10)
            .open()
            .unwrap()
    };
    let grow = || {
        let store = open();
        for number in 0..96 {
            store.put([number % 16], [number; RECORD_BYTES]).unwrap();
        }
        store.close().unwrap();
    };
    let work = || {
        let store = open();
        // The copies of a compaction count only once the next one has copied them again.
        for round in 1..=2 {
            for key in 0..8 {
                store.put([key], [round; RECORD_BYTES]).unwrap();
            }
            store.compact().unwrap();
        }
        let written_bytes = store.metrics().written_bytes;
        store.close().unwrap();
        written_bytes
    };
    follow_the_advice(&leader, grow, work);
    let copy = DataWal::open(leader.with_extension("replica")).unwrap();
    assert!(copy.len().unwrap() == 16 && copy.items().unwrap() == open().items().unwrap());
}

#[test]
#[cfg(unix)]
fn a_gap_before_the_first_record_is_explained_and_retried_unless_once() {
    use super::{append, follow_via, message_with};

    let (parent, leader) = new_dir();
    let replica = leader.with_extension("replica");
    append("one\n", &leader);
    let frame = |kind: u8, id: u64, fields: &[u8]| {
        let body = [&[1, kind][..], &id.to_le_bytes(), fields].concat();
        let crc = crc32c::crc32c(&body).to_le_bytes();
        [b"\x89RWS", &(body.len() as u32 + 4).to_le_bytes()[..], &body, &crc].concat()
    };
    // No process can be paused at the right moment, so a file has such a leader's replies: the
    // welcome, the gap, and the end of the session.
    let identity = Log::builder(&leader).consumers().identity().unwrap().to_bytes();
    let welcome = [&identity[..], &[2, 0]].concat();
    let fetch = (1 << 32) + 1;
    let replies = [frame(129, 3, &welcome), frame(133, fetch, &[9; 8]), frame(136, fetch + 1, &[])];
    let file = parent.path().join("replies");
    std::fs::write(&file, replies.concat()).unwrap();
    let script = r#"test -e "$0.off" && exec "$@"; cat "$0"; cat >"$0.requests""#;
    let prefix = ["sh", "-c", script, file.to_str().unwrap()];

    let failed = follow_via(&replica, &["--once"], &prefix, &leader).output().unwrap();
    assert_says(&failed, 1, "freed its oldest records");
    assert_says(&failed, 1, "--lag-bytes-max");

    let mut follower = Writer::spawn(follow_via(&replica, &[], &prefix, &leader));
    for delay in ["100ms", "200ms"] {
        let said = message_with(&mut follower, "next try");
        assert!(said.contains("--lag-bytes-max") && said.ends_with(delay), "{said}");
    }
    assert!(!replica.exists());
    std::fs::write(file.with_extension("off"), "").unwrap();
    assert!(follower.read_acks(1).starts_with(b"durable up to 1,"));
    follower.signal(libc::SIGTERM);
    assert!(follower.end().success());
}
