use std::assert_matches;
use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::engine::manifest::identity::{Identity, Mode};
use crate::engine::recovery::RecoveryPolicy;
use crate::format::state_file;
use crate::io::StdStorage;
use crate::io::hooked::{Hooked, Point};
use crate::io::mem::Memory;
use crate::io::{BackendKind, SimDisk};
use crate::segment::name::segment_filename;

const SINGLE: ShardId = ShardId::SINGLE;

/// A log of 12 records in segments of four, with a checkpoint at the sixth.
fn log() -> Memory {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path());
    append(&log, 1..=12);
    log.checkpoint(Seq::new(6), "six").unwrap();
    files(&log)
}

fn open(dir: &Path) -> Log {
    Log::builder(dir.join("log")).backend(BackendKind::Std).open().unwrap()
}

/// Appends these numbers, four to a segment.
fn append(log: &Log, numbers: std::ops::RangeInclusive<u64>) {
    for n in numbers {
        log.append(n.to_le_bytes()).unwrap();
        if n % 4 == 0 {
            log.rotate().unwrap();
        }
    }
}

fn files(log: &Log) -> Memory {
    let memory = Memory::default();
    for entry in fs::read_dir(log.dir()).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if !name.starts_with("spare") {
            memory.put(name, fs::read(&path).unwrap());
        }
    }
    memory
}

/// Copies a log, and runs `act` at the `at`-th open of a file. Returns false if there are fewer
/// opens.
fn copy_while(
    log: &Memory,
    at: usize,
    act: impl Fn(&Memory) + Send + Sync + 'static,
) -> (bool, Memory, Result<BackupReport>) {
    let (memory, copy, opens) = (log.copy(), Memory::default(), Arc::new(AtomicUsize::new(0)));
    let theirs = Arc::clone(&opens);
    let storage = Hooked::new(memory.clone(), move |point| {
        if matches!(point, Point::BeforeOpen(_)) && theirs.fetch_add(1, Ordering::Relaxed) + 1 == at
        {
            act(&memory);
        }
    });
    let source = BackupSource { storage: Arc::new(storage), shard: SINGLE, log: None };
    let report = copy_log(&source, &copy);
    (opens.load(Ordering::Relaxed) > at, copy, report)
}

fn edit_state(memory: &Memory, edit: impl Fn(&mut State)) {
    let (mut state, _) = crate::format::newest(&memory.get("state").unwrap()).unwrap();
    state.generation += 1;
    edit(&mut state);
    memory.put("state", state_file(&state, None));
}

fn records(storage: &dyn Storage) -> Vec<(u64, Vec<u8>)> {
    let mut records = Vec::new();
    let on_batch: &mut recovery::OnBatch<'_> = &mut |batch| {
        let counts = |seq| batch.counts.contains(&seq);
        let of_batch = batch.batch.records().filter(|record| counts(record.seq));
        records.extend(of_batch.map(|record| (record.seq, record.bytes.to_vec())));
        Ok(())
    };
    let (policy, mode) = (RecoveryPolicy::Strict, Mode::Repair);
    recovery::recover(storage, SINGLE, policy, &Identity::default(), mode, on_batch).unwrap();
    records
}

fn expected(range: std::ops::RangeInclusive<u64>) -> Vec<(u64, Vec<u8>)> {
    range.map(|n| (n, n.to_le_bytes().to_vec())).collect()
}

#[test]
fn a_copy_has_the_records_and_what_state_says_of_them() {
    let log = log();
    let (_, copy, report) = copy_while(&log, 0, |_| ());
    let report = report.unwrap();
    assert_eq!((report.records, report.segments, report.last_seq.get()), (12, 3, 12));
    assert_eq!(records(&copy), expected(1..=12));
    let [before, after] =
        [&log, &copy].map(|it| crate::format::newest(&it.get("state").unwrap()).unwrap().0);
    assert_eq!((after.log_id, &after.checkpoint), (before.log_id, &before.checkpoint));
    assert_eq!((after.first_seq, after.last_seq), (1, 12));
}

#[test]
fn a_copy_whose_last_record_goes_bad_says_so() {
    let (_, copy, report) = copy_while(&log(), 0, |_| ());
    assert!(report.is_ok());
    copy.edit(&segment_filename(SINGLE, 9), |bytes| {
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
    });
    let damage = verify(&copy, SINGLE).unwrap().report.corruption.unwrap();
    assert_eq!((damage.first_seq.get(), damage.last_seq.get()), (12, 12));
}

