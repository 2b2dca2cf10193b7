//! The history of tail truncations (*cuts*), stored in [`State`](super::State). Recovery uses it to
//! ignore the records and segments that a cut removed.

use std::sync::Arc;

use super::u64_at;

/// The maximum number of cuts in a `state` file. The file `state.cuts` has any older ones.
pub const CUTS_MAX: usize = 48;

pub(super) const CUT_BYTES: usize = 16;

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

impl Cut {
    pub(super) fn encode(&self, bytes: &mut [u8]) {
        bytes[..8].copy_from_slice(&self.seq.to_le_bytes());
        bytes[8..].copy_from_slice(&self.count.to_le_bytes());
    }

    /// Decodes a list of cuts; `None` if they are out of range or order.
    pub(super) fn decode_all(bytes: &[u8]) -> Option<Vec<Cut>> {
        let read = |at: &[u8; CUT_BYTES]| Cut { seq: u64_at(at, 0), count: u64_at(at, 8) };
        let cuts: Vec<_> = bytes.as_chunks().0.iter().map(read).collect();
        let is_valid =
            cuts.is_sorted_by(Cut::precedes) && cuts.first().is_none_or(|cut| cut.count > 0);
        is_valid.then_some(cuts)
    }

    fn precedes(&self, other: &Cut) -> bool {
        self.seq < other.seq && self.count < other.count
    }

    /// The byte by which `state` names the newest cut that it has no space for. It is never 0.
    fn link(&self) -> u8 {
        (self.count % 255) as u8 + 1
    }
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
/// 3. A slot of `state` has only the newest [`CUTS_MAX`] cuts, and so has the result of
///    [`State::decode`](super::State::decode).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CutHistory {
    /// Shared, because every scan of a segment takes a copy, and each segment can have a cut.
    cuts: Arc<Vec<Cut>>,
    /// The [link](Cut::link) of the cut before `cuts` while that one is not loaded, or 0.
    unloaded: u8,
    /// See [`v1_before`](Self::v1_before). It is part of this history because a cut lowers it.
    v1_before: u64,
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
        let kept = self.before(seq).len();
        let cuts = Arc::make_mut(&mut self.cuts);
        cuts.truncate(kept);
        cuts.push(Cut { seq, count });
        self.v1_before = self.v1_before.min(seq.saturating_add(1));
    }

    /// Forgets cuts that do not matter when the first live record is `first_seq`.
    pub fn forget_before(&mut self, first_seq: u64) {
        let unneeded = self.before(first_seq).len().saturating_sub(1);
        Arc::make_mut(&mut self.cuts).drain(..unneeded);
    }

    /// The cuts whose last kept record is before `seq`.
    fn before(&self, seq: u64) -> &[Cut] {
        &self.cuts[..self.cuts.partition_point(|cut| cut.seq < seq)]
    }

    /// The last valid record of the segment that begins with `segment`, if that segment was cut. A
    /// segment created after a cut begins after the last record that the cut kept.
    pub fn end_of(&self, segment: u64) -> Option<u64> {
        self.cuts.get(self.before(segment).len()).map(|cut| cut.seq)
    }

    /// The lowest cut point among the cuts after the first `count`, given that the records before
    /// `freed` have been freed since. Returns 0 if the lowest cut may have been dropped.
    pub fn lowest_since(&self, count: u64, freed: u64) -> Option<u64> {
        let since = self.cuts.get(self.cuts.partition_point(|cut| cut.count <= count))?;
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
        let Some(cut) = self.before(segment).last() else { return true };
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
        self.before(segment).last().map(|cut| cut.count as u16)
    }

    /// Whether a segment whose salt has this cut count was created after a cut that the history
    /// lacks, or after the end of the newest cut although that `is_pending`.
    pub(crate) fn lacks(&self, segment: u64, count: u16, is_pending: bool) -> bool {
        let finished = self.count() - u64::from(is_pending);
        let before = self.before(segment).iter().rfind(|cut| cut.count <= finished);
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
        self.cuts = Arc::default();
    }

    /// The cuts for which a slot of `state` has no space.
    pub(crate) fn older(&self) -> &[Cut] {
        &self.cuts[..self.cuts.len().saturating_sub(CUTS_MAX)]
    }

    /// Whether `state` has named older cuts that are not loaded yet.
    pub(crate) fn lacks_older(&self) -> bool {
        self.unloaded != 0
    }

    /// Completes a decoded history from `known`, a list of the same log's cuts at another time. If
    /// that lacks the cut which `state` names, it may have cuts that a later one has undone, and
    /// those would hide live records. The history then stays without its older cuts.
    pub(crate) fn load_older(&mut self, known: impl Iterator<Item = Cut>) {
        let link = std::mem::take(&mut self.unloaded);
        let Some(lowest) = self.cuts.first().filter(|_| link != 0) else { return };
        let mut cuts: Vec<_> = known.take_while(|cut| cut.precedes(lowest)).collect();
        if cuts.last().is_some_and(|cut| cut.link() == link) {
            cuts.extend(self.iter());
            self.cuts = Arc::new(cuts);
        }
    }

    /// Restores forgotten cuts from the first record and the cut count of each segment of an
    /// undamaged log, ascending. If two neighbours differ in their counts, a cut lies between them.
    pub(crate) fn recall(&mut self, segments: &[(u64, Option<u16>)]) {
        let Some(&lowest) = self.cuts.first() else { return };
        let mut cuts = Vec::new();
        let mut later = lowest;
        let before = segments.partition_point(|(first_seq, _)| *first_seq <= lowest.seq);
        for pair in segments[..before].windows(2).rev() {
            let [(_, Some(previous)), (first_seq, Some(count))] = *pair else { break };
            if count == previous {
                continue;
            }
            let behind = u64::from((later.count as u16).wrapping_sub(count));
            if behind == 0 || behind >= later.count {
                break;
            }
            later = Cut { seq: first_seq - 1, count: later.count - behind };
            cuts.push(later);
        }
        cuts.reverse();
        cuts.extend(self.iter());
        self.cuts = Arc::new(cuts);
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

    /// Encodes the newest cuts into zeroed bytes. Returns their number.
    pub(super) fn encode(&self, bytes: &mut [u8]) -> u8 {
        let newest = &self.cuts[self.older().len()..];
        for (cut, at) in newest.iter().zip(bytes.as_chunks_mut::<CUT_BYTES>().0) {
            cut.encode(at);
        }
        newest.len() as u8
    }

    /// The byte that names the newest cut which [`encode`](Self::encode) leaves out, or 0.
    pub(super) fn link(&self) -> u8 {
        self.older().last().map_or(self.unloaded, Cut::link)
    }

    /// Decodes `len` cuts; `None` if they are out of range or order.
    pub(super) fn decode(bytes: &[u8], len: u8, link: u8) -> Option<CutHistory> {
        let cuts = Cut::decode_all(bytes.get(..usize::from(len) * CUT_BYTES)?)?;
        Some(CutHistory { cuts: Arc::new(cuts), unloaded: link, ..CutHistory::default() })
    }
}

