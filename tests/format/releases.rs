//! Logs that the earlier releases wrote: they open, keep their contents, and can be extended.

mod compacted;
mod copies;
mod damaged;
#[cfg(feature = "machine")]
mod ledger;
#[cfg(feature = "machine")]
mod machines;
mod spool;

use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::time::Duration;

use ringwal::format::{STATE_BYTES, decode};
use ringwal::kv::DataWal;
use ringwal::replication::ShardId;
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Blocks, Builder, Checkpoint, Error, Kind, Log, Record, RecordRef, Seq, Verdict};
use support::releases::{copy_of, edit, golden, segment};
use support::snapshot;

/// The listing, the directory and the shard of each golden log that both releases have.
const LOGS: [(&str, &str, u16); 10] = [
    ("raw", "raw", 0),
    ("truncated", "truncated", 0),
    ("emptied", "emptied", 0),
    ("killed", "killed", 0),
    ("torn", "torn", 0),
    ("stand-alone", "stand-alone", 0),
    ("sharded-0", "sharded", 0),
    ("sharded-7", "sharded", 7),
    ("events", "events/wal", 0),
    ("kv", "kv", 0),
];

/// The releases whose copies a test writes to. A short run takes only the oldest and the newest, so
/// that its syncs do not grow with each release. The gate takes all.
fn sample(releases: &[u8]) -> Vec<u8> {
    support::short_or_full(vec![releases[0], releases[releases.len() - 1]], releases.to_vec())
}

fn builder(dir: &Path, shard: u16) -> Builder {
    Log::builder(dir).shard(ShardId::new(shard)).kind(None).segment_bytes(16 << 10)
}

fn records(dir: &Path, shard: u16) -> Vec<Record> {
    builder(dir, shard).read_only().unwrap().map(Result::unwrap).collect()
}

/// The same listing as in `scripts/releases/golden.rs`.
fn listing(dir: &Path, shard: u16) -> String {
    let mut text = format!("next {}\n", builder(dir, shard).verify().unwrap().last_seq.next());
    if let Some(last) = Checkpoint::read_shard(dir, ShardId::new(shard)).unwrap() {
        let payload = last.payload.escape_ascii();
        writeln!(text, "checkpoint {} {} [{payload}]", last.seq, last.time_nanos).unwrap();
    }
    for record in records(dir, shard) {
        let (at, time, data) = (record.record_ref(), record.time_nanos(), record.data());
        let (seq, segment, offset) = (at.seq(), at.segment(), at.offset());
        writeln!(text, "{seq} {segment} {offset} {time} [{}]", data.escape_ascii()).unwrap();
    }
    text
}

fn each_log(test: impl Fn(u8, &Path, u16, &str)) {
    let streams = (2, ("streams", "streams", 0));
    let logs = [1, 2].into_iter().flat_map(|format| LOGS.map(|log| (format, log)));
    for (format, (name, dir, shard)) in logs.chain([streams]) {
        println!("format {format}, {name}");
        let expected = fs::read_to_string(golden(format, &format!("{name}.txt"))).unwrap();
        test(format, &copy_of(format, dir).1, shard, &expected);
    }
}

/// Every way to read a log without its lock finds these records, and changes nothing.
fn assert_reads(dir: &Path, shard: u16, expected: &[Record]) {
    let (before, log) = (snapshot(dir), || builder(dir, shard));
    assert_eq!(records(dir, shard), expected);
    let stats = log().stats().unwrap();
    // Statistics do not verify records, so they count a torn batch.
    let is_torn = log().verify().unwrap().verdict == Verdict::TornTail;
    assert!(stats.records() == expected.len() as u64 || is_torn);
    assert_eq!(stats.missing(), []);
    if !stats.is_state_lost {
        let mut tail = log().tail(stats.first_seq).unwrap();
        let proven: Vec<_> =
            std::iter::from_fn(|| tail.next_timeout(Duration::ZERO).unwrap()).collect();
        assert!(expected.starts_with(&proven));
        assert!(proven.len() + if stats.is_closed { 0 } else { 2 } >= expected.len());
    }
    let (backup, saved) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    log().backup_to(backup.path().join("log")).unwrap();
    assert_eq!(records(&backup.path().join("log"), shard), expected);
    let version = |log: Builder| log.verify().unwrap().format_version;
    assert_eq!(version(builder(&backup.path().join("log"), shard)), version(log()));
    log().salvage().unwrap().write_to(saved.path().join("log")).unwrap();
    let content = |it: &Record| (it.seq(), it.time_nanos(), it.data().to_vec());
    let saved = records(&saved.path().join("log"), shard);
    assert!(saved.iter().map(content).eq(expected.iter().map(content)));
    assert!(snapshot(dir) == before, "reading changed the directory");
}

