//! The history of tail truncations (*cuts*), stored in [`State`](super::State). Recovery uses it to
//! ignore the records and segments that a cut removed.

use super::u64_at;

/// The maximum number of cuts in a `state` file.
pub const CUTS_MAX: usize = 48;

const CUT_BYTES: usize = 16;

pub(super) const CUTS_BYTES: usize = CUTS_MAX * CUT_BYTES;

/// The low bits of a salt hold the cut count at the creation of its segment, modulo this value.
const CUT_COUNT_MODULUS: u64 = 1 << 16;

/// One tail truncation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "Truncation")]
pub struct Cut {
    /// The last record that the cut kept.
    pub seq: u64,
    /// The number of cuts up to this one, itself included.
    pub count: u64,
}

/// The tail truncations (*cuts*) that still affect live segments.
///
/// A cut inside a batch or a block leaves removed records in the file. The cut must therefore be
/// remembered while that segment exists, or the removed records would reappear if the next segment
/// were lost. A new segment can also reuse the name of a removed one; the cut count in its salt
/// distinguishes the two.
///
/// 1. Sequence numbers and counts both ascend, because a cut removes all later cuts. So the last
///    cut is the newest.
/// 2. Of the cuts before the first live record, only the last one is kept.
/// 3. At most [`CUTS_MAX`] are kept, and the lowest is dropped first. The records that it left
///    in the file then reappear if the next segment is lost, unless other evidence proves that
///    loss.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CutHistory {
    cuts: Vec<Cut>,
    /// See [`v1_before`](Self::v1_before). It is part of this history because a cut lowers it.
    v1_before: u64,
    /// The remaining fields are not about cuts; use them through the methods of `State`.
    /// Programs construct `State`, so it cannot gain a field.
    pub(super) epoch: u64,
    pub(super) whole_from: WholeFrom,
    pub(super) is_dense: bool,
}

/// A compacted log that begins at `first_seq` is whole from record `seq` on. This says nothing once
/// the log has another first record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct WholeFrom {
    pub(super) first_seq: u64,
    pub(super) seq: u64,
}

impl CutHistory {
    /// The segments that begin before this record have format 1. It is 0 for a log that never had
    /// that format, and `u64::MAX` for one that has not been upgraded yet.
    pub fn v1_before(&self) -> u64 {
        self.v1_before
    }

    pub(crate) fn set_v1_before(&mut self, seq: u64) {
        self.v1_before = seq;
    }

    /// The number of cuts so far.
    pub fn count(&self) -> u64 {
        self.cuts.last().map_or(0, |cut| cut.count)
    }

    /// The last record that the newest cut kept.
    pub fn newest(&self) -> Option<u64> {
        self.cuts.last().map(|cut| cut.seq)
    }

