//! The typed states of a cursor give the same answers as the stored words that stand for them.

use proptest::prelude::*;

use super::*;
use crate::format::last_common::{LogFacts, RecordAtCursor, kept_seq};
use crate::format::{Comparison, Epoch, EpochReason, History, Standing};

/// The fields of a slot in which a value can stand for a state.
#[derive(Clone, Debug)]
struct Words {
    revision: u8,
    role: u8,
    flags: u8,
    resets: u16,
    seq: u64,
    cuts: u64,
    first: u64,
    first_copy_end: u64,
    links: Vec<EpochLink>,
}

/// Few values, so that they often coincide.
fn words() -> impl Strategy<Value = Words> {
    let word = || prop_oneof![4 => 0..4u64, 1 => Just(u64::MAX)];
    let link = (1..6u64, 0..4u64).prop_map(|(id, after)| EpochLink { id, after });
    let trail = (prop::collection::vec(link, 0..4), prop::option::of(0..4u64));
    let marks = (0..3u8, 0..5u8, any::<u8>(), 0..2u16);
    (marks, 0..5u64, word(), 0..5u64, word(), trail).prop_map(
        |((revision, role, flags, resets), seq, cuts, first, first_copy_end, trail)| {
            let (mut links, parting) = trail;
            links.extend(parting.map(|after| EpochLink { id: 0, after }));
            // A cursor is always beyond its parting.
            let seq = seq.max(parting.map_or(0, |after| after + 1));
            Words { revision, role, flags, resets, seq, cuts, first, first_copy_end, links }
        },
    )
}

impl Words {
    /// Without what the revision does not store.
    fn as_stored(&self) -> Words {
        match self.revision {
            0 => Words {
                role: 0,
                flags: 0,
                resets: 0,
                first: 0,
                first_copy_end: 0,
                links: Vec::new(),
                ..*self
            },
            1 => Words { flags: self.flags & 15, resets: 0, ..self.clone() },
            _ => self.clone(),
        }
    }

    fn slot(&self) -> [u8; CURSOR_SLOT_BYTES] {
        let mut slot = [0; CURSOR_SLOT_BYTES];
        let mut put = |at: usize, bytes: &[u8]| slot[at..][..bytes.len()].copy_from_slice(bytes);
        let time_nanos = if self.parting().is_some() { u64::MAX } else { 7 };
        put(0, b"RWCU\x01");
        put(5, &[self.revision]);
        put(6, &self.resets.to_le_bytes());
        put(16, &self.seq.to_le_bytes());
        put(24, &time_nanos.to_le_bytes());
        put(36, &self.first_copy_end.to_le_bytes()[4..]);
        put(40, &self.cuts.to_le_bytes());
        put(80, &[1, self.role, self.links.len() as u8, self.flags]);
        put(84, &self.first_copy_end.to_le_bytes()[..4]);
        put(88, &self.first.to_le_bytes());
        for (index, link) in self.links.iter().enumerate() {
            put(96 + 16 * index, &link.id.to_le_bytes());
            put(104 + 16 * index, &link.after.to_le_bytes());
        }
        sign(&mut slot, 72);
        sign(&mut slot, 480);
        slot
    }

    fn parting(&self) -> Option<Seq> {
        self.links.last().filter(|link| link.id == 0).map(|link| Seq::new(link.after))
    }

    fn is_unused(&self) -> bool {
        let placed_seq = if self.role == ROLE_CONSUMER { self.first } else { 0 };
        self.seq == 0 || placed_seq == self.seq + 1
    }

    fn is_committed(&self) -> bool {
        let is_commit = self.role == ROLE_COPY || self.role == ROLE_CONSUMER && !self.is_unused();
        is_commit && self.flags & FLAG_CARRIED_OVER == 0 && self.parting().is_none()
    }

    /// The parting counts as an epoch that the log lacks, and all ones as a count of cuts.
    fn last_common(&self, log: &LogFacts<'_>, record: RecordAtCursor) -> Option<Seq> {
        let seq = Seq::new(self.seq);
        let cuts = KnownCuts::First(self.cuts);
        match (log.compare(seq, &self.links, Some(cuts), record), self.parting()) {
            (_, Some(Seq::NONE)) => None,
            (Comparison::Cut(common) | Comparison::Diverged(common), _) => Some(common),
            (Comparison::Prefix, None) => Some(seq),
            (_, Some(parting)) if log.history.epochs().is_empty() => {
                Some(kept_seq(parting, cuts, log.cuts, log.first_seq).min(log.last_seq))
            }
            _ => None,
        }
    }
}

/// A history and its cuts. Each step begins an epoch after a record, by a cut or by an open.
fn log_of(steps: &[(u64, bool)]) -> (History, CutHistory) {
    let mut history = History::default();
    let mut cuts = CutHistory::default();
    for (id, &(after, is_cut)) in (1..).zip(steps) {
        let reason = if is_cut { EpochReason::Cut } else { EpochReason::Open };
        let previous_end = Seq::new(after + u64::from(is_cut));
        if is_cut {
            cuts.add(after);
        }
        let after = Seq::new(after);
        let epoch = Epoch { id, reason, after, previous_end, time_nanos: 0, previous_end_nanos: 0 };
        history.begin(epoch, [1; 16]);
    }
    (history, cuts)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1024))]

    #[test]
    fn a_stored_cursor_has_the_standing_of_its_words_and_is_written_back_as_they_were(
        words in words(),
    ) {
        let words = words.as_stored();
        let stored = words.slot();
        let cursor = Cursor::decode(&stored).unwrap();
        let parting = match cursor.standing() {
            Standing::Parted { after } => Some(after),
            _ => None,
        };
        prop_assert_eq!(parting, words.parting());
        prop_assert_eq!(cursor.standing() == Standing::Committed, words.is_committed());
        prop_assert_eq!(cursor.is_unused(), words.is_unused());
        prop_assert_eq!(cursor.exempt == Exempt::None, words.first_copy_end == 0);
        prop_assert_eq!(cursor.exempt == Exempt::UntilConnected, words.first_copy_end == u64::MAX);

        // The revision, the flags and the resets are stored in their simplest form.
        let written = cursor.encode();
        for field in [8..72, 82..83, 84..464] {
            prop_assert_eq!(&written[field.clone()], &stored[field]);
        }
        prop_assert_eq!(Cursor::decode(&written).unwrap().standing(), cursor.standing());
    }

    #[test]
    fn a_stored_cursor_has_the_last_common_record_of_its_words(
        words in words(),
        steps in prop::collection::vec((0..5u64, any::<bool>()), 0..5),
        (first_seq, last_seq) in (1..4u64, 0..6u64),
        record in prop::sample::select(&[
            RecordAtCursor::Same,
            RecordAtCursor::Other,
            RecordAtCursor::Gone,
            RecordAtCursor::Unread,
        ][..]),
    ) {
        let words = words.as_stored();
        // No record has the time of a parted cursor.
        let is_impossible = words.parting().is_some() && record == RecordAtCursor::Same;
        let record = if is_impossible { RecordAtCursor::Other } else { record };
        let (history, cuts) = log_of(&steps);
        let last_seq = Seq::new(last_seq);
        let log = LogFacts { history: &history, cuts: &cuts, first_seq, last_seq };
        let cursor = Cursor::decode(&words.slot()).unwrap();
        prop_assert_eq!(log.last_common(&cursor, record), words.last_common(&log, record));
    }
}
