//! Whatever starts at the checkpoint refuses a log that lacks records which no checkpoint covers.

use std::fs;
use std::path::Path;

use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Builder, ConsumerOptions, Error, Log, Restore, Result, Retention, Seq, TailFrom};
use support::{files, snapshot};

/// Deposits 1 twenty times, five to a segment, with an optional checkpoint, and truncates the log.
fn fill(log: &Log, checkpoint: Option<u8>, first_kept: u64) {
    for n in 1..=20 {
        log.append("deposit 1").unwrap();
        if n % 5 == 0 {
            log.rotate().unwrap();
        }
    }
    if let Some(balance) = checkpoint {
        log.checkpoint(Seq::new(balance.into()), [balance]).unwrap();
    }
    assert_eq!(log.truncate_before(Seq::new(first_kept)).unwrap().first_seq.get(), first_kept);
    log.close().unwrap();
}

fn balance(builder: Builder) -> Result<u8> {
    let mut balance = 0;
    builder.open_restoring(|step| {
        match step {
            Restore::Checkpoint(checkpoint) => balance = checkpoint.payload[0],
            Restore::Record(_) => balance += 1,
        }
        Ok(())
    })?;
    Ok(balance)
}

#[track_caller]
fn assert_gap<T>(opened: Result<T>, first: u64, last: u64) {
    let error = opened.err().unwrap();
    let Error::CheckpointGap { first_seq, last_seq, .. } = &error else { panic!("{error}") };
    assert_eq!((first_seq.get(), last_seq.get()), (first, last));
    assert!(error.to_string().contains(&format!("lacks records {first} to {last}")), "{error}");
}

fn accepting(dir: &Path) -> Builder {
    Log::builder(dir).retention(Retention::new().beyond_checkpoint(true))
}

#[test]
fn a_gap_is_refused_before_the_callback_runs_or_a_file_changes() {
    for (checkpoint, first_missing) in [(Some(3), 4), (Some(14), 15), (None, 1)] {
        let dir = tempfile::tempdir().unwrap();
        fill(&Log::open(dir.path()).unwrap(), checkpoint, 16);
        let before = snapshot(dir.path());
        for fast in [false, true] {
            let builder = Log::builder(dir.path()).fast_open(fast);
            assert_gap(builder.clone().open_restoring(|_| panic!()), first_missing, 15);
            assert_gap(builder.try_open_restoring::<Error>(|_| panic!()), first_missing, 15);
        }
        assert!(snapshot(dir.path()) == before);
    }
}

#[test]
fn a_gap_can_be_accepted_and_a_later_checkpoint_closes_it() {
    let dir = tempfile::tempdir().unwrap();
    fill(&Log::open(dir.path()).unwrap(), Some(3), 16);
    let message = balance(Log::builder(dir.path())).unwrap_err().to_string();
    assert!(message.contains("retention(Retention::new().beyond_checkpoint(true))"), "{message}");
    assert_eq!(balance(accepting(dir.path())).unwrap(), 8);
    Log::open(dir.path()).unwrap().checkpoint(Seq::new(20), [8]).unwrap();
    assert_eq!(balance(Log::builder(dir.path())).unwrap(), 8);
}

#[test]
fn a_gap_that_retention_made_is_accepted_with_the_same_options() {
    let dir = tempfile::tempdir().unwrap();
    let limit = Retention::new().bytes(Retention::BYTES_MIN);
    let builder = |retention| Log::builder(dir.path()).retention(retention);
    let log = builder(limit.beyond_checkpoint(true)).open().unwrap();
    log.checkpoint(log.append("deposit 1").unwrap(), [1]).unwrap();
    for _ in 0..40 {
        log.append([7; 50_000]).unwrap();
    }
    log.close().unwrap();
    assert_gap(balance(builder(limit)), 2, log.first_seq().prev().get());
    balance(builder(limit.beyond_checkpoint(true))).unwrap();
}

#[test]
fn every_other_way_to_open_reports_the_gap() {
    let dir = tempfile::tempdir().unwrap();
    fill(&Log::open(dir.path()).unwrap(), Some(3), 16);
    let builder = || Log::builder(dir.path());
    let verified = builder().verify().unwrap();
    let read_only = builder().read_only().unwrap().recovery().unwrap().clone();
    let fast = builder().fast_open(true).open().unwrap().recovery().clone();
    let replayed = builder().open_replaying(|_, _| Ok(())).unwrap().recovery().clone();
    let accepted = accepting(dir.path()).open_restoring(|_| Ok(())).unwrap().recovery().clone();
    for report in [verified, read_only, fast, replayed, accepted] {
        assert_eq!(report.checkpoint_gap(), Some(Seq::new(4)..=Seq::new(15)));
        assert!(report.to_string().contains("gap:      records 4 to 15"), "{report}");
    }
}

