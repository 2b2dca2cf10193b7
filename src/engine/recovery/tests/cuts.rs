//! Cuts of the end, and segments from before a cut.

use super::*;
use crate::format::{CutHistory, SLOT_DISTANCE};

/// A segment that began after this many cuts.
fn begun(first_seq: u64, cuts: u64) -> SegmentBytes {
    SegmentBytes::new(first_seq, CutHistory::mark(cuts, ((first_seq + 1) << 32) | (cuts << 20)))
}

fn cut_at(cuts: &'static [u64], last_seq: u64) -> impl FnOnce(&mut State) {
    move |state| {
        cuts.iter().for_each(|&seq| state.cuts.add(seq));
        state.last_seq = last_seq;
    }
}

#[test]
fn cut_records_do_not_come_back_when_the_next_segment_is_lost() {
    let (old, next, last) = (begun(1, 0).batch(8), begun(6, 1).batch(5), begun(9, 2).batch(1));
    let whole = [(1, old.bytes), (6, next.bytes), (9, last.bytes)];
    let report = repair(&log(cut_at(&[5, 8], 8), &whole)).report;
    assert_eq!((report.verdict, report.last_seq), (Verdict::Clean, Seq::new(9)));
    let mut damaged = whole[1].clone();
    damaged.1[70] ^= 1;
    let missing = CorruptionKind::SegmentMissing;
    for (segments, kind, witness) in [
        (vec![&whole[0], &whole[2]], missing, Witness::LaterSegment),
        (vec![&whole[0]], missing, Witness::CleanClose),
        (vec![&whole[0], &damaged, &whole[2]], CorruptionKind::Damaged, Witness::LaterSegment),
        (vec![&whole[0], &damaged], CorruptionKind::Damaged, Witness::CleanClose),
    ] {
        let segments: Vec<_> = segments.into_iter().cloned().collect();
        let memory = log(cut_at(&[5, 8], 8), &segments);
        let rule = if witness == Witness::LaterSegment { "R-C1" } else { "R-C4" };
        let found = strict_corruption(&memory, rule);
        assert_eq!((found.0, found.1, found.3, found.4), (kind, witness, 6, 8));
    }
}

#[test]
fn a_copy_of_a_former_segment_proves_nothing_of_the_one_that_was_made_again() {
    let former = begun(6, 0).batch(1).batch(1).batch(1).batch(1).bytes;
    let (unit, first) = (UNIT as usize, begun(6, 1).batch(1).bytes);
    let torn_at_once = [&[0x77; UNIT as usize][..], &former[unit..]].concat();
    let torn_later = [&first, &[0x77; UNIT as usize][..], &former[2 * unit..]].concat();
    // These are real batches, but they predate the cut, so they are ignored after it.
    let written_late = former.clone();
    for (bytes, last_seq) in [(torn_at_once, 5), (torn_later, 6), (written_late, 5)] {
        let segments = [(1, begun(1, 0).batch(5).bytes), (6, bytes)];
        let report = repair(&log(cut_at(&[5], 5), &segments)).report;
        assert_eq!((report.verdict, report.last_seq.get()), (Verdict::TornTail, last_seq));
    }
    // Batches of the new segment are still evidence, whether its first batch is valid or not.
    for at in [70, unit + 70] {
        let mut bytes = begun(6, 1).batch(1).batch(1).batch(1).bytes;
        bytes[at] ^= 1;
        let memory = log(cut_at(&[5], 5), &[(1, begun(1, 0).batch(5).bytes), (6, bytes)]);
        assert_eq!(strict_corruption(&memory, "R-C2").1, Witness::LaterBatch);
    }
}

#[test]
fn damage_that_is_tolerated_before_a_cut_ends_the_log_there_and_nowhere_else() {
    let mut damaged = begun(1, 0).batch(3).batch(5).bytes;
    damaged[UNIT as usize + 70] ^= 1;
    let memory = log(cut_at(&[8], 8), &[(1, damaged)]);
    let recovered = tolerate(&memory);
    assert_eq!((recovered.report.rule, recovered.next_seq), ("R-D2", Seq::new(4)));
    let cuts = recovered.state.unwrap().current().cuts.clone();
    assert_eq!((cuts.newest(), cuts.count()), (Some(3), 2));
    // The log continues beyond the position of the old cut.
    let goes_on = begun(4, 2).batch(4).batch(4).bytes;
    memory.put(&segment_filename(ShardId::SINGLE, 4), goes_on);
    // This holds even if the newest slot is damaged: the other slot also records the new cut.
    for slot in [None, Some(0), Some(1)] {
        let memory = memory.copy();
        if let Some(slot) = slot {
            let mut state = memory.get("state").unwrap();
            state[slot * SLOT_DISTANCE + 40] ^= 1;
            memory.put("state", state);
        }
        let report = repair(&memory).report;
        assert_eq!((report.verdict, report.last_seq), (Verdict::Clean, Seq::new(11)), "{slot:?}");
    }
}