    /// The remembered cuts, ascending.
    pub fn iter(&self) -> impl Iterator<Item = Cut> + '_ {
        self.cuts.iter().copied()
    }

    /// Records a cut of everything after `seq`.
    pub fn add(&mut self, seq: u64) {
        let count = self.count().saturating_add(1);
        self.cuts.retain(|cut| cut.seq < seq);
        if self.cuts.len() >= CUTS_MAX {
            self.cuts.remove(0);
        }
        self.cuts.push(Cut { seq, count });
        self.v1_before = self.v1_before.min(seq.saturating_add(1));
    }

    /// Forgets cuts that do not matter when the first live record is `first_seq`.
    pub fn forget_before(&mut self, first_seq: u64) {
        let before = self.cuts.partition_point(|cut| cut.seq < first_seq);
        self.cuts.drain(..before.saturating_sub(1));
    }

    /// The last valid record of the segment that begins with `segment`, if that segment was cut. A
    /// segment created after a cut begins after the last record that the cut kept.
    pub fn end_of(&self, segment: u64) -> Option<u64> {
        self.cuts.iter().map(|cut| cut.seq).find(|&seq| seq >= segment)
    }

    /// The lowest cut point among the cuts after the first `count`, given that the records before
    /// `freed` have been freed since. Returns 0 if the lowest cut may have been dropped.
    pub fn lowest_since(&self, count: u64, freed: u64) -> Option<u64> {
        let since = self.cuts.iter().find(|cut| cut.count > count)?;
        let is_first = since.count == count + 1;
        // Older cuts are forgotten first.
        let has_older = since != &self.cuts[0];
        let is_known = self.count() - count <= CUTS_MAX as u64 && since.seq >= freed;
        Some(if is_first || has_older || is_known { since.seq } else { 0 })
    }

    /// Whether `salt` is valid for the segment that begins with `segment`. It is not if the segment
    /// was created before a cut that removed it. A stand-alone batch has no salt and is always
    /// valid.
    pub fn allow(&self, segment: u64, salt: u64) -> bool {
        let Some(cut) = self.cuts.iter().rfind(|cut| cut.seq < segment) else { return true };
        let span = self.count() - cut.count;
        // After 2^16 further cuts the low bits have wrapped, and any value may be right.
        salt == 0
            || span >= CUT_COUNT_MODULUS
            || salt.wrapping_sub(cut.count) % CUT_COUNT_MODULUS <= span
    }

    /// The cut count in the salt of a live segment, if a cut before the segment tells it.
    pub(crate) fn count_in_salt(&self, segment: u64) -> Option<u16> {
        if segment < self.v1_before {
            return None;
        }
        // A later cut before the segment would have removed it, so it was created after this one.
        self.cuts.iter().rfind(|cut| cut.seq < segment).map(|cut| cut.count as u16)
    }

    /// Whether a segment whose salt has this cut count was created after a cut that the history
    /// lacks, or after the end of the newest cut although that `is_pending`.
    pub(crate) fn lacks(&self, segment: u64, count: u16, is_pending: bool) -> bool {
        let finished = self.count() - u64::from(is_pending);
        let before = self.cuts.iter().rfind(|cut| cut.seq < segment && cut.count <= finished);
        let span = finished - before.map_or(0, |cut| cut.count);
        // The count wraps around. If the segment cannot be that far behind, it is either ahead or
        // a removed one of the same name, and the shorter distance decides.
        let behind = u64::from((finished as u16).wrapping_sub(count));
        behind > span && behind > CUT_COUNT_MODULUS / 2
    }

    /// Records cuts after the log's last record, `seq`, until a new salt would have this count.
    pub(crate) fn catch_up(&mut self, seq: u64, count: u16) {
        for _ in 0..count.wrapping_sub(self.count() as u16) {
            self.add(seq);
        }
    }

    pub(crate) fn forget_all(&mut self) {
        self.cuts.clear();
    }

    /// The salt of a new segment, after `count` cuts.
    pub(crate) fn new_salt(count: u64, random: [u8; 8]) -> u64 {
        // Salt 0 marks a stand-alone batch, so the random bits must not all be zero.
        CutHistory::mark(count, u64::from_le_bytes(random).max(CUT_COUNT_MODULUS))
    }

    /// Replaces the cut count in `salt`.
    pub(crate) fn mark(count: u64, salt: u64) -> u64 {
        (salt & !(CUT_COUNT_MODULUS - 1)) | (count % CUT_COUNT_MODULUS)
    }

    /// Encodes the cuts into zeroed bytes. Returns their number.
    pub(super) fn encode(&self, bytes: &mut [u8]) -> u8 {
        for (cut, at) in self.cuts.iter().zip(bytes.chunks_exact_mut(CUT_BYTES)) {
            at[..8].copy_from_slice(&cut.seq.to_le_bytes());
            at[8..].copy_from_slice(&cut.count.to_le_bytes());
        }
        self.cuts.len() as u8
    }

    /// Decodes `len` cuts; `None` if they are out of range or order.
    pub(super) fn decode(bytes: &[u8], len: u8) -> Option<CutHistory> {
        let read = |at: &[u8]| Cut { seq: u64_at(at, 0), count: u64_at(at, 8) };
        let len = usize::from(len);
        let cuts: Vec<_> = bytes.chunks_exact(CUT_BYTES).take(len).map(read).collect();
        let ascend = |pair: &[Cut]| pair[0].seq < pair[1].seq && pair[0].count < pair[1].count;
        let holds = cuts.len() == len && cuts.windows(2).all(ascend);
        let is_valid = holds && cuts.first().is_none_or(|cut| cut.count > 0);
        is_valid.then_some(CutHistory { cuts, ..CutHistory::default() })
    }
}

