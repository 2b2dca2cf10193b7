//! The newest records of all streams, in memory: those that are on their way to the disk, and as
//! many before them as the limit allows.
//!
//! ```text
//! places   [ 5 ][ 6 ][ 7 ][ - ][ 9 ]      by sequence number; 8 was no record of a stream
//!             \   |    /          \
//! blocks    [ 6, 5, 7  ]          a large record lies apart
//! ```
//!
//! 1. The oldest records go first, whatever their stream, and a truncation changes nothing here.
//! 2. A record that is not written yet stays: nobody could read it elsewhere.
//! 3. Small records lie in blocks, so one costs a copy and no allocation. A block goes with its
//!    last record.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::buf::prefetch_after;
use crate::mutation::mutated;

/// The bytes of a block of small records.
const BLOCK_BYTES: usize = 64 << 10;

/// A record of so many bytes lies apart: its readers share it, as appends would wait for a copy.
const LARGE: usize = 4 << 10;

const PLACE_BYTES: usize = size_of::<Place>();

/// A record to keep. Made from its bytes before the cache is locked.
pub(crate) enum Data<'d> {
    Small(&'d [u8]),
    Large(Arc<[u8]>),
}

impl<'d> From<&'d [u8]> for Data<'d> {
    fn from(bytes: &'d [u8]) -> Data<'d> {
        match bytes.len() < LARGE {
            true => Data::Small(bytes),
            false => Data::Large(bytes.into()),
        }
    }
}

/// Where the bytes of a record are.
#[derive(Debug)]
enum Place {
    /// Still to come, or no record of a stream.
    Nowhere,
    Block {
        /// Counted from the first block of all.
        number: u64,
        begin: u32,
        len: u32,
    },
    Apart(Arc<[u8]>),
}

#[derive(Debug)]
struct Block {
    bytes: Vec<u8>,
    /// Those that have a place.
    records: u32,
}

#[derive(Debug)]
pub(crate) struct Recent {
    /// The sequence number of the first place.
    first: u64,
    /// A place for each record of the log from there on.
    places: VecDeque<Place>,
    blocks: VecDeque<Block>,
    first_block: u64,
    /// The bytes of all that lie apart.
    apart_bytes: usize,
    bytes_max: usize,
}

impl Recent {
    /// An empty cache, for records from `first` on.
    pub(crate) fn new(first: u64, bytes_max: usize) -> Recent {
        Recent {
            first,
            places: VecDeque::new(),
            blocks: VecDeque::new(),
            first_block: 0,
            apart_bytes: 0,
            bytes_max,
        }
    }

    fn place(&self, seq: u64) -> Option<&Place> {
        let at = usize::try_from(seq.checked_sub(self.first)?).ok()?;
        self.places.get(at)
    }

    pub(crate) fn has(&self, seq: u64) -> bool {
        self.place(seq).is_some_and(|place| !matches!(place, Place::Nowhere))
    }

    pub(crate) fn get(&self, seq: u64) -> Option<Arc<[u8]>> {
        match self.place(seq)? {
            Place::Nowhere => None,
            Place::Apart(data) => Some(Arc::clone(data)),
            &Place::Block { number, begin, len } => {
                let block = &self.blocks[(number - self.first_block) as usize];
                Some(block.bytes[begin as usize..][..len as usize].into())
            }
        }
    }