#[test]
fn a_loss_right_behind_a_cut_is_another_cut() {
    let memory = log(cut_at(&[5], 8), &[(1, begun(1, 0).batch(8).bytes)]);
    let recovered = tolerate(&memory);
    assert_eq!(recovered.report.tolerated.map(|lost| lost.first_seq), Some(Seq::new(6)));
    let cuts = recovered.state.unwrap().current().cuts.clone();
    assert_eq!((cuts.newest(), cuts.count()), (Some(5), 2));
}

#[test]
fn what_is_left_of_a_log_after_a_loss_has_a_witness() {
    let memory = log(no_state, &[(1, segment(1).batch(2).batch(1).bytes), (4, Vec::new())]);
    assert_eq!(tolerate(&memory).next_seq, Seq::new(4));
    let name = segment_filename(ShardId::SINGLE, 1);
    let mut bytes = memory.get(&name).unwrap();
    bytes[UNIT as usize + 70] ^= 1;
    memory.put(&name, bytes);
    let damage = corruption(&memory, RecoveryPolicy::Strict, "R-C4");
    assert_eq!((damage.first_seq.get(), damage.last_seq.get()), (3, 3));
}

#[test]
fn a_state_from_the_middle_of_a_cut_removes_no_segment_from_after_it_s_9() {
    let cutting = |state: &mut State| {
        cut_at(&[5], 5)(state);
        state.cutting = true;
    };
    let first = (1, begun(1, 0).batch(5).bytes);
    let crashed = log(cutting, &[first.clone(), (6, begun(6, 0).batch(3).bytes)]);
    assert_eq!(repair(&crashed).next_seq, Seq::new(6));
    let restored = log(cutting, &[first, (6, begun(6, 1).batch(3).bytes)]);
    assert_eq!(strict_corruption(&restored, "S-9").0, CorruptionKind::OlderState);
}

#[test]
fn a_damaged_batch_with_a_later_cut_count_does_not_put_the_blame_on_state() {
    let mut damaged = begun(6, 1).batch(3).bytes;
    damaged[70] ^= 1;
    let memory = log(known_to(5), &[(1, begun(1, 0).batch(5).bytes), (6, damaged)]);
    assert_eq!(repair(&memory).next_seq, Seq::new(6));
}

#[test]
fn a_state_that_replaces_a_lost_one_is_not_taken_for_an_older_one() {
    let segments = [(1, begun(1, 0).batch(5).bytes), (6, begun(6, 3).batch(3).bytes)];
    let lost = log(no_state, &segments);
    lost.remove("state").unwrap();
    tolerate(&lost);
    let of_an_earlier_release = log(known_to(8), &segments);
    for memory in [lost, of_an_earlier_release] {
        assert_eq!(repair(&memory).state.unwrap().current().cuts.count(), 3);
        is_settled(&memory, 9);
    }
}

#[test]
fn batches_that_the_next_segment_replaces_without_a_cut_are_saved() {
    // Both were in flight when their writer was killed, and landed after the next recovery.
    let first = begun(1, 0).batch(2).batch(2).durable(2).batch(2).bytes;
    let memory = log(no_state, &[(1, first.clone()), (3, begun(3, 0).batch(1).bytes)]);
    let saved = &repair(&memory).report.torn_tails[0];
    let saved = memory.get(saved.file_name().unwrap().to_str().unwrap()).unwrap();
    assert_eq!(saved, first[UNIT as usize..]);
}

#[test]
fn durable_batches_that_the_next_segment_replaces_are_another_writers_r_c8() {
    let whole = begun(1, 0).batch(2).batch(2).batch(2).bytes;
    let mut trimmed_meanwhile = whole.clone();
    trimmed_meanwhile[UNIT as usize..2 * UNIT as usize].fill(0);
    for first in [whole, trimmed_meanwhile] {
        let memory = log(no_state, &[(1, first.clone()), (3, begun(3, 0).batch(1).bytes)]);
        let expected = (CorruptionKind::Missing, Witness::LaterBatch, UNIT, 3, 6);
        assert_eq!(strict_corruption(&memory, "R-C8"), expected);
        corruption(&memory, RecoveryPolicy::TolerateTail, "R-C8");
        // The second writer was killed before its first batch.
        strict_corruption(&log(no_state, &[(1, first), (3, vec![0; 512])]), "R-C2");
    }
}

#[test]
fn an_overlap_that_a_cut_or_a_copy_explains_is_no_second_writer() {
    let first = begun(1, 0).batch(2).batch(2).batch(2);
    let with = |next: SegmentBytes| [(1, first.bytes.clone()), (3, next.batch(4).bytes)];
    let recorded_cut = log(cut_at(&[2], 6), &with(begun(3, 1)));
    let forgotten_cut = log(known_to(6), &with(begun(3, 1)));
    let copy = log(no_state, &with(SegmentBytes::new(3, first.salt)));
    for memory in [recorded_cut, forgotten_cut, copy] {
        assert_eq!(repair(&memory).next_seq, Seq::new(7));
        is_settled(&memory, 7);
    }
}
