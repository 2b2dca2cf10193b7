//! Damaged logs of format 1, before and after their upgrade.

use std::fs;
use std::path::{Path, PathBuf};

use ringwal::format::{HEADER_SIZE, RecordHead, digest, encode_stand_alone};
use ringwal::{CorruptionKind, Error, Log, Record, RecoveryPolicy, Seq, Verdict, Witness};
use support::releases::{copy_of, edit, segment};
use support::snapshot;
use tempfile::TempDir;

use super::records;

/// The golden raw log. Once upgraded, it has record 19 in a segment of format 2.
fn raw(is_upgraded: bool) -> (TempDir, PathBuf, Vec<Record>) {
    let (parent, dir) = copy_of(1, "raw");
    if is_upgraded {
        Log::open(&dir).unwrap().append("new").unwrap();
    }
    let all = records(&dir, 0);
    (parent, dir, all)
}

/// The sequence numbers that a salvage saves. Each must have its original bytes.
fn salvaged(dir: &Path, all: &[Record]) -> Vec<u64> {
    let mut seqs = Vec::new();
    let found = Log::builder(dir).salvage().unwrap();
    let saved = found.for_each_record(&mut |at, data| {
        assert_eq!(all.iter().find(|it| it.seq() == at.seq()).unwrap().data(), data);
        seqs.push(at.seq().get());
        Ok(())
    });
    saved.unwrap();
    seqs
}

/// A valid batch of format 1 with one record, as anyone can make it.
fn forged(seq: u64) -> Vec<u8> {
    let mut frame = encode_stand_alone([&b"forged"[..]], seq, 0, 0).unwrap();
    frame[4] = 1;
    frame[24..32].fill(0x5a);
    frame[32..40].copy_from_slice(&(seq - 1).to_le_bytes());
    let digest = digest(None, &frame[..48], &RecordHead::of(b"forged").to_bytes());
    frame[48..HEADER_SIZE].copy_from_slice(&digest);
    frame
}

#[test]
fn damage_in_an_old_segment_is_reported_and_costs_only_its_records() {
    // The segment has the batches 7 to 9, 10 to 12, 13 and 14. One flipped bit in a header costs
    // nothing, whether in the magic number, the version, the salt or the digest.
    let flips = [0, 4, 24, 50].into_iter().flat_map(|at| [(at, 7, None), (4096 + at, 10, None)]);
    for (at, first, lost) in flips.chain([(75, 7, Some(7)), (4096 + 75, 10, Some(10))]) {
        for is_upgraded in [false, true] {
            let (_parent, dir, all) = raw(is_upgraded);
            edit(&segment(&dir, 7), |bytes| bytes[at] ^= 2);
            let state = fs::read(dir.join("state")).unwrap();
            let Err(Error::Corrupt(damage)) = Log::open(&dir) else { panic!("byte {at}") };
            assert_eq!((&damage.path, damage.offset), (&segment(&dir, 7), at as u64 & !4095));
            assert_eq!((damage.first_seq.get(), damage.kind), (first, CorruptionKind::Damaged));
            assert!(fs::read(dir.join("state")).unwrap() == state);
            let kept = (1..=all.len() as u64).filter(|seq| Some(*seq) != lost);
            assert_eq!(salvaged(&dir, &all), kept.collect::<Vec<_>>(), "byte {at}");
        }
    }
}

#[test]
fn a_later_batch_proves_damage_in_the_last_old_segment() {
    for at in [75, 0] {
        let (_parent, dir) = copy_of(1, "killed");
        edit(&segment(&dir, 33), |bytes| bytes[at] ^= 1);
        let damage = Log::builder(&dir).verify().unwrap().corruption.unwrap();
        assert_eq!((damage.first_seq.get(), damage.witness), (33, Witness::LaterBatch));
    }
    // A batch of another log in the first block must not cut off the batch after it.
    let (_parent, dir) = copy_of(1, "killed");
    edit(&segment(&dir, 33), |bytes| {
        bytes[24] ^= 1;
        let heads = [&bytes[64..72], &bytes[79..87]].concat();
        let digest = digest(None, &bytes[..48], &heads);
        bytes[48..64].copy_from_slice(&digest);
    });
    assert!(matches!(Log::open(&dir), Err(Error::Corrupt(it)) if it.last_seq.get() == 36));
}

