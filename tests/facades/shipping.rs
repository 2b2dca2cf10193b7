//! Log shipping on real files: every kind of log, bad peers, and the shard router.

mod links;
mod owners;
#[cfg(feature = "sim")]
mod resources;
mod streaming;

use std::io::{self, Cursor};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringwal::kv::DataWal;
use ringwal::replication::{
    Follower, InProcessTransport, Progress, ShardId, ShardRouter, StreamTransport, Transport,
    WalShipper,
};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Batch, Consumers, Durability, Error, Log, ReplicationError, Result, Seq};
use support::{catch_up, contents, snapshot};

const NAME: &str = "standby";
const LONG: Duration = Duration::from_secs(600);

fn dirs() -> (tempfile::TempDir, PathBuf, PathBuf) {
    let parent = tempfile::tempdir().unwrap();
    let (leader, replica) = (parent.path().join("leader"), parent.path().join("replica"));
    (parent, leader, replica)
}

fn replicate(leader: Consumers, dir: &Path) -> Result<Progress> {
    catch_up(&mut Follower::open(dir, NAME)?, &WalShipper::new(leader))
}

fn promote(dir: &Path) -> Result<Seq> {
    Follower::open(dir, NAME)?.promote(u64::MAX)
}

/// The files of a replica after recovery, which trims unused blocks.
fn settled(dir: &Path) -> Vec<(String, Vec<u8>)> {
    drop(Follower::open(dir, NAME).unwrap());
    snapshot(dir)
}

#[track_caller]
fn assert_fails<T>(result: Result<T>, text: &str) {
    let error = result.map(drop).unwrap_err();
    assert!(matches!(error, Error::Replication(_)) && error.to_string().contains(text), "{error}");
}

#[test]
fn a_replica_has_the_numbers_times_batches_and_checkpoint_and_frees_what_the_leader_frees() {
    let (_parent, leader, replica) = dirs();
    let log = Log::builder(&leader).segment_bytes(16 << 10).open().unwrap();
    let fill = || {
        for round in 0..8 {
            let mut batch = Batch::new();
            for _ in 0..=round {
                batch.push([round; 700]).unwrap();
            }
            log.append(&batch).unwrap();
        }
    };
    fill();
    assert!(log.truncate_before(Seq::new(30)).unwrap().segments > 0);
    replicate(log.consumers(), &replica).unwrap();
    fill();
    assert!(log.truncate_before(Seq::new(70)).unwrap().held_segments > 0);
    replicate(log.consumers(), &replica).unwrap();
    log.checkpoint(Seq::new(70), "seventy").unwrap();
    assert!(log.truncate_before(Seq::new(70)).unwrap().segments > 0);
    assert_eq!(replicate(log.consumers(), &replica).unwrap().durable_seq.get(), 72);

    let [theirs, ours] = [&leader, &replica].map(|dir| Log::builder(dir).stats().unwrap());
    assert!(ours.is_replica && !theirs.is_replica);
    assert_eq!(ours.batch_records.count(), theirs.batch_records.count());
    assert_fails(Log::open(&replica), "is a replica");
    promote(&replica).unwrap();
    assert_fails(promote(&replica), "already promoted");
    let copy = Log::open(&replica).unwrap();
    let all =
        |log: &Log| log.reader().unwrap().map(|it| it.unwrap().position()).collect::<Vec<_>>();
    assert_eq!((all(&copy), copy.last_checkpoint()), (all(&log), log.last_checkpoint()));
    assert_eq!(copy.append("next").unwrap().get(), 73);
}

#[test]
fn a_follower_catches_up_on_more_than_one_update_and_on_a_larger_record() {
    let (_parent, leader, replica) = dirs();
    let log = Log::open(leader).unwrap();
    for (byte, mib) in [(1, 1), (2, 1), (3, 5), (4, 1)] {
        log.append(vec![byte; mib << 20]).unwrap();
    }
    let (requests, replies) = (io::pipe().unwrap(), io::pipe().unwrap());
    let near = StreamTransport::from_halves(requests.0, replies.1).unwrap();
    let far = StreamTransport::from_halves(replies.0, requests.1).unwrap();
    let (shipper, mut follower) =
        (WalShipper::new(log.consumers()), Follower::open(&replica, NAME).unwrap());
    std::thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near).unwrap());
        assert_eq!(follower.catch_up(far).unwrap().lag_records(), 0);
    });
    follower.promote(u64::MAX).unwrap();
    assert!(contents(&Log::open(replica).unwrap()) == contents(&log));
}

