//! The bytes of a pack, format version 1. No I/O.
//!
//! Pack K stands for the K-th 1,024 entries. It has the unchanged bytes of the small ones.
//!
//! ```text
//! index, little-endian
//!  bytes
//!     4  magic RWPK
//!     4  version
//!     8  number of the first entry
//!     4  n, the number of entries
//!  12 n  for each entry: 4 bytes for its size, or 0 if the pack lacks it, and 8 for the time at
//!        which the store received it, in nanoseconds since the Unix epoch, or 0
//!    32  BLAKE3 of the index so far
//!
//! then the entries, in order; each has its own checksums
//! ```

use std::ops::{Range, RangeInclusive};

/// The number of entries for which a pack stands.
pub(crate) const ENTRIES: u64 = 1024;
/// A larger entry stays an object of its own, so a pack has at most 32 MiB of entries.
pub(crate) const ENTRY_BYTES_MAX: u64 = 32 << 10;
/// An index has at most this size.
pub(crate) const INDEX_BYTES_MAX: u64 = index_bytes(ENTRIES);

const MAGIC: [u8; 4] = *b"RWPK";
const VERSION: u32 = 1;
const HEAD_BYTES: usize = 20;
const SLOT_BYTES: usize = 12;

/// What an index says about one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Slot {
    /// Where the entry is in the pack; empty if it is not there.
    pub(crate) range: Range<u64>,
    pub(crate) stored_nanos: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    Damaged,
    Version(u32),
}

const fn index_bytes(entries: u64) -> u64 {
    (HEAD_BYTES + blake3::OUT_LEN) as u64 + SLOT_BYTES as u64 * entries
}

fn head(first: u64, entries: u64) -> Vec<u8> {
    [&MAGIC[..], &VERSION.to_le_bytes(), &first.to_le_bytes(), &(entries as u32).to_le_bytes()]
        .concat()
}

/// Encodes the index of the entries from `first` on, given their sizes and times.
pub(crate) fn encode_index(first: u64, slots: &[(u32, u64)]) -> Vec<u8> {
    let mut bytes = head(first, slots.len() as u64);
    for (size, stored_nanos) in slots {
        bytes.extend(size.to_le_bytes());
        bytes.extend(stored_nanos.to_le_bytes());
    }
    let digest = blake3::hash(&bytes);
    bytes.extend(digest.as_bytes());
    bytes
}

/// Decodes the index from the start of the pack for `entries`.
pub(crate) fn decode_index(
    entries: RangeInclusive<u64>,
    bytes: &[u8],
) -> Result<Vec<Slot>, Defect> {
    let first = *entries.start();
    let count = entries.count() as u64;
    // The digest covers the expected head, so a damaged version is not taken for a newer one.
    let is_signed = |(slots, digest): &(&[u8], &[u8; 32])| {
        blake3::Hasher::new().update(&head(first, count)).update(slots).finalize() == **digest
    };
    let mut at = index_bytes(count);
    let rest = bytes.get(HEAD_BYTES..at as usize).and_then(<[u8]>::split_last_chunk);
    let Some((slots, _)) = rest.filter(is_signed) else {
        let version = bytes.strip_prefix(&MAGIC).and_then(<[u8]>::first_chunk);
        let newer = version.map(|it| u32::from_le_bytes(*it)).filter(|&it| it > VERSION);
        return Err(newer.map_or(Defect::Damaged, Defect::Version));
    };
    let slot = |&[a, b, c, d, time @ ..]: &[u8; SLOT_BYTES]| {
        let size = u64::from(u32::from_le_bytes([a, b, c, d]));
        at += size;
        let slot = Slot { range: at - size..at, stored_nanos: u64::from_le_bytes(time) };
        if size <= ENTRY_BYTES_MAX { Ok(slot) } else { Err(Defect::Damaged) }
    };
    slots.as_chunks().0.iter().map(slot).collect()
}