const _: () = assert!(CUTS_MAX <= u8::MAX as usize);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn of_more_cuts_than_fit_the_lowest_is_forgotten_and_the_count_goes_on() {
        let mut cuts = CutHistory::default();
        (1..=CUTS_MAX as u64 + 2).for_each(|n| cuts.add(10 * n));
        assert_eq!(cuts.iter().count(), CUTS_MAX);
        assert_eq!((cuts.count(), cuts.end_of(1)), (CUTS_MAX as u64 + 2, Some(30)));
        let lowest = |cuts: &CutHistory, count| cuts.lowest_since(count, 1).unwrap();
        assert_eq!([0, 1, 2, 3].map(|count| lowest(&cuts, count)), [0, 0, 30, 40]);
        cuts.add(300);
        assert_eq!([0, 3].map(|count| lowest(&cuts, count)), [0, 40]);
        let mut cuts = CutHistory::default();
        cuts.add(50);
        (0..=CUTS_MAX).for_each(|_| cuts.add(1000));
        assert_eq!(lowest(&cuts, 1), 1000);
    }

    #[test]
    fn of_the_cuts_before_the_first_live_record_only_the_last_is_kept() {
        let mut cuts = CutHistory::default();
        [5, 8, 20].into_iter().for_each(|seq| cuts.add(seq));
        cuts.forget_before(11);
        assert_eq!(
            cuts.iter().collect::<Vec<_>>(),
            [Cut { seq: 8, count: 2 }, Cut { seq: 20, count: 3 }]
        );
        assert_eq!([0, 1, 2].map(|count| cuts.lowest_since(count, 11)), [0, 8, 20].map(Some));
        assert!(!cuts.allow(11, CutHistory::mark(1, 7 << 16)));
    }

    #[test]
    fn a_segment_that_many_cuts_have_followed_is_not_taken_for_a_newer_one() {
        let mut cuts = CutHistory::default();
        for count in [1, 32_768, 40_000, u16::MAX, 3] {
            cuts.catch_up(9, count);
            assert!(!cuts.lacks(1, 0, false) && !cuts.lacks(1, 0, true), "{count}");
            assert!(cuts.lacks(10, count.wrapping_add(1), false), "{count}");
        }
    }

    proptest! {
        /// Compared with a model of segments that are made, removed and cut.
        #[test]
        fn a_segment_ends_where_it_was_cut_and_is_distinguished_from_the_one_before(
            steps in prop::collection::vec((any::<u16>(), 1..9_u64), 1..90),
            counted in prop::sample::select(vec![0, 65_530, 1 << 40]),
        ) {
            let mut cuts = CutHistory::default();
            if counted > 0 {
                cuts.cuts = vec![Cut { seq: 0, count: counted }];
            }
            // First record, last record, salt, where it was cut.
            let mut live: Vec<(u64, u64, u64, Option<u64>)> = Vec::new();
            let mut gone: Vec<(u64, u64)> = Vec::new();
            for (n, (at, records)) in steps.into_iter().enumerate() {
                let first = live.last().map_or(1, |last| last.1 + 1);
                let salt = CutHistory::mark(cuts.count(), (n as u64 + 1) << 16);
                live.push((first, first + records - 1, salt, None));
                let last = first + records - 1;
                let seq = last - u64::from(at) % last.min(12);
                if at % 3 == 0 && seq < last {
                    cuts.add(seq);
                    for segment in live.extract_if(.., |it| it.0 > seq) {
                        gone.push((segment.0, segment.2));
                    }
                    if let Some(cut) = live.last_mut() {
                        (cut.1, cut.3) = (seq, Some(seq));
                    }
                }
                let lost = cuts.iter().count() == CUTS_MAX;
                for &(first, last, salt, end) in &live {
                    prop_assert!(cuts.allow(first, salt));
                    prop_assert!(!cuts.lacks(first, salt as u16, false));
                    prop_assert!(cuts.lacks(first, (cuts.count() + 1) as u16, false));
                    prop_assert!(lost || end.is_none() || cuts.end_of(first) == end);
                    prop_assert!(cuts.end_of(first).is_none_or(|end| end >= last));
                }
                for &(first, salt) in gone.iter().filter(|_| !lost) {
                    let again = live.iter().any(|it| it.0 == first);
                    prop_assert!(!again || !cuts.allow(first, salt));
                }
            }
        }
    }
}