#[test]
fn the_replica_of_a_compacted_store_can_be_read_at_once_and_written_after_promotion() {
    let (_parent, leader, replica) = dirs();
    let store = DataWal::builder(leader)
        .durability(Durability::Written)
        .segment_bytes(16 << 10)
        .open()
        .unwrap();
    (0..60).for_each(|n| store.put([n % 7], [n; 900]).unwrap());
    store.compact().unwrap();
    store.fsync().unwrap();
    replicate(store.consumers(), &replica).unwrap();
    assert_eq!(DataWal::open_read_only(&replica).unwrap().get([3]).unwrap(), Some(vec![59; 900]));
    assert_fails(DataWal::open(&replica), "is a replica");
    promote(&replica).unwrap();
    assert_eq!(DataWal::open(&replica).unwrap().len().unwrap(), 7);
}

#[test]
fn the_replica_of_streams_has_their_entries() {
    let (_parent, leader, replica) = dirs();
    let streams = Streams::open(leader).unwrap();
    let index = streams.stream("orders").unwrap().append("one").unwrap();
    replicate(streams.consumers(), &replica).unwrap();
    assert_fails(Streams::open(&replica), "is a replica");
    promote(&replica).unwrap();
    let copy = Streams::open(&replica).unwrap();
    assert_eq!(copy.find("orders").unwrap().range().unwrap(), index..index + 1);
}

#[test]
fn the_replica_of_an_event_log_has_the_layout_of_an_event_log() {
    let (_parent, leader, replica) = dirs();
    let open = |dir: &Path| WalHandle::open(WalConfig { dir: dir.into(), ..WalConfig::default() });
    let wal = open(&leader).unwrap().0;
    for entity_id in 1..=2 {
        wal.append(SignalEvent { entity_id, signal_type: 0, weight: 1.0, timestamp_nanos: 5 })
            .unwrap();
        replicate(wal.consumers(), &replica).unwrap();
    }
    assert_eq!(ringwal::wal::reader::recover(&replica.join("wal")).unwrap().events.len(), 2);
    assert_fails(open(&replica), "is a replica");
    promote(&replica).unwrap();
    assert_eq!(open(&replica).unwrap().1.len(), 2);
}