#[test]
fn every_golden_log_is_read_as_its_release_read_it() {
    each_log(|_, dir, shard, expected| {
        assert_eq!(listing(dir, shard), expected);
        assert_reads(dir, shard, &records(dir, shard));
    });
}

#[test]
fn every_golden_log_is_extended_and_reopened() {
    each_log(|format, dir, shard, expected| {
        let mut all = records(dir, shard);
        builder(dir, shard).open().unwrap().close().unwrap();
        assert_eq!(listing(dir, shard), expected);
        let log = builder(dir, shard).open().unwrap();
        assert_eq!(log.recovery().format_version, Some(if format == 1 { 3 } else { 2 }));
        for record in &all {
            let at = record.record_ref();
            let stored = RecordRef::new(at.seq(), at.segment(), at.offset(), at.bytes());
            assert_eq!(log.read(stored).unwrap().data(), record.data());
            assert_eq!(log.read(at).unwrap().data(), record.data());
        }
        let seq = log.append("new").unwrap();
        assert!(expected.starts_with(&format!("next {seq}\n")));
        all.extend(log.reader_from(seq).unwrap().map(Result::unwrap));
        assert_eq!(log.reader().unwrap().map(Result::unwrap).collect::<Vec<_>>(), all);
        log.close().unwrap();
        assert_reads(dir, shard, &all);
    });
}

#[test]
fn the_end_of_a_killed_log_gets_the_verdict_of_its_release() {
    for format in [1, 2] {
        let verdict = |name| Log::builder(golden(format, name)).verify().unwrap().verdict;
        let verdicts = ["raw", "killed", "torn"].map(verdict);
        assert_eq!(verdicts, [Verdict::Clean, Verdict::Stale, Verdict::TornTail]);
    }
}

// Checks promise 26.
#[test]
fn golden_logs_of_every_kind_open_through_their_own_interface() {
    let event = |n| SignalEvent { entity_id: n, signal_type: 3, weight: 0.25, timestamp_nanos: 9 };
    for format in [1, 2] {
        let (_parent, dir) = copy_of(format, "events");
        for last in [6, 7] {
            let config = WalConfig { dir: dir.clone(), ..WalConfig::default() };
            let (wal, events, _) = WalHandle::open(config).unwrap();
            assert_eq!(events, (3..=last).map(event).collect::<Vec<_>>());
            assert_eq!(wal.append(event(last + 1)).unwrap(), last + 1);
        }

        let (_parent, dir) = copy_of(format, "kv");
        let items = [("copied", "old"), ("empty", ""), ("new", "1"), ("replaced", "7")];
        let items = items.map(|(key, value)| (Vec::from(key), Vec::from(value)));
        assert_eq!(DataWal::open_read_only(&dir).unwrap().len(), 3);
        if format == 1 {
            Log::open(&dir).unwrap().close().unwrap();
        }
        for _ in 0..2 {
            let store = DataWal::open(&dir).unwrap();
            store.put("new", "1").unwrap();
            store.compact().unwrap();
            assert_eq!(store.items().unwrap(), items);
        }
        assert!(matches!(Log::open(&dir), Err(Error::OtherKind { found: Kind::Kv, .. })));
    }
    let (_parent, dir) = copy_of(2, "streams");
    for next in [3, 4] {
        let streams = Streams::open(&dir).unwrap();
        let orders = streams.stream("orders").unwrap();
        assert_eq!((orders.range().unwrap(), orders.read(1).unwrap().data()), (1..next, &b"b"[..]));
        assert_eq!(streams.stream(7).unwrap().read(0).unwrap().data(), b"seven");
        assert_eq!(orders.append("more").unwrap(), next);
    }
    assert_eq!(Log::open(copy_of(2, "raw").1).unwrap().vote(), b"term 7");
}

