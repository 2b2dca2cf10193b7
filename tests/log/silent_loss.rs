//! Losses that must not pass for the result of a crash, on a real disk.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ringwal::format::{Place, decode, newest};
use ringwal::{
    Batch, ConsumerOptions, Corruption, CorruptionKind, Durability, Error, Log, RecoveryPolicy,
    Seq, Verdict, Witness,
};
use support::{batch_offset, contents, files, repeat_while, variants};
use tempfile::{TempDir, tempdir};

const FIRST: &str = "wal-00000000000000000001.seg";

/// The files that a kill would leave now.
fn killed(dir: &Path) -> TempDir {
    let copy = tempdir().unwrap();
    for name in files(dir).iter().filter(|it| !it.starts_with("spare") && !it.ends_with("lock")) {
        fs::copy(dir.join(name), copy.path().join(name)).unwrap();
    }
    copy
}

/// Zeroes the second sector of the batches with these records.
fn zero_sectors(dir: &Path, seqs: impl IntoIterator<Item = u64>) {
    let mut bytes = fs::read(dir.join(FIRST)).unwrap();
    for seq in seqs {
        bytes[batch_offset(dir, seq) + 512..][..512].fill(0);
    }
    fs::write(dir.join(FIRST), bytes).unwrap();
}

/// The damage for which the log is refused. Every way to read it must report damage too.
fn refusal(dir: &Path) -> Corruption {
    let Err(Error::Corrupt(damage)) = Log::open(dir) else { panic!("the log is not refused") };
    assert_eq!(Log::builder(dir).verify().unwrap().corruption.as_ref(), Some(&damage));
    assert!(matches!(Log::builder(dir).fast_open(true).open(), Err(Error::Corrupt(_))));
    assert!(Log::builder(dir).read_only().unwrap().any(|record| record.is_err()));
    let tail = Log::builder(dir).tail(Seq::FIRST);
    assert!(tail.and_then(|mut tail| tail.next_timeout(Duration::ZERO)).is_err());
    damage
}

fn stored_seq(dir: &Path) -> u64 {
    newest(&fs::read(dir.join("state")).unwrap()).unwrap().0.last_seq
}

#[test]
fn the_headers_of_damaged_batches_are_witnesses() {
    for variant in variants("the_headers_of_damaged_batches_are_witnesses") {
        // In a batch of small records, the sector also has record heads, which the digest covers.
        for (records, bytes) in [(1, 70 << 10), (100, 20)] {
            let dir = tempdir().unwrap();
            let builder = variant.builder(dir.path()).note_after(None).segment_bytes(512 << 10);
            let log = builder.first_segment_bytes(512 << 10).open().unwrap();
            let mut batch = Batch::new();
            for _ in 0..records {
                batch.push(vec![b'x'; bytes]).unwrap();
            }
            for _ in 0..4 {
                log.append(&batch).unwrap();
            }
            let copy = killed(dir.path());
            zero_sectors(copy.path(), (0..4).map(|index| 1 + index * records));

            let damage = refusal(copy.path());
            assert_eq!((damage.last_seq.get(), damage.witness), (3 * records, Witness::LaterBatch));
            assert_eq!(Log::builder(&copy).salvage().unwrap().records_lost(), 3 * records);
            let log = Log::builder(&copy).recovery(RecoveryPolicy::TolerateTail).open().unwrap();
            assert_eq!(log.recovery().losses[0].records(), 3 * records);
        }
    }
}

#[test]
fn a_log_and_a_replica_that_never_pause_notice_missing_segments() {
    let leader = tempdir().unwrap();
    let standby = tempdir().unwrap();
    let log = Log::open(&leader).unwrap();
    let mut feed = log.consumers().feed("copy", ConsumerOptions::new(), None).unwrap();
    let mut replica = Log::builder(&standby).replica().unwrap();
    replica.create(log.consumers().identity().unwrap(), Seq::FIRST).unwrap();
    repeat_while(|| {
        log.append("more").unwrap();
        // The second call finds nothing, and its wait keeps the number of syncs low.
        for _ in 0..2 {
            if let Some(batches) = feed.next(Duration::from_millis(50)).unwrap().batches {
                replica.append(&batches).unwrap();
            }
        }
        replica.sync().unwrap();
        stored_seq(leader.path()) == 0 || stored_seq(standby.path()) == 0
    });
    for dir in [&leader, &standby] {
        let copy = tempdir().unwrap();
        fs::copy(dir.path().join("state"), copy.path().join("state")).unwrap();
        assert_eq!(refusal(copy.path()).kind, CorruptionKind::SegmentMissing);
    }
}