#[test]
fn a_replica_named_wal_opens_as_the_base_of_an_event_log_and_as_its_subdirectory() {
    let (parent, leader, standby) = dirs();
    let config = |dir: &Path| WalConfig { dir: dir.into(), ..WalConfig::default() };
    let event = SignalEvent { entity_id: 1, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
    let (wal, replica) = (WalHandle::open(config(&leader)).unwrap().0, standby.join("wal"));
    wal.append(event).unwrap();
    replicate(wal.consumers(), &replica).unwrap();
    assert_fails(WalHandle::open(config(&replica)), "is a replica");
    promote(&replica).unwrap();
    let backup = parent.path().join("backup");
    WalHandle::builder(config(&replica)).backup_to(&backup).unwrap();
    // A new shard has the usual layout, and must not hide the promoted one.
    WalHandle::builder(config(&replica)).shard(ShardId::new(1)).open().map(drop).unwrap();
    for base in [&replica, &standby, &backup] {
        assert_eq!(WalHandle::open(config(base)).unwrap().1, [event]);
    }
}

// Checks promise 30.
#[test]
fn the_leader_can_wait_for_a_follower_and_appends_while_it_is_stuck() {
    let (_parent, leader, replica) = dirs();
    let log = Log::open(leader).unwrap();
    let (shipper, (near, far)) = (WalShipper::new(log.consumers()), InProcessTransport::pair());
    assert_eq!(shipper.position(NAME).unwrap(), None);
    let (gate, mut follower) = (std::sync::Mutex::new(()), Follower::open(&replica, NAME).unwrap());
    std::thread::scope(|scope| {
        let served = scope.spawn(|| shipper.serve(near));
        let followed = scope.spawn(|| {
            follower.follow(far, |_| {
                drop(gate.lock());
                ControlFlow::Continue(())
            })
        });
        assert!(shipper.wait_for(NAME, log.append("one").unwrap(), LONG).unwrap());
        let second = replicate(log.consumers(), &replica.with_extension("second"));
        assert_fails(second, NAME);
        let stuck = gate.lock().unwrap();
        let last = (0..20).map(|_| log.append("more").unwrap()).max().unwrap();
        assert!(!shipper.wait_for(NAME, last, Duration::from_millis(5)).unwrap());
        drop(stuck);
        assert!(shipper.wait_for(NAME, last, LONG).unwrap());
        log.close().unwrap();
        assert!(matches!(served.join().unwrap(), Err(Error::Closed)));
        assert_fails(followed.join().unwrap(), "connect again");
    });
    assert_eq!(follower.promote(u64::MAX).unwrap().get(), 21);
}

#[test]
fn a_replica_remembers_its_name_and_cannot_move_another_consumer() {
    let (_parent, leader, replica) = dirs();
    let log = Log::open(&leader).unwrap();
    let mut billing = log.consumer("billing").unwrap();
    log.append("one").unwrap();
    let first = billing.next().unwrap().unwrap().position();
    billing.commit(first).unwrap();
    drop(billing);
    log.append("two").unwrap();
    replicate(log.consumers(), &replica).unwrap();
    let mut marker = [&[1], NAME.as_bytes()].concat();
    marker.resize(65, 0);
    assert_eq!(std::fs::read(replica.join("replica")).unwrap()[..65], marker);

    let as_name =
        |name| catch_up(&mut Follower::open(&replica, name)?, &WalShipper::new(log.consumers()));
    assert_fails(as_name("billing"), "has not used the name billing");
    assert_eq!(log.consumer("billing").unwrap().committed(), first);
    assert_eq!(as_name("unused").unwrap().durable_seq.get(), 2);
}

#[test]
fn a_wrong_log_or_shard_or_a_taken_name_changes_nothing() {
    let (parent, leader, replica) = dirs();
    let (log, other) = (Log::open(&leader).unwrap(), parent.path().join("other"));
    log.append("one").unwrap();
    replicate(log.consumers(), &replica).unwrap();
    for shard in [0, 1] {
        Log::builder(&other).shard(shard.into()).open().unwrap().append("one").unwrap();
    }
    let before = [settled(&replica), snapshot(&other)];
    for shard in [0, 1] {
        let consumers = Log::builder(&other).shard(shard.into()).consumers();
        assert_fails(replicate(consumers, &replica), "another log");
    }
    assert_fails(replicate(log.consumers(), &other), "is not a replica");
    assert!([snapshot(&replica), snapshot(&other)] == before);
    let new = parent.path().join("new");
    assert_fails(replicate(log.consumers(), &new), "remove the consumer");
    assert_fails(replicate(Log::builder(parent.path()).consumers(), &new), "the leader refused");
    assert!(!new.exists());
}

/// Records the frames that a leader sends.
struct Recorder(InProcessTransport, Vec<Vec<u8>>);

impl Transport for Recorder {
    fn send(&mut self, message: Vec<u8>, timeout: Duration) -> Result<()> {
        self.1.push(frame(&message));
        self.0.send(message, timeout)
    }

    fn receive(&mut self, bytes_max: usize, timeout: Duration) -> Result<Vec<u8>> {
        self.0.receive(bytes_max, timeout)
    }
}

fn frame(message: &[u8]) -> Vec<u8> {
    [b"\x89RWS", &(message.len() as u32).to_le_bytes(), message].concat()
}

fn signed(body: &[u8]) -> Vec<u8> {
    frame(&[body, &crc32c::crc32c(body).to_le_bytes()].concat())
}

fn peer(bytes: &[u8]) -> StreamTransport {
    StreamTransport::from_halves(Cursor::new(bytes.to_vec()), io::sink()).unwrap()
}

// Checks promise 27.
#[test]
fn garbage_another_version_or_a_cut_frame_is_named_and_changes_nothing() {
    let (parent, leader, replica) = dirs();
    let log = Log::open(&leader).unwrap();
    log.append("one").unwrap();
    let (near, far) = InProcessTransport::pair();
    let (shipper, mut recorder) = (WalShipper::new(log.consumers()), Recorder(near, Vec::new()));
    std::thread::scope(|scope| {
        scope.spawn(|| shipper.serve(&mut recorder).unwrap());
        Follower::open(&replica, NAME).unwrap().catch_up(far).unwrap();
    });
    log.close().unwrap();
    let (whole, shipper) = (recorder.1[..2].concat(), Log::builder(&leader).consumers());
    let mut flipped = whole.clone();
    flipped[whole.len() - 6] ^= 1;
    let bad = [
        (b"\x1b[1mWelcome to db1\n".to_vec(), "begin with \"\\x1b[1mWelc\""),
        (signed(&[9; 20]), "version 9"),
        (b"\x89RWS\xff\xff\xff\xff".to_vec(), "the limit is"),
        (whole[..20].to_vec(), "middle of a message"),
    ];
    let for_followers = [
        (flipped, "wrong checksum"),
        (whole[..whole.len() - 1].to_vec(), "middle of a message"),
        (signed(b"\x01\x86\x01\0\0\0\0\0\0\0\0no\x1b[2J"), "refused: no\\u{1b}[2J"),
    ];
    let (new, before) = (parent.path().join("new"), [snapshot(&leader), settled(&replica)]);
    for (bytes, text) in bad.iter().chain(&for_followers) {
        for dir in [&replica, &new] {
            assert_fails(Follower::open(dir, NAME).unwrap().catch_up(peer(bytes)), text);
        }
    }
    for (bytes, text) in &bad {
        assert_fails(WalShipper::new(shipper.clone()).serve(peer(bytes)), text);
    }
    assert!(!new.exists() && [snapshot(&leader), snapshot(&replica)] == before);
    assert_fails(Follower::open(&new, NAME).unwrap().catch_up(peer(&whole)), "closed it");
    promote(&new).unwrap();
    assert_eq!(contents(&Log::open(&new).unwrap()), [b"one"]);
}

#[test]
fn a_silent_peer_is_a_timeout() {
    let (_parent, leader, replica) = dirs();
    let (pipes, timeout) = ([(); 2].map(|()| io::pipe().unwrap()), Duration::from_millis(5));
    let silent = |at: usize| {
        StreamTransport::from_halves(pipes[at].0.try_clone().unwrap(), io::sink()).unwrap()
    };
    let shipper = WalShipper::new(Log::open(leader).unwrap().consumers()).timeout(timeout);
    assert_fails(shipper.serve(silent(0)), "timeout");
    let mut follower = Follower::open(replica, NAME).unwrap().timeout(timeout);
    assert_fails(follower.catch_up(silent(1)), "timeout");
}

#[test]
fn the_shard_of_a_key_never_changes() {
    // BLAKE3 of the empty input starts with af1349b9f5f9a1a6, and of "abc" with 6437b3ac38465133.
    for count in [1, 7, 8, 1000, u16::MAX] {
        let shard_of = |key| u64::from(ShardRouter::new(count).unwrap().shard_of(key).get());
        assert_eq!(shard_of(""), 0xa6a1_f9f5_b949_13af % u64::from(count));
        assert_eq!(shard_of("abc"), 0x3351_4638_acb3_3764 % u64::from(count));
    }
    assert!(matches!(ShardRouter::new(0), Err(Error::Option { .. })));
}

#[test]
fn shards_open_only_with_the_count_that_created_them() {
    let (parent, stores, plain) = dirs();
    let open = |count| {
        let open = |shard, label| DataWal::builder(&stores).shard(shard).label(label).open();
        ShardRouter::new(count)?.open(&stores, open)
    };
    for (number, store) in (0..).zip(open(3).unwrap()) {
        store.put("number", [number]).unwrap();
    }
    let before = snapshot(&stores);
    for count in [2, 4] {
        let error = open(count).map(drop).unwrap_err();
        assert!(matches!(error, Error::Replication(ReplicationError::ShardCount { found: 3, .. })));
    }
    assert!(snapshot(&stores) == before);
    let (last, copy) = (open(3).unwrap().remove(2), parent.path().join("copy"));
    last.compact_to(&copy).unwrap();
    let reader = DataWal::builder(copy).shard(ShardId::new(2)).read_only().unwrap();
    assert_eq!(reader.get("number").unwrap(), Some(vec![2]));

    let (router, unlabelled) = (ShardRouter::new(2).unwrap(), |_, _| Log::open(&plain));
    assert!(matches!(router.open(&plain, unlabelled), Err(Error::OtherLabel { .. })));
    Log::open(&plain).unwrap().append("one").unwrap();
    assert_fails(router.open(&plain, unlabelled), "is 1, not 2");
}

#[test]
fn an_event_log_does_not_start_empty_beside_the_copy_of_a_format_1_log() {
    let (_golden, leader) = support::releases::copy_of(1, "events");
    let (parent, _, replica) = dirs();
    replicate(Log::builder(leader.join("wal")).consumers(), &replica).unwrap();
    promote(&replica).unwrap();
    let open = |dir: &Path| WalHandle::open(WalConfig { dir: dir.into(), ..WalConfig::default() });
    let error = open(&replica).map(drop).unwrap_err();
    assert!(error.to_string().contains("subdirectory `wal`"), "{error}");
    std::fs::rename(&replica, parent.path().join("wal")).unwrap();
    let events = open(parent.path()).unwrap().1;
    assert!(!events.is_empty() && events == open(&leader).unwrap().1);
}
