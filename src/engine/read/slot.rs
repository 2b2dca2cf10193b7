//! A record's location in 20 bytes, for indexes that store one per record.

use std::ops::RangeInclusive;
use std::path::Path;

use crate::engine::Log;
use crate::engine::record::RecordRef;
use crate::error::{Corruption, CorruptionKind, Error, Result, Witness};
use crate::format::RECORD_HEAD_SIZE;
use crate::seq::Seq;

/// A compact [`RecordRef`], for logs whose segments are under 4 GiB and that never call
/// `truncate_after`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slot {
    seq: [u32; 2],
    /// The record's index in its segment.
    nth: u32,
    offset: u32,
    bytes: u32,
}

const _: () = assert!(size_of::<Slot>() == 20);

impl Slot {
    /// The minimum and maximum `segment_bytes` of a log that uses slots.
    pub(crate) const SEGMENT_BYTES: RangeInclusive<u64> = 4 << 10..=2 << 30;

    /// `None` if the segment has 4 GiB or more.
    pub(crate) fn of(place: RecordRef) -> Option<Slot> {
        let seq = place.seq().get();
        Some(Slot {
            seq: [seq as u32, (seq >> 32) as u32],
            nth: u32::try_from(seq.checked_sub(place.segment().get())?).ok()?,
            offset: u32::try_from(place.offset()).ok()?,
            bytes: place.bytes(),
        })
    }

    pub(crate) fn seq(&self) -> u64 {
        u64::from(self.seq[0]) | u64::from(self.seq[1]) << 32
    }

    /// The first sequence number of its segment.
    pub(crate) fn segment(&self) -> Seq {
        Seq::new(self.seq() - u64::from(self.nth))
    }

    pub(crate) fn place(&self) -> RecordRef {
        RecordRef::new(Seq::new(self.seq()), self.segment(), u64::from(self.offset), self.bytes)
    }

    /// The size of the record in its batch, including the record header.
    pub(crate) fn record_bytes(&self) -> u64 {
        RECORD_HEAD_SIZE as u64 + u64::from(self.bytes)
    }

    /// The error for a record at this location that has a valid checksum but does not match the
    /// index.
    pub(crate) fn not_the_record(&self, dir: &Path) -> Error {
        let place = self.place();
        let range = (place.seq(), place.seq());
        let kind = CorruptionKind::Damaged;
        Error::Corrupt(Corruption::new(dir, place.offset(), range, kind, Witness::Itself))
    }
}

impl Log {
    /// The slot for a location that this log returned.
    #[inline]
    pub(crate) fn slot_of(&self, place: RecordRef) -> Result<Slot> {
        Slot::of(place).ok_or_else(|| {
            let reason = "one of its segments has 4 GiB or more".to_owned();
            Error::NotALog { path: self.dir().to_path_buf(), reason }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_gives_back_the_whole_place() {
        for (seq, segment, offset) in
            [(1, 1, 64), (u64::MAX, u64::MAX - 5, 1 << 31), (1 << 40, 9, 0)]
        {
            let place = RecordRef::new(Seq::new(seq), Seq::new(segment), offset, 77);
            match Slot::of(place) {
                Some(slot) => assert_eq!(slot.place(), place),
                None => assert!(seq - segment > u64::from(u32::MAX)),
            }
        }
        assert_eq!(Slot::of(RecordRef::new(Seq::FIRST, Seq::FIRST, 1 << 32, 1)), None);
    }
}