#[test]
fn an_open_and_a_vote_store_the_watermark() {
    let dir = tempdir().unwrap();
    let log = Log::builder(&dir).note_after(None).open().unwrap();
    log.append("one").unwrap();
    let copy = killed(dir.path());
    assert_eq!(stored_seq(copy.path()), 0);
    let _reopened = Log::builder(&copy).note_after(None).open().unwrap();
    assert_eq!(stored_seq(copy.path()), 1);
    log.save_vote("term 2").unwrap();
    assert_eq!(stored_seq(dir.path()), 1);
}

#[test]
fn a_state_from_before_a_cut_is_refused_and_either_advice_keeps_every_record() {
    // The second cut is before, at or after the first.
    for cut in [1, 2, 4] {
        let dir = tempdir().unwrap();
        let state = dir.path().join("state");
        let log = Log::open(&dir).unwrap();
        let append = |text: &str| (0..3).try_for_each(|_| log.append(text).map(drop)).unwrap();
        append("first");
        log.truncate_after(Seq::new(2)).unwrap();
        let older = fs::read(&state).unwrap();
        append("second");
        log.truncate_after(Seq::new(cut)).unwrap();
        append("third");
        let records = contents(&log);
        log.close().unwrap();
        let newer = fs::read(&state).unwrap();

        fs::write(&state, older).unwrap();
        assert_eq!(refusal(dir.path()).kind, CorruptionKind::OlderState);
        assert!(Log::builder(&dir).recovery(RecoveryPolicy::TolerateTail).open().is_err());
        assert!(Log::builder(&dir).truncate_damaged(Seq::new(cut + 2)).is_err());
        let saved = tempdir().unwrap();
        Log::builder(&dir).salvage().unwrap().write_to(&saved).unwrap();
        assert_eq!(contents(&Log::open(&saved).unwrap()), records);
        fs::write(&state, newer).unwrap();
        assert_eq!(contents(&Log::open(&dir).unwrap()), records);
    }
}

#[test]
fn the_records_of_a_saved_tail_can_be_read_as_the_manual_says() {
    let dir = tempdir().unwrap();
    let log = Log::builder(&dir).note_after(None).sync_after(None).open().unwrap();
    log.append("kept").unwrap();
    log.at(Durability::Written).append([b'x'; 2000]).unwrap();
    log.at(Durability::Written).append("intact").unwrap();
    log.flush().unwrap();
    let copy = killed(dir.path());
    zero_sectors(copy.path(), [2]);

    let report = Log::open(&copy).unwrap().recovery().clone();
    assert_eq!((report.verdict, report.records), (Verdict::TornTail, 1));
    let [path] = &report.torn_tails[..] else { panic!("{report}") };
    let path = path.to_str().unwrap();
    assert!(Log::builder(&copy).verify().unwrap().to_string().contains(path));

    let segment = path.trim_end_matches(".bin").rsplit('-').next().unwrap().parse().unwrap();
    let bytes = fs::read(path).unwrap();
    let starts = (0..bytes.len()).filter(|&at| bytes[at..].starts_with(b"RWAL"));
    let batches = starts.flat_map(|at| decode(&bytes[at..], Some(&Place { log: None, segment })));
    let records: Vec<_> = batches.flat_map(|it| it.records()).map(|it| it.bytes).collect();
    assert_eq!(records, [b"intact"]);

    fs::remove_file(path).unwrap();
    assert!(Log::open(&copy).unwrap().recovery().torn_tails.is_empty());
}