#[test]
fn a_truncation_at_any_moment_leaves_a_copy_from_before_it_or_from_after_it() {
    let log = log();
    // The file is recycled: it continues under another name, with other bytes.
    let truncate = |memory: &Memory| {
        edit_state(memory, |state| state.first_seq = 5);
        let name = segment_filename(SINGLE, 1);
        memory.edit(&name, |bytes| bytes.fill(7));
        memory.remove(&name).unwrap();
    };
    let mut seen = [0, 0];
    for at in 1.. {
        assert!(at < 100_000, "the copy never ends");
        let (happened, copy, report) = copy_while(&log, at, truncate);
        let first = report.unwrap().first_seq.get();
        assert_eq!(records(&copy), expected(first..=12), "at {at}");
        if !happened {
            break;
        }
        seen[usize::from(first == 5)] += 1;
    }
    assert!(seen.iter().all(|&count| count > 0), "{seen:?}");
}

#[test]
fn a_cut_at_any_moment_leaves_a_copy_from_before_it_or_from_after_it() {
    let log = log();
    let cut = |memory: &Memory| {
        edit_state(memory, |state| {
            (state.last_seq, state.first_seq) = (8, 1);
            state.cuts.add(8);
        });
        memory.remove(&segment_filename(SINGLE, 9)).unwrap();
    };
    for at in 1.. {
        assert!(at < 100_000, "the copy never ends");
        let (happened, copy, report) = copy_while(&log, at, cut);
        let last = report.unwrap().last_seq.get();
        assert_eq!(last, if happened { 8 } else { 12 });
        assert_eq!(records(&copy), expected(1..=last), "at {at}");
        if !happened {
            break;
        }
    }
}

/// `state` and the sequence numbers are the same before and after.
#[test]
fn removed_records_and_those_that_replace_them_are_never_mixed() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path());
    append(&log, 1..=4);
    let lives = [5..=12, 105..=112].map(|numbers| {
        append(&log, 5..=5);
        log.truncate_after(Seq::new(4)).unwrap();
        append(&log, numbers);
        files(&log)
    });
    let [before, after] = &lives;
    let wanted = lives.each_ref().map(|life| records(&life.copy()));
    assert_ne!(wanted[0], wanted[1]);
    let mut seen = [0, 0];
    for at in 1.. {
        assert!(at < 100_000, "the copy never ends");
        let after = after.clone();
        let (happened, copy, report) = copy_while(before, at, move |memory| {
            memory.names().iter().for_each(|name| memory.remove(name).unwrap());
            after.names().iter().for_each(|name| memory.put(name, after.get(name).unwrap()));
        });
        assert!(report.is_ok(), "{report:?}");
        let copied = wanted.iter().position(|wanted| *wanted == records(&copy));
        seen[copied.expect("one of the two")] += 1;
        if !happened {
            break;
        }
    }
    assert!(seen.iter().all(|&count| count > 0), "{seen:?}");
}

#[test]
fn damage_is_an_error_and_never_a_copy() {
    let log = log();
    log.edit(&segment_filename(SINGLE, 5), |bytes| bytes[64 + 8] ^= 1);
    let (_, _, report) = copy_while(&log, 0, |_| ());
    assert!(matches!(report, Err(Error::Corrupt(damage)) if damage.first_seq == Seq::new(5)));
    log.remove(&segment_filename(SINGLE, 5)).unwrap();
    let (_, _, report) = copy_while(&log, 0, |_| ());
    assert_matches!(report, Err(Error::Corrupt(_)));
}

#[test]
fn a_copy_reports_an_unacknowledged_loss() {
    let log = log();
    let lost = LostName { first_seq: 13, last_seq: 14, count: 0, seen: false }.name(SINGLE);
    log.put(&lost, b"what was cut off".to_vec());
    let (_, copy, report) = copy_while(&log, 0, |_| ());
    assert!(report.is_ok());
    assert_eq!(copy.get(&lost), log.get(&lost));
    assert_eq!(verify(&copy, SINGLE).unwrap().report.losses.len(), 1);
}

