//! Until 0.1.5, a busy log made its segments four times as large. `tests/releases/busy` has such a
//! log, with its spare and its recycled files, and its replica. Both were killed.

use ringwal::io::SimDisk;
use ringwal::replication::{Follower, WalShipper};
use ringwal::{Builder, Error, Log, Seq};
use support::wire::Wire;

const SEGMENT_BYTES: usize = 4096;
const LAST_SEQ: u64 = 30;

fn builder() -> Builder {
    Log::builder("sim").always_busy(SEGMENT_BYTES as u64)
}

fn record(seq: Seq) -> [u8; 3900] {
    [seq.get() as u8; 3900]
}

fn load(name: &str) -> SimDisk {
    let disk = SimDisk::new(1);
    let files = support::snapshot(&support::releases::golden(2, &format!("../busy/{name}")));
    support::store_files(&disk, files.iter().map(|(name, bytes)| (&name[..], &bytes[..])));
    assert!(large_files(&disk, "wal") >= 2);
    disk
}

fn sizes(disk: &SimDisk, prefix: &str) -> Vec<usize> {
    let names = disk.names().into_iter().filter(|name| name.starts_with(prefix));
    names.map(|name| disk.content(&name).unwrap().len()).collect()
}

fn large_files(disk: &SimDisk, prefix: &str) -> usize {
    sizes(disk, prefix).into_iter().filter(|&bytes| bytes > SEGMENT_BYTES).count()
}

/// Another program takes every free block.
fn fill(disk: &SimDisk) {
    let used = sizes(disk, "").into_iter().map(|bytes| bytes.next_multiple_of(512) as u64);
    disk.set_capacity(Some(used.sum()));
}

fn assert_whole(log: &Log, first_seq: Seq, last_seq: u64) {
    let records: Vec<_> = log.reader().unwrap().map(Result::unwrap).collect();
    assert!(records.iter().map(|it| it.seq().get()).eq(first_seq.get()..=last_seq));
    assert!(records.iter().all(|it| it.data() == record(it.seq())));
}

fn append(log: &Log) -> Result<Seq, Error> {
    log.append(record(log.appended_seq().next()))
}

#[test]
fn a_log_with_large_segments_opens_whole_and_continues_on_a_full_disk() {
    let disk = load("log");
    assert!(large_files(&disk, "spare") >= 2);
    let first_seq = builder().disk(&disk).verify().unwrap().first_seq;
    assert!(first_seq <= Seq::new(20));
    fill(&disk);
    let log = builder().disk(&disk).open().unwrap();
    assert_whole(&log, first_seq, LAST_SEQ);
    log.consumers().remove("replica").unwrap();
    for _ in 0..20 {
        log.truncate_before(log.durable_seq()).unwrap();
        fill(&disk);
        append(&log).unwrap();
    }
    assert_whole(&log, log.first_seq(), LAST_SEQ + 20);
}

#[test]
fn a_replica_with_large_segments_is_promoted_whole_on_a_full_disk() {
    let disk = load("replica");
    let first_seq = builder().disk(&disk).verify().unwrap().first_seq;
    assert!(first_seq <= Seq::new(20));
    fill(&disk);
    builder().disk(&disk).replica().unwrap().promote(u64::MAX).unwrap();
    assert_whole(&builder().disk(&disk).open().unwrap(), first_seq, LAST_SEQ);
}

#[test]
fn a_log_and_its_replica_return_to_the_usual_size() {
    if support::cached_unit_bytes() > SEGMENT_BYTES as u64 {
        support::skipped!("a_log_and_its_replica_return_to_the_usual_size: a page is too large");
        return;
    }
    let disks = [load("log"), load("replica")];
    let log = builder().disk(&disks[0]).open().unwrap();
    let mut follower =
        Follower::new(builder().disk(&disks[1]).replica().unwrap(), "replica").unwrap();
    for _ in 0..20 {
        append(&log).unwrap();
        let mut session = WalShipper::new(log.consumers()).stepped_session();
        follower.catch_up(Wire::perfect(|request| session.reply(request))).unwrap();
        log.truncate_before(Seq::new(log.durable_seq().get() - 3)).unwrap();
    }
    for disk in &disks {
        assert_eq!(large_files(disk, "wal") + large_files(disk, "spare"), 0);
    }
    follower.into_replica().promote(u64::MAX).unwrap();
    let promoted = builder().disk(&disks[1]).open().unwrap();
    assert!(promoted.first_seq() <= log.first_seq());
    assert_whole(&promoted, promoted.first_seq(), LAST_SEQ + 20);
}
