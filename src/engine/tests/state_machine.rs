//! Checkpoints, truncation and restarts, as a state machine uses them.

use crate::engine::Log;
use crate::engine::options::Durability;
use crate::engine::read::replay::Restore;
use crate::error::{Error, Result};
use crate::io::{BackendKind, SimDisk};
use crate::seq::Seq;

fn open(dir: &tempfile::TempDir) -> Log {
    let builder = Log::builder(dir.path()).backend(BackendKind::Std).segment_bytes(8192);
    // A test counts the writes of `state`, to which the timer of the watermark would add.
    builder.note_after(None).open().unwrap()
}

/// A number, and the payload of a checkpoint.
type Step = (u64, Option<Vec<u8>>);

/// Opens the log and returns what it replays: the checkpoint, then the sequence numbers.
fn restored(dir: &tempfile::TempDir) -> (Log, Vec<Step>) {
    let mut steps = Vec::new();
    let builder = Log::builder(dir.path()).backend(BackendKind::Std).segment_bytes(8192);
    let log = builder.open_restoring(|step| {
        steps.push(match step {
            Restore::Checkpoint(last) => (last.seq.get(), Some(last.payload.clone())),
            Restore::Record(record) => (record.seq().get(), None),
        });
        Ok(())
    });
    (log.unwrap(), steps)
}

#[test]
fn opening_shows_the_checkpoint_first_and_then_what_it_does_not_cover() {
    let dir = tempfile::tempdir().unwrap();
    let (log, steps) = restored(&dir);
    assert_eq!(steps, []);
    for n in 1..=5_u8 {
        log.append([n]).unwrap();
    }
    log.close().unwrap();
    let (log, steps) = restored(&dir);
    assert_eq!(steps, (1..=5).map(|seq| (seq, None)).collect::<Vec<_>>());
    log.checkpoint(Seq::new(3), "at 3").unwrap();
    log.close().unwrap();
    let (log, steps) = restored(&dir);
    assert_eq!(steps, [(3, Some(b"at 3".to_vec())), (4, None), (5, None)]);
    log.checkpoint(Seq::new(5), "at 5").unwrap();
    log.close().unwrap();
    let (_, steps) = restored(&dir);
    assert_eq!(steps, [(5, Some(b"at 5".to_vec()))], "even with no later record");
}

#[test]
fn an_error_about_the_checkpoint_ends_the_opening_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(&dir);
    log.append("one").unwrap();
    log.checkpoint(Seq::FIRST, "unknown format").unwrap();
    log.close().unwrap();
    let refuse = |_: Restore<'_>| -> Result<()> { Err(Error::QueueFull) };
    let opened = Log::builder(dir.path()).open_restoring(refuse);
    assert!(matches!(opened, Err(Error::QueueFull)));
    assert_eq!(restored(&dir).1.len(), 1);
}

#[test]
fn checkpoint_and_truncate_writes_each_slot_once_and_does_not_rotate() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(&dir);
    for _ in 0..20 {
        log.append([7; 2000]).unwrap();
    }
    let (segments, rotations) = (log.segments().len(), log.metrics().rotations);
    let generation = || log.inner.state().current().generation;
    let before = generation();
    let freed = log.checkpoint_and_truncate(Seq::new(12), "at 12").unwrap();
    assert!(freed.segments > 0 && freed.first_seq <= Seq::new(13));
    assert_eq!(log.segments().len(), segments - freed.segments);
    assert_eq!((log.metrics().rotations, generation()), (rotations, before + 2));
    assert_eq!(log.last_checkpoint().unwrap().payload, b"at 12");
    let again = log.checkpoint_and_truncate(Seq::new(12), "once more").unwrap();
    assert_eq!((again.segments, log.last_checkpoint().unwrap().payload), (0, b"once more".into()));
    for seq in [11, 21] {
        let refused = log.checkpoint_and_truncate(Seq::new(seq), "");
        assert!(matches!(refused, Err(Error::OutOfRange { .. })), "{seq}");
    }
    log.close().unwrap();
    let (_, steps) = restored(&dir);
    assert_eq!(steps[0], (12, Some(b"once more".to_vec())));
    assert_eq!(steps.last().unwrap().0, 20);
}