#[test]
fn a_stand_alone_batch_of_format_1_still_decodes() {
    let bytes = fs::read(segment(&golden(1, "stand-alone"), 1)).unwrap();
    assert_eq!(decode(&bytes, None).unwrap().header().time_nanos, 1001);
}

#[test]
fn an_open_that_fails_does_not_upgrade() {
    let (_parent, dir) = copy_of(1, "raw");
    let lock = fs::File::create(dir.join("lock")).unwrap();
    let before = snapshot(&dir);
    // This is the only lock that the first release takes.
    lock.try_lock().unwrap();
    assert!(matches!(Log::open(&dir), Err(Error::Locked { .. })));
    lock.unlock().unwrap();
    assert!(DataWal::open(&dir).is_err(), "its records are not those of a key-value log");
    assert!(snapshot(&dir) == before);

    let log = Log::open(&dir).unwrap();
    assert!(log.recovery().to_string().contains("upgraded from version 1"));
    assert!(lock.try_lock().is_err());
}

#[test]
fn a_follower_continues_across_the_upgrade() {
    let (_parent, dir) = copy_of(1, "raw");
    let mut tail = Log::builder(&dir).tail(Seq::new(18)).unwrap();
    let mut stats = Log::builder(&dir).stats().unwrap();
    let mut next = || tail.next_timeout(Duration::ZERO).unwrap().map(Record::into_data);
    assert_eq!((next(), next()), (Some(b"reopened 18".to_vec()), None));
    for word in ["one", "two", "three"] {
        Log::open(&dir).unwrap().append(word).unwrap();
        assert_eq!((next(), next()), (Some(word.into()), None));
    }
    stats.refresh().unwrap();
    assert_eq!(stats.records(), 21);
    assert_eq!(fs::read(dir.join("state")).unwrap().len(), STATE_BYTES);
}

#[test]
fn an_upgraded_log_is_cut_inside_its_old_segments() {
    // Inside a batch, at the end of a segment, and before the first record.
    for (name, seq) in [("raw", 8), ("raw", 6), ("truncated", 19), ("truncated", 12)] {
        let (_parent, dir) = copy_of(1, name);
        let mut all = records(&dir, 0);
        let log = builder(&dir, 0).open().unwrap();
        log.append("cut off").unwrap();
        log.truncate_after(Seq::new(seq)).unwrap();
        let removed = all.split_off(all.partition_point(|it| it.seq().get() <= seq));
        // The same bytes, so that only the history tells the records apart.
        assert_eq!(log.append(removed[0].data()).unwrap().get(), seq + 1);
        assert!(matches!(log.read(removed[0].record_ref()), Err(Error::Truncated { .. })));
        all.extend(log.reader_from(Seq::new(seq + 1)).unwrap().map(Result::unwrap));
        log.close().unwrap();
        assert_reads(&dir, 0, &all);

        // The removed segment does not count again, even if its file comes back.
        if let Ok(old) = fs::read(segment(&golden(1, name), seq + 1)) {
            edit(&segment(&dir, seq + 1), |bytes| *bytes = old);
            assert!(matches!(builder(&dir, 0).open(), Err(Error::Corrupt(_))));
        }
    }
}

#[test]
fn old_segments_are_recycled() {
    let (_parent, dir) = copy_of(1, "killed");
    let open = || builder(&dir, 0).segment_bytes(8192).preallocate(Some(Blocks::Written)).open();
    let log = open().unwrap();
    log.truncate_before(Seq::new(37)).unwrap();
    let mut has_old_bytes = false;
    for n in 37..50 {
        assert_eq!(log.append("new").unwrap().get(), n);
        let found = builder(&dir, 0).verify().unwrap();
        assert_eq!((found.corruption, found.records), (None, n - 36));
        has_old_bytes |= found.verdict == Verdict::Stale;
    }
    assert!(log.metrics().spares_recycled > 0, "no old segment was reused");
    // With larger units, the first batch overwrites all of an old segment.
    assert!(has_old_bytes || log.backend().unit_bytes >= 8192, "no old bytes were seen");
    log.close().unwrap();
    assert_eq!(open().unwrap().reader().unwrap().map(Result::unwrap).count(), 13);
}