    /// Keeps what was just appended; `None` if that is no record of a stream. `written` is the last
    /// one that the operating system has.
    pub(crate) fn push(&mut self, seq: u64, data: Option<Data<'_>>, written: u64) {
        // It may be written already, and gone from here.
        let Some(at) = seq.checked_sub(self.first) else { return };
        let at = at as usize;
        let place = match data {
            None => Place::Nowhere,
            Some(Data::Small(data)) => self.store(data),
            Some(Data::Large(data)) => {
                self.apart_bytes += data.len();
                Place::Apart(data)
            }
        };
        while self.places.len() < at {
            self.places.push_back(Place::Nowhere);
        }
        match self.places.get_mut(at) {
            Some(overtaken) => *overtaken = place,
            None => self.places.push_back(place),
        }
        prefetch_after(std::slice::from_ref(&self.places[at]));
        while self.held_bytes() > self.bytes_max
            && (self.first <= written || mutated("streams_forget_what_is_on_its_way"))
        {
            let Some(oldest) = self.places.pop_front() else { break };
            self.first += 1;
            match oldest {
                Place::Nowhere => {}
                Place::Apart(data) => self.apart_bytes -= data.len(),
                Place::Block { number, .. } => self.forget_one_of(number),
            }
        }
    }

    /// Copies a small record into the last block.
    fn store(&mut self, data: &[u8]) -> Place {
        let has_room = |block: &Block| block.bytes.len() + data.len() <= BLOCK_BYTES;
        if !self.blocks.back().is_some_and(has_room) {
            self.blocks.push_back(Block { bytes: Vec::with_capacity(BLOCK_BYTES), records: 0 });
        }
        let last = self.blocks.len() - 1;
        let block = &mut self.blocks[last];
        let (begin, len) = (block.bytes.len() as u32, data.len() as u32);
        block.bytes.extend_from_slice(data);
        prefetch_after(&block.bytes);
        block.records += 1;
        Place::Block { number: self.first_block + last as u64, begin, len }
    }

    fn forget_one_of(&mut self, block: u64) {
        self.blocks[(block - self.first_block) as usize].records -= 1;
        while self.blocks.pop_front_if(|block| block.records == 0).is_some() {
            self.first_block += 1;
        }
    }

    fn held_bytes(&self) -> usize {
        self.blocks.len() * BLOCK_BYTES + self.apart_bytes + self.places.len() * PLACE_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data_of(seq: u64) -> Vec<u8> {
        let len = if seq.is_multiple_of(10) { 2 * LARGE } else { seq as usize * 77 % 1000 };
        vec![seq as u8; len]
    }

    fn push(recent: &mut Recent, seq: u64, written: u64) {
        recent.push(seq, Some(data_of(seq)[..].into()), written);
    }

    #[test]
    fn the_oldest_records_go_first_but_none_that_is_not_written() {
        let mut recent = Recent::new(5, 0);
        // What was written before it came here is gone, and what follows it is not.
        for seq in [6, 5, 7, 9, 10] {
            push(&mut recent, seq, 5);
        }
        assert_eq!(
            [5, 6, 7, 8, 9, 10, 11].map(|seq| recent.has(seq)),
            [false, true, true, false, true, true, false]
        );
        push(&mut recent, 5, 5);
        assert!(!recent.has(5));
        recent.push(11, None, 9);
        assert_eq!([7, 9, 10, 11].map(|seq| recent.has(seq)), [false, false, true, false]);
        recent.push(12, None, 12);
        assert_eq!(recent.held_bytes(), 0);
    }

    #[test]
    fn records_that_come_in_any_order_are_there_until_they_are_old() {
        const ROOM: usize = 1 << 20;
        let mut recent = Recent::new(0, ROOM);
        for group in 0..1000_u64 {
            let mut order = [0, 1, 2, 3, 4, 5, 6, 7].map(|nth| group * 8 + nth);
            order.rotate_left(group as usize % 8);
            order[..(group % 7) as usize].reverse();
            let written = (group * 8).saturating_sub(1);
            for seq in order {
                push(&mut recent, seq, written);
            }
            let end = group * 8 + 8;
            for seq in recent.first..end {
                assert_eq!(recent.get(seq).as_deref(), Some(&data_of(seq)[..]), "{seq} of {end}");
            }
            assert!(recent.first <= group * 8 && !recent.has(end));
            assert!(recent.held_bytes() <= ROOM && (recent.first == 0 || end - recent.first > 500));
        }
        assert!(recent.first > 0);
    }
}
