//! The bytes that a sink stores to say which record it processed last.
//!
//! ```text
//! little-endian
//!  at bytes
//!   0    4  magic RWBM
//!   4    1  version
//!   5    1  n, at most 24
//!   6    8  position: sequence number
//!  14    8  position: time of the record's batch; 0 if the record is unknown
//!  22    4  position: CRC of the record; 0 if the record is unknown
//!  26    8  the log's cut count when the position was last known to be valid
//!  34   16  the log's id if that has the mark of a salvage; otherwise zeros
//!  50  16n  trail, oldest first: an epoch's id, and the last record that it inherits
//!        8  digest: first 8 bytes of BLAKE3 over all that precedes them
//! ```

use super::cursor::{Cursor, KnownCuts, Trail};
use super::history::EpochLink;
use super::history::lineage::is_marked;
use super::{array_at, u32_at, u64_at};

const MAGIC: [u8; 4] = *b"RWBM";
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 50;
const LINK_BYTES: usize = 16;
const DIGEST_BYTES: usize = 8;

/// The part of a cursor that is compared with a log, and the salvage that numbered its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredBookmark {
    /// Only its position, its cut count and its trail are set.
    pub(crate) cursor: Cursor,
    pub(crate) marked_id: Option<[u8; 16]>,
}

impl StoredBookmark {
    pub(crate) fn of(cursor: &Cursor, marked_id: Option<[u8; 16]>) -> StoredBookmark {
        let Cursor { seq, time_nanos, crc, cuts, trail, .. } = *cursor;
        let cursor = Cursor { seq, time_nanos, crc, cuts, trail, ..Cursor::default() };
        StoredBookmark { cursor, marked_id }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let Cursor { seq, time_nanos, crc, cuts, trail, .. } = self.cursor;
        let mut bytes = MAGIC.to_vec();
        bytes.extend([VERSION, trail.links().len() as u8]);
        bytes.extend(seq.to_le_bytes());
        bytes.extend(time_nanos.to_le_bytes());
        bytes.extend(crc.to_le_bytes());
        bytes.extend(cuts.encode().to_le_bytes());
        bytes.extend(self.marked_id.unwrap_or_default());
        for link in trail.links() {
            bytes.extend(link.id.to_le_bytes());
            bytes.extend(link.after.to_le_bytes());
        }
        bytes.extend(digest(&bytes));
        bytes
    }

    /// Whether `bytes` begin like a bookmark of this version.
    pub(crate) fn has_header(bytes: &[u8]) -> bool {
        bytes.starts_with(&MAGIC) && bytes.get(MAGIC.len()) == Some(&VERSION)
    }

    /// The error is the cause and the next step.
    pub(crate) fn decode(bytes: &[u8]) -> Result<StoredBookmark, String> {
        let unchanged = "store the result of `Bookmark::to_bytes` whole, and as binary data";
        let Some(&[version, count, ..]) = bytes.strip_prefix(&MAGIC) else {
            return Err(format!("its {} bytes do not begin like one; {unchanged}", bytes.len()));
        };
        if version > VERSION {
            return Err(format!(
                "it has format version {version}, and this ringwal reads {VERSION}; upgrade ringwal"
            ));
        }
        let signed_bytes = HEADER_BYTES + usize::from(count) * LINK_BYTES;
        let (found, expected) = (bytes.len(), signed_bytes + DIGEST_BYTES);
        if found != expected {
            return Err(format!("it has {found} bytes, and should have {expected}; {unchanged}"));
        }
        let (signed, stored_digest) = bytes.split_at(signed_bytes);
        let link =
            |bytes: &[u8; LINK_BYTES]| EpochLink { id: u64_at(bytes, 0), after: u64_at(bytes, 8) };
        let links = Vec::from_iter(signed[HEADER_BYTES..].as_chunks().0.iter().map(link));
        let trail = Trail::of(&links);
        if version != VERSION || stored_digest != digest(signed) || trail.links() != links {
            return Err(format!("it is damaged; {unchanged}"));
        }
        let cursor = Cursor {
            seq: u64_at(signed, 6),
            time_nanos: u64_at(signed, 14),
            crc: u32_at(signed, 22),
            cuts: KnownCuts::decode(u64_at(signed, 26)),
            trail,
            ..Cursor::default()
        };
        Ok(StoredBookmark { cursor, marked_id: Some(array_at(signed, 34)).filter(is_marked) })
    }
}

fn digest(bytes: &[u8]) -> [u8; DIGEST_BYTES] {
    array_at(blake3::hash(bytes).as_bytes(), 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_bookmarks_have_these_fields() {
        let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/format/golden_bookmarks");
        for (name, epochs, marked_id) in
            [("v1", 2, None), ("v1-salvaged", 24, Some(*b"01234567salvaged"))]
        {
            let links = Vec::from_iter((1..=epochs).map(|n| EpochLink { id: n << 56, after: n }));
            let cursor = Cursor {
                seq: 42,
                time_nanos: 1_700_000_000_000_000_000,
                crc: 0x0102_0304,
                cuts: KnownCuts::First(3),
                trail: Trail::of(&links),
                ..Cursor::default()
            };
            let golden = std::fs::read(format!("{dir}/{name}.bookmark")).unwrap();
            assert_eq!(StoredBookmark::decode(&golden), Ok(StoredBookmark::of(&cursor, marked_id)));
        }
    }
}
