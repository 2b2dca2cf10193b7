//! The table of one shard, and how a snapshot lists it while writes continue.
//!
//! A *listing* collects the slots that the table had at one sequence number, a page at a time.
//! Each key that existed then contributes exactly one slot:
//!
//! 1. If the key still has a slot up to that number when its page is listed, that slot.
//! 2. Otherwise the slot that it lost before, which the write set aside.
//!
//! Compaction may replace a slot with a copy that also precedes the number. Either has the value.

use std::hash::{BuildHasherDefault, Hash, Hasher};

use crate::Slot;
use crate::collections::{Cursor, PagedMap};

/// 128 bits of the keyed BLAKE3 hash of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyHash(pub(super) [u32; 4]);

impl Hash for KeyHash {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(u64::from(self.0[0]) | u64::from(self.0[1]) << 32);
    }
}

/// Uses a [`KeyHash`] directly, without hashing it again.
#[derive(Debug, Default)]
pub(super) struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(byte);
        }
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = number;
    }
}

pub(super) type Identity = BuildHasherDefault<IdentityHasher>;

// With its control byte, a bucket has the documented 37 bytes.
const _: () = assert!(size_of::<(KeyHash, Slot)>() == 36);

/// The slot of the last acknowledged put of each key.
#[derive(Debug, Default)]
pub(super) struct ShardTable {
    slots: PagedMap<KeyHash, Slot, Identity>,
    listing: Option<Listing>,
}

#[derive(Debug)]
struct Listing {
    seq: u64,
    cursor: Cursor,
    /// The slots that were replaced or removed before their page was listed.
    displaced: Vec<Slot>,
}

impl ShardTable {
    pub(super) fn get(&self, hash: KeyHash) -> Option<Slot> {
        self.slots.get(&hash).copied()
    }

    /// Sets or removes the slot of a key, and returns the previous one.
    pub(super) fn set(&mut self, hash: KeyHash, new: Option<Slot>) -> Option<Slot> {
        let old = match new {
            Some(slot) => self.slots.insert(hash, slot),
            None => self.slots.remove(&hash),
        };
        if let Some(listing) = &mut self.listing {
            let listed = |slot: Option<Slot>| slot.filter(|slot| slot.seq() <= listing.seq);
            if listed(new).is_none() && !self.slots.has_passed(listing.cursor, &hash) {
                listing.displaced.extend(listed(old));
            }
        }
        old
    }

    pub(super) fn next_page(&self, cursor: &mut Cursor, visit: impl FnMut(&Slot)) {
        self.slots.next_page(cursor).for_each(visit);
    }

    /// Begins a listing. The table must have every write up to `seq`, and no later one.
    pub(super) fn begin_listing(&mut self, seq: u64) {
        self.listing = Some(Listing { seq, cursor: Cursor::default(), displaced: Vec::new() });
    }

    /// Continues the listing by one page. Returns whether it has ended.
    pub(super) fn list_page(&mut self, into: &mut Vec<Slot>) -> bool {
        let listing = self.listing.as_mut().expect("a listing is continued only until it ends");
        let page = self.slots.next_page(&mut listing.cursor);
        into.extend(page.filter(|slot| slot.seq() <= listing.seq));
        into.append(&mut listing.displaced);
        self.listing.take_if(|listing| listing.cursor.is_done()).is_some()
    }

    pub(super) fn bytes(&self) -> usize {
        self.slots.bytes()
    }
}

#[cfg(test)]
impl ShardTable {
    pub(super) fn is_listing(&self) -> bool {
        self.listing.is_some()
    }
}