#[test]
fn a_copy_that_reads_back_otherwise_is_refused() {
    let (log, copy) = (log(), Memory::default());
    let source = BackupSource { storage: Arc::new(log), shard: SINGLE, log: None };
    let mut writer = BackupWriter {
        source: &source,
        copy: &copy,
        created: BTreeSet::new(),
        copied: BTreeMap::new(),
        suspicion: Suspicion::default(),
        history: History::default(),
        consumers: ConsumerTable::default(),
    };
    let recovered = writer.attempt().unwrap().unwrap();
    copy.edit(&segment_filename(SINGLE, 5), |bytes| bytes[64 + 8] ^= 1);
    let refused = writer.finish(&recovered).unwrap_err().to_string();
    assert!(refused.contains("read a new copy back"), "{refused}");
}

#[test]
fn a_copy_that_is_complete_survives_a_loss_of_power() {
    let log = log();
    for seed in 0..50 {
        let disk = SimDisk::new(seed);
        let source = BackupSource { storage: Arc::new(log.clone()), shard: SINGLE, log: None };
        copy_log(&source, &disk).unwrap();
        // The state of a copy at the moment it is renamed.
        disk.sync_dir().unwrap();
        disk.sync_parent().unwrap();
        assert_eq!(records(&disk.crash()), expected(1..=12), "seed {seed}");
    }
}

#[cfg(unix)]
#[test]
fn a_log_that_turns_over_under_a_backup_recycles_none_of_the_segments_that_it_holds() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Log::builder(dir.path()).segment_bytes(32 << 10).spare_segments(0);
    let log = builder.open().unwrap();
    append(&log, 1..=12);
    let turn_over = |first: u64| {
        log.truncate_before(Seq::new(first)).unwrap();
        append(&log, first..=first + 11);
        log.metrics().spares_recycled
    };
    let snapshot = DirSnapshot::of(Arc::new(StdStorage::new(dir.path())), SINGLE).unwrap();
    assert_eq!(turn_over(13), 0);
    let source = BackupSource { storage: Arc::new(snapshot), shard: SINGLE, log: None };
    let copy = Memory::default();
    copy_log(&source, &copy).unwrap();
    assert_eq!(records(&copy), expected(1..=12));
    assert_eq!(turn_over(25) > 0, log.backend().fill, "later segments are not pinned");
}

#[cfg(unix)]
#[test]
fn a_backup_does_not_wait_for_a_writer_that_is_stopped_with_the_lock_of_a_segment() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path());
    append(&log, 1..=12);
    let locked = fs::File::open(log.dir().join(segment_filename(SINGLE, 1))).unwrap();
    locked.lock().unwrap();
    assert_eq!(Log::builder(log.dir()).backup_to(dir.path().join("copy")).unwrap().records, 12);
}

#[test]
fn a_backup_that_outlives_its_log_takes_the_next_writers_cut_for_no_damage() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path());
    append(&log, 1..=8);
    let mark = log.shared().truncations.mark();
    let begun = Some(OpenSource { log: &log, mark, written_seq: log.written_seq() });
    let source = BackupSource { storage: log.inner.storage.clone(), shard: SINGLE, log: begun };
    log.close().unwrap();
    open(dir.path()).truncate_after(Seq::new(3)).unwrap();
    assert_eq!(copy_log(&source, &Memory::default()).unwrap().last_seq, Seq::new(3));
}

#[test]
fn repeated_cuts_at_the_same_record_are_no_damage_to_a_backup() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path());
    append(&log, 1..=2);
    let (storage, mut times) = (StdStorage::new(log.dir()), 0..2);
    let storage = Hooked::new(storage, move |point| match point {
        Point::BeforeOpen("state") if log.durable_seq() == Seq::new(2) && !times.is_empty() => {
            append(&log, 3..=3);
            // Records the durable watermark in `state`.
            log.checkpoint(Seq::FIRST, "").unwrap();
        }
        Point::AfterRead(name, _) if name.ends_with(".seg") && log.durable_seq().get() == 3 => {
            times.next();
            log.truncate_after(Seq::new(2)).unwrap();
        }
        _ => {}
    });
    let copied = copy_on(Arc::new(storage), SINGLE, &Memory::default());
    assert_eq!(copied.unwrap().last_seq, Seq::new(2));
}
