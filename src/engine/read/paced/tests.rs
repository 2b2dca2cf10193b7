//! Counts the pieces of each reader of the library. The commands have tests of their own.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use super::writer_of;
use crate::engine::catalog::segments::Segments;
use crate::filesystem::is_local;
use crate::io::paced::PIECES;
use crate::io::{StdStorage, Storage};
use crate::kv::{DataReader, DataWal};
use crate::segment::name::segments_among;
use crate::shard::ShardId;
use crate::{Durability, Log, Seq, TailFrom};

const HOUR: Duration = Duration::from_secs(3600);
const RECORDS: u64 = 64;
const RECORD_BYTES: usize = 80_000;

fn record(seq: u64) -> Vec<u8> {
    vec![seq as u8; RECORD_BYTES]
}

/// A log of 5 MB, with a last segment that has one more record; `None` if nothing is paced there.
fn filled(test: &str, dir: &Path) -> Option<Log> {
    let log = Log::builder(dir).segment_bytes(4 << 20).first_segment_bytes(4 << 20);
    let log = log.open().unwrap();
    if log.as_writer().is_none() {
        skipped!("{test}: {} is on a file server", dir.display());
        return None;
    }
    for seq in 1..=RECORDS {
        log.at(Durability::Written).append(record(seq)).unwrap();
    }
    log.rotate().unwrap();
    log.append(record(RECORDS + 1)).unwrap();
    Some(log)
}

/// Makes the log count as taking appends, or as idle, however slow this machine is.
fn set_active(log: &Log, is_active: bool) {
    let time = if is_active { SystemTime::now() + HOUR } else { SystemTime::now() - HOUR };
    set_appended_at(log.dir(), time);
    if is_active {
        log.shared().proof.set_written_at(Instant::now() + HOUR);
    }
}

fn set_appended_at(dir: &Path, time: SystemTime) {
    let names = StdStorage::new(dir).list().unwrap();
    let (_, newest) = segments_among(ShardId::SINGLE, names).pop().unwrap();
    File::open(dir.join(newest)).unwrap().set_modified(time).unwrap();
}

fn pieces_of(job: impl FnOnce()) -> u64 {
    PIECES.set(0);
    job();
    PIECES.get()
}

fn assert_all(records: impl Iterator<Item = crate::Result<crate::Record>>) {
    let records = records.take(RECORDS as usize).map(Result::unwrap);
    let intact = records.filter(|found| found.data() == record(found.seq().get()));
    assert_eq!(intact.count() as u64, RECORDS);
}

#[test]
fn each_bulk_read_is_paced_beside_appends_and_none_without_them() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let Some(log) = filled("each_bulk_read_is_paced", &path) else { return };
    let copy = dir.path().join("copy");
    let elsewhere = || Log::builder(&path);
    let copied = |report: crate::BackupReport| {
        assert_eq!(report.records, RECORDS + 1);
        fs::remove_dir_all(&copy).unwrap();
    };
    let of_any_process: [(&str, &dyn Fn()); 6] = [
        ("verify", &|| assert_eq!(elsewhere().verify().unwrap().records, RECORDS + 1)),
        ("scrub", &|| assert!(elsewhere().scrub(u64::MAX, |_| ()).unwrap().corruption.is_none())),
        ("read_only", &|| assert_all(elsewhere().fast_open(true).read_only().unwrap())),
        ("tail", &|| assert_all(elsewhere().tail(TailFrom::First).unwrap())),
        ("backup_to", &|| copied(elsewhere().backup_to(&copy).unwrap())),
        ("salvage", &|| copied(elsewhere().salvage().unwrap().write_to(&copy).unwrap())),
    ];
    let of_this_process: [(&str, &dyn Fn()); 5] = [
        ("reader", &|| assert_all(log.reader().unwrap())),
        ("reader_from", &|| assert_all(log.reader_from(Seq::FIRST).unwrap())),
        ("rev", &|| assert_all(log.reader().unwrap().rev())),
        ("own tail", &|| assert_all(log.tail(TailFrom::First).unwrap())),
        ("own backup_to", &|| copied(log.backup_to(&copy).unwrap())),
    ];
    // The log knows no time before its open, so only waiting makes it idle.
    spin_until!(!log.as_writer().unwrap().is_active());
    for is_active in [false, true] {
        set_active(&log, is_active);
        for (name, job) in of_any_process.iter().chain(&of_this_process) {
            assert_eq!(pieces_of(job) > 0, is_active, "{name}");
        }
    }
    log.close().unwrap();
    set_active(&log, true);
    for (name, job) in of_any_process {
        assert_eq!(pieces_of(job), 0, "{name} without a writer");
    }
}

#[test]
fn a_short_read_waits_for_no_piece() {
    let dir = tempfile::tempdir().unwrap();
    let Some(log) = filled("a_short_read_waits_for_no_piece", dir.path()) else { return };
    set_active(&log, true);
    let mut reader = log.reader().unwrap();
    for first in [1, 30, 2] {
        reader.seek(Seq::new(first));
        assert_eq!(pieces_of(|| assert_eq!(reader.by_ref().take(3).flatten().count(), 3)), 0);
    }
}

#[test]
fn another_process_sees_the_time_of_a_commit_and_each_sealed_segment() {
    let dir = tempfile::tempdir().unwrap();
    let Some(log) = filled("another_process_sees", dir.path()) else { return };
    let writer = writer_of(&StdStorage::new(dir.path()), ShardId::SINGLE).unwrap();
    set_active(&log, true);
    assert!(writer.is_active());
    assert_eq!(writer.progress().written_bytes, 0);
    assert!(writer.progress().commit_time > Duration::ZERO);
    log.rotate().unwrap();
    log.append("next").unwrap();
    set_active(&log, true);
    spin_until!(writer.is_active() && writer.progress().written_bytes >= RECORD_BYTES as u64);
}

#[test]
fn the_iteration_and_the_export_of_a_store_are_paced_beside_writes() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store");
    let store = DataWal::open(&path).unwrap();
    for key in 0..500_u32 {
        store.at(Durability::Written).put(key.to_le_bytes(), [7; 10_000]).unwrap();
    }
    store.put("last", "durable").unwrap();
    let snapshot = store.snapshot().unwrap();
    let pacer = snapshot.inner.source.pacer();
    let Segments::Live(shared) = &pacer.segments else { panic!("the store is open") };
    if !is_local(&File::open(&path).unwrap()) {
        return skipped!("the_iteration_and_the_export: {} is on a file server", path.display());
    }
    shared.proof.set_written_at(Instant::now() + HOUR);
    set_appended_at(&path, SystemTime::now() + HOUR);
    let reader = DataReader::open(&path).unwrap();
    assert!(pieces_of(|| assert_eq!(snapshot.iter().flatten().count(), 501)) > 0);
    assert!(pieces_of(|| assert_eq!(reader.iter().flatten().count(), 501)) > 0);
    assert_eq!(pieces_of(|| assert_eq!(snapshot.iter().take(10).flatten().count(), 10)), 0);
    let export = |path: &Path| assert_eq!(snapshot.export_jsonl(path).unwrap(), 501);
    assert!(pieces_of(|| export(Path::new("/dev/null"))) > 0);

    let file = File::create(dir.path().join("export")).unwrap();
    let mut output = pacer.into_output(&file);
    let data = Vec::from_iter((0..1_000_000).map(|at| (at % 251) as u8));
    let write = |chunk| std::io::Write::write_all(&mut output, chunk).unwrap();
    assert!(pieces_of(|| data.chunks(30_001).for_each(write)) > 0);
    assert!(fs::read(dir.path().join("export")).unwrap() == data);
}