#[test]
fn a_restarted_log_continues_at_its_new_number_after_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(&dir);
    let first = log.submit([1; 3000]).unwrap();
    for _ in 0..4 {
        log.at(Durability::Queued).append([1; 3000]).unwrap();
    }
    for seq in [0, 1, 5, u64::MAX] {
        let refused = log.restart_at(Seq::new(seq), "");
        assert!(matches!(refused, Err(Error::OutOfRange { .. })), "{seq}");
    }
    log.restart_at(Seq::new(100), "snapshot").unwrap();
    assert_eq!((log.first_seq(), log.durable_seq()), (Seq::new(100), Seq::new(99)));
    assert!(log.segments().is_empty() && log.reader().unwrap().next().is_none());
    assert!(matches!(log.read(first.record_ref()), Err(Error::Truncated { .. })));
    log.wait_durable(Seq::new(50)).unwrap();
    // Again, without a record in between.
    log.restart_at(Seq::new(200), "later").unwrap();
    log.close().unwrap();
    let (log, steps) = restored(&dir);
    assert_eq!(steps, [(199, Some(b"later".to_vec()))]);
    assert_eq!(log.append("two hundred").unwrap(), Seq::new(200));
    drop(log);
    let (log, steps) = restored(&dir);
    assert_eq!(steps, [(199, Some(b"later".to_vec())), (200, None)]);
    log.restart_at(Seq::new(u64::MAX - 1), "the end").unwrap();
    assert_eq!(log.append("last").unwrap(), Seq::new(u64::MAX - 1));
    assert!(matches!(log.append("none is left"), Err(Error::SeqsUsedUp { .. })));
}

#[test]
fn a_restart_completes_waits_for_skipped_records() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(&dir);
    std::thread::scope(|scope| {
        let waits = scope.spawn(|| log.wait_durable(Seq::new(7)));
        spin_until!(log.shared().watermarks.waiting() > 0);
        log.restart_at(Seq::new(8), "").unwrap();
        waits.join().unwrap().unwrap();
    });
}

#[test]
fn a_reader_that_begins_anywhere_yields_the_same_also_after_cuts_and_reopening() {
    let disk = SimDisk::new(7);
    let builder = || Log::builder("sim").segment_bytes(65_536);
    let mut log = builder().disk(&disk).open().unwrap();
    let data = |log: &Log, count: u8| {
        for n in 0..count {
            log.append(vec![n; 10 + usize::from(n) * 7]).unwrap();
        }
    };
    let check = |log: &Log| {
        let all: Vec<_> = log.reader().unwrap().map(Result::unwrap).collect();
        for (skipped, record) in all.iter().enumerate() {
            let mut reader = log.reader_from(record.seq()).unwrap();
            let found = reader.next().unwrap().unwrap();
            assert_eq!((found.seq(), found.data()), (record.seq(), record.data()));
            assert_eq!(reader.count() + 1 + skipped, all.len());
        }
        all.len()
    };
    data(&log, 200);
    assert_eq!(check(&log), 200);
    log.truncate_after(Seq::new(150)).unwrap();
    data(&log, 100);
    assert_eq!(check(&log), 250);
    log.close().unwrap();
    log = builder().disk(&disk).open().unwrap();
    assert_eq!(check(&log), 250);
}

#[test]
fn a_reader_created_during_a_cut_returns_no_later_record() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::builder(dir.path()).backend(BackendKind::Std).open().unwrap();
    for n in 1..=10 {
        log.append([n]).unwrap();
    }
    let (mark, end) = (log.shared().truncations.mark(), log.durable_seq());
    log.truncate_after(Seq::new(5)).unwrap();
    log.append("another 6").unwrap();
    let shown: Result<Vec<_>> = log.reader_at(Seq::FIRST, end, mark).collect();
    assert_eq!(shown.unwrap().len(), 5);
    let behind = log.reader_at(Seq::new(8), end, mark).next();
    assert!(matches!(behind, Some(Err(Error::Truncated { .. }))));
}

#[test]
fn a_read_only_reader_of_an_empty_log_knows_the_next_number() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Log::builder(dir.path()).backend(BackendKind::Std).open().unwrap();
    let log = open();
    let second = [1, 2, 3].map(|n: u8| log.submit([n]).unwrap().record_ref())[1];
    log.close().unwrap();
    let log = open();
    assert_eq!(log.truncate_before(Seq::new(4)).unwrap().segments, 1);
    log.close().unwrap();
    let mut reader = Log::builder(dir.path()).read_only().unwrap();
    assert_eq!((reader.next_seq().get(), reader.end_seq().get()), (4, 3));
    assert!(reader.next().is_none());
    reader.seek(Seq::new(2));
    for truncated in [reader.next().unwrap(), reader.read(second)] {
        let told = truncated.unwrap_err();
        assert!(matches!(told, Error::Truncated { first_seq, .. } if first_seq.get() == 4));
    }
}