#[test]
fn tolerated_damage_at_the_end_is_cut_off_during_the_upgrade() {
    let (_parent, dir, all) = raw(false);
    edit(&segment(&dir, 15), |bytes| bytes[4096 + 75] ^= 1);
    let log = Log::builder(&dir).recovery(RecoveryPolicy::TolerateTail).open().unwrap();
    assert_eq!(log.recovery().losses[0].records(), 2);
    assert_eq!(log.append("new").unwrap().get(), 17);
    log.close().unwrap();
    assert_eq!(records(&dir, 0)[..16], all[..16]);
}

#[test]
fn either_slot_of_an_old_state_is_enough() {
    for at in [0, 4, 40, 4096, 4096 + 4, 4096 + 40] {
        let (_parent, dir, all) = raw(false);
        edit(&dir.join("state"), |bytes| bytes[at] ^= 0x10);
        assert!(Log::open(&dir).unwrap().recovery().state_torn, "byte {at}");
        assert!(!Log::builder(&dir).verify().unwrap().state_torn);
        assert_eq!(records(&dir, 0), all);
    }
}

#[test]
fn old_segments_survive_the_loss_of_state() {
    for is_upgraded in [false, true] {
        let (_parent, dir, all) = raw(is_upgraded);
        let seqs: Vec<_> = (1..=all.len() as u64).collect();
        edit(&dir.join("state"), |bytes| bytes.fill(0));
        assert_eq!(salvaged(&dir, &all), seqs);
        fs::copy(support::releases::golden(2, "raw/state"), dir.join("state")).unwrap();
        assert_eq!(salvaged(&dir, &all), seqs, "with the state of another log");
        fs::remove_file(dir.join("state")).unwrap();
        assert_eq!(salvaged(&dir, &all), seqs);
        assert!(matches!(Log::open(&dir), Err(Error::Corrupt(_))));
        let log = Log::builder(&dir).recovery(RecoveryPolicy::TolerateTail).open().unwrap();
        log.append("newer").unwrap();
        log.close().unwrap();
        assert_eq!(records(&dir, 0).split_last().unwrap().1, all);
    }
}

#[test]
fn a_damaged_old_segment_is_truncated_in_place() {
    for is_upgraded in [false, true] {
        let (_parent, dir, all) = raw(is_upgraded);
        edit(&segment(&dir, 7), |bytes| bytes[75] ^= 1);
        let freed = Log::builder(&dir).truncate_damaged(Seq::new(8)).unwrap();
        assert_eq!(freed.first_seq.get(), 8);
        let log = Log::open(&dir).unwrap();
        assert_eq!(log.recovery().format_version, Some(if is_upgraded { 3 } else { 1 }));
        assert!(support::contents(&log).iter().eq(all[7..].iter().map(Record::data)));
    }
}

#[test]
fn a_forged_batch_of_format_1_proves_nothing_in_a_new_segment() {
    let (_parent, dir, _) = raw(false);
    let log = Log::builder(&dir).note_after(None).open().unwrap();
    // The forged batch is at an aligned offset, and claims that record 19 is durable.
    log.append([vec![1; 4096 - 72], forged(20)].concat()).unwrap();
    let killed = tempfile::tempdir().unwrap();
    for name in ["state".to_owned()].into_iter().chain([1, 7, 15, 19].map(segment_name)) {
        fs::copy(dir.join(&name), killed.path().join(name)).unwrap();
    }
    edit(&segment(killed.path(), 19), |bytes| bytes[..512].fill(0));
    let before = snapshot(killed.path());
    let found = Log::builder(killed.path()).verify().unwrap();
    assert_eq!((found.verdict, found.last_seq.get()), (Verdict::TornTail, 18));
    assert!(snapshot(killed.path()) == before);
}

fn segment_name(first_seq: u64) -> String {
    segment(Path::new(""), first_seq).display().to_string()
}

#[test]
fn a_salvage_saves_no_batch_that_was_forged_inside_a_damaged_old_one() {
    // The first batch of the segment with its header intact or destroyed, and a later batch.
    for (batch, destroyed, seq) in [(0, 0, 8), (0, 64, 8), (4096, 64, 11)] {
        let (_parent, dir, all) = raw(false);
        edit(&segment(&dir, 7), |bytes| {
            let frame = forged(seq);
            bytes[batch + 72..][..frame.len()].copy_from_slice(&frame);
            bytes[batch..][..destroyed].fill(0xff);
        });
        let kept = (1..=18).filter(|it| !(seq - 1..=seq + 1).contains(it));
        assert_eq!(salvaged(&dir, &all), kept.collect::<Vec<_>>());
    }
}