#[test]
fn tails_and_consumers_from_the_checkpoint_skip_no_record() {
    for (checkpoint, expected) in [(Some(14), Err(15)), (Some(15), Ok(16)), (None, Ok(16))] {
        let dir = tempfile::tempdir().unwrap();
        fill(&Log::open(dir.path()).unwrap(), checkpoint, 16);
        let log = Log::open(dir.path()).unwrap();
        let from = TailFrom::Checkpoint;
        let consumers = log.consumers();
        drop(consumers.open("old").unwrap());
        for start in [
            log.tail(from).map(|it| it.next_seq()),
            Log::builder(dir.path()).tail(from).map(|it| it.next_seq()),
            consumers.open_with("new", ConsumerOptions::new().start(from)).map(|it| it.next_seq()),
            consumers.reset("old", from),
        ] {
            let start = start.map(Seq::get).map_err(|error| match error {
                Error::Truncated { seq, first_seq } if first_seq.get() == 16 => seq.get(),
                other => panic!("{other}"),
            });
            assert_eq!(start, expected);
        }
        assert_eq!(consumers.list().unwrap().len(), 1 + usize::from(expected.is_ok()));
        assert_eq!(log.tail(TailFrom::First).unwrap().next_seq().get(), 16);
    }
}

#[test]
fn an_ordinary_truncation_is_not_reported_as_a_gap() {
    for checkpoint in [None, Some(15), Some(18)] {
        let dir = tempfile::tempdir().unwrap();
        fill(&Log::open(dir.path()).unwrap(), checkpoint, 16);
        let report = Log::builder(dir.path()).verify().unwrap();
        assert_eq!(report.checkpoint_gap(), None);
        assert!(!report.to_string().contains("gap"), "{report}");
    }
}

#[test]
fn an_event_log_with_a_gap_opens_and_reports_it() {
    let dir = tempfile::tempdir().unwrap();
    let config = WalConfig { dir: dir.path().to_path_buf(), ..WalConfig::default() };
    // Each open begins a segment.
    for entity_id in 1..=4 {
        let event = SignalEvent { entity_id, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
        WalHandle::open(config.clone()).unwrap().0.append(event).unwrap();
    }
    let log = Log::builder(dir.path().join("wal")).kind(None).open().unwrap();
    log.checkpoint(Seq::FIRST, "").unwrap();
    log.truncate_before(Seq::new(4)).unwrap();
    drop(log);
    let (_, events, report) = WalHandle::open(config).unwrap();
    assert_eq!(events.len(), 1);
    assert_eq!(report.recovery.checkpoint_gap(), Some(Seq::new(2)..=Seq::new(3)));
    assert!(report.to_string().contains("records 2 to 3"), "{report}");
}

#[test]
fn copies_of_a_log_without_a_gap_restore_its_state() {
    for (checkpoint, first_kept) in [(None, 1), (Some(10), 11), (Some(13), 11), (Some(20), 21)] {
        let root = tempfile::tempdir().unwrap();
        let builder = |name: &str| Log::builder(root.path().join(name));
        fill(&builder("log").open().unwrap(), checkpoint, first_kept);
        builder("log").backup_to(root.path().join("backup")).unwrap();
        builder("log").salvage().unwrap().write_to(root.path().join("salvaged")).unwrap();
        for name in ["log", "backup", "salvaged"] {
            assert_eq!(balance(builder(name)).unwrap(), 20, "{name}");
        }
    }
}

#[test]
fn a_log_that_was_salvaged_for_a_state_machine_has_no_gap() {
    // The second segment is lost: after the checkpoint, covered by it, or without one.
    for (checkpoint, expected) in [(Some(3), 5), (Some(12), 20), (None, 5)] {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("log");
        let target = root.path().join("salvaged");
        fill(&Log::open(&dir).unwrap(), checkpoint, 1);
        let second = files(&dir).into_iter().filter(|name| name.ends_with(".seg")).nth(1);
        fs::remove_file(dir.join(second.unwrap())).unwrap();
        Log::builder(&dir).salvage().unwrap().up_to_first_loss().write_to(&target).unwrap();
        assert_eq!(balance(Log::builder(&target)).unwrap(), expected);
    }
}

#[cfg(feature = "sim")]
#[test]
fn a_gap_is_refused_on_a_simulated_disk() {
    let disk = ringwal::SimDisk::new(1);
    let builder = || Log::builder("sim").segment_bytes(1 << 20);
    fill(&builder().disk(&disk).open().unwrap(), Some(3), 16);
    assert_gap(builder().disk(&disk).open_restoring(|_| panic!()), 4, 15);
    assert_gap(builder().disk(&disk).try_open_restoring::<Error>(|_| panic!()), 4, 15);
}