const _: () = assert!(CUTS_MAX <= u8::MAX as usize);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The history that a slot of `state` holds.
    fn in_slot(cuts: &CutHistory) -> CutHistory {
        let mut bytes = [0; CUTS_BYTES];
        let len = cuts.encode(&mut bytes);
        CutHistory::decode(&bytes, len, cuts.link()).unwrap()
    }

    #[test]
    fn a_slot_has_the_highest_cuts_and_the_count_goes_on() {
        let mut cuts = CutHistory::default();
        (1..=CUTS_MAX as u64 + 2).for_each(|n| cuts.add(10 * n));
        assert_eq!(cuts.end_of(1), Some(10));
        let mut cuts = in_slot(&cuts);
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
    fn older_cuts_are_loaded_only_from_a_list_that_has_the_newest_of_them() {
        let mut cuts = CutHistory::default();
        (1..=60).for_each(|n| cuts.add(10 * n));
        let outdated = cuts.clone();
        let loaded = |cuts: &CutHistory, from: &CutHistory| {
            let mut loaded = in_slot(cuts);
            loaded.load_older(from.older().iter().copied());
            loaded
        };
        cuts.add(545);
        assert_eq!(loaded(&cuts, &outdated), cuts);
        // This undoes the cuts from 20 on, which the outdated list still has.
        cuts.add(15);
        (100..100 + CUTS_MAX as u64).for_each(|n| cuts.add(10 * n));
        assert_eq!(loaded(&cuts, &outdated).end_of(16), Some(1000));
        assert!(!loaded(&cuts, &outdated).lacks_older());
        assert_eq!(loaded(&cuts, &cuts), cuts);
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
                cuts.cuts = Arc::new(vec![Cut { seq: 0, count: counted }]);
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
                for &(first, last, salt, end) in &live {
                    prop_assert!(cuts.allow(first, salt));
                    prop_assert!(!cuts.lacks(first, salt as u16, false));
                    prop_assert!(cuts.lacks(first, (cuts.count() + 1) as u16, false));
                    prop_assert!(end.is_none() || cuts.end_of(first) == end);
                    prop_assert!(cuts.end_of(first).is_none_or(|end| end >= last));
                }
                for &(first, salt) in &gone {
                    let again = live.iter().any(|it| it.0 == first);
                    prop_assert!(!again || !cuts.allow(first, salt));
                }
                let counts: Vec<_> = live.iter().map(|it| (it.0, Some(it.2 as u16))).collect();
                let mut recalled = cuts.clone();
                recalled.forget_before(u64::MAX);
                recalled.recall(&counts);
                for &(first, ..) in &live {
                    prop_assert_eq!(recalled.end_of(first), cuts.end_of(first));
                }
            }
        }
    }
}
