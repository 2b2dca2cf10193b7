//! The cursor file of a named consumer. It has two slots, and the newest valid one is current.
//!
//! ```text
//! | slot 0, 80 | zeros, 4016 | slot 1, 80 |
//!
//! slot, little-endian
//!  at bytes
//!   0    4  magic RWCU
//!   4    1  version of the cursor format
//!   5    3  zeros
//!   8    8  generation
//!  16    8  position: sequence number
//!  24    8  position: time of the record's batch; 0 if the record is unknown
//!  32    4  position: CRC of the record; 0 if the record is unknown
//!  36    4  zeros
//!  40    8  the log's cut count when the position was last known to be valid
//!  48    8  time of the commit, nanoseconds since the Unix epoch
//!  56    8  lag limit in bytes; all ones for none
//!  64    8  idle limit in nanoseconds; all ones for none
//!  72    8  digest: first 8 bytes of BLAKE3 over bytes 0..72
//! ```

use super::{u32_at, u64_at};

const MAGIC: [u8; 4] = *b"RWCU";
const DIGEST_AT: usize = 72;
const SLOT_BYTES: usize = 80;

/// The version of the cursor format, which is independent of the log's.
pub(crate) const CURSOR_VERSION: u8 = 1;
/// The distance between the starts of the two slots.
pub(crate) const CURSOR_SLOT_DISTANCE: usize = 4096;
/// The size of the file.
pub(crate) const CURSOR_BYTES: usize = CURSOR_SLOT_DISTANCE + SLOT_BYTES;

/// The contents of one slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) generation: u64,
    pub(crate) seq: u64,
    pub(crate) time_nanos: u64,
    pub(crate) crc: u32,
    pub(crate) cuts: u64,
    pub(crate) committed_nanos: u64,
    pub(crate) lag_bytes_max: u64,
    pub(crate) idle_nanos_max: u64,
}

/// Why a cursor file has no current slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CursorError {
    Damaged,
    OtherVersion(u8),
}

impl Cursor {
    pub(crate) fn encode(&self) -> [u8; SLOT_BYTES] {
        let mut slot = [0; SLOT_BYTES];
        slot[..4].copy_from_slice(&MAGIC);
        slot[4] = CURSOR_VERSION;
        let words = [
            self.generation,
            self.seq,
            self.time_nanos,
            u64::from(self.crc),
            self.cuts,
            self.committed_nanos,
            self.lag_bytes_max,
            self.idle_nanos_max,
        ];
        for (word, bytes) in words.iter().zip(slot[8..].chunks_exact_mut(8)) {
            bytes.copy_from_slice(&word.to_le_bytes());
        }
        let digest = digest(&slot);
        slot[DIGEST_AT..].copy_from_slice(&digest.to_le_bytes());
        slot
    }

    /// A whole file with this cursor in both slots.
    pub(crate) fn encode_file(&self) -> Vec<u8> {
        let mut file = self.encode().to_vec();
        file.resize(CURSOR_SLOT_DISTANCE, 0);
        file.extend(self.encode());
        file
    }

    fn decode(bytes: &[u8]) -> Result<Cursor, CursorError> {
        let mut slot = *bytes.first_chunk::<SLOT_BYTES>().ok_or(CursorError::Damaged)?;
        // If the digest matches with our version in place, then only the version is damaged.
        let version = std::mem::replace(&mut slot[4], CURSOR_VERSION);
        let is_ours = u64_at(&slot, DIGEST_AT) == digest(&slot);
        if slot[..4] == MAGIC && version > CURSOR_VERSION && !is_ours {
            return Err(CursorError::OtherVersion(version));
        }
        if slot[..4] != MAGIC || version != CURSOR_VERSION || !is_ours {
            return Err(CursorError::Damaged);
        }
        Ok(Cursor {
            generation: u64_at(&slot, 8),
            seq: u64_at(&slot, 16),
            time_nanos: u64_at(&slot, 24),
            crc: u32_at(&slot, 32),
            cuts: u64_at(&slot, 40),
            committed_nanos: u64_at(&slot, 48),
            lag_bytes_max: u64_at(&slot, 56),
            idle_nanos_max: u64_at(&slot, 64),
        })
    }

    /// The current cursor of a file, and its slot. A slot of a newer version outranks the other.
    pub(crate) fn newest(file: &[u8]) -> Result<(Cursor, usize), CursorError> {
        let second = file.get(CURSOR_SLOT_DISTANCE..).unwrap_or_default();
        match (Cursor::decode(file), Cursor::decode(second)) {
            (Err(newer @ CursorError::OtherVersion(_)), _)
            | (_, Err(newer @ CursorError::OtherVersion(_))) => Err(newer),
            (Ok(first), Ok(second)) if second.generation > first.generation => Ok((second, 1)),
            (Ok(first), _) => Ok((first, 0)),
            (Err(_), second) => second.map(|second| (second, 1)),
        }
    }
}

fn digest(slot: &[u8; SLOT_BYTES]) -> u64 {
    u64_at(blake3::hash(&slot[..DIGEST_AT]).as_bytes(), 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_to_any_byte_of_one_slot_leaves_the_other_slot_current() {
        let cursor = Cursor { generation: 3, seq: 9, crc: 7, cuts: 1, ..Cursor::default() };
        let file = cursor.encode_file();
        assert_eq!(file.len(), CURSOR_BYTES);
        for at in 0..SLOT_BYTES {
            let mut damaged = file.clone();
            damaged[at] ^= 0x42;
            assert_eq!(Cursor::newest(&damaged), Ok((cursor, 1)), "byte {at}");
            damaged[CURSOR_SLOT_DISTANCE + at] ^= 0x42;
            assert_eq!(Cursor::newest(&damaged), Err(CursorError::Damaged), "byte {at}");
            assert_eq!(Cursor::newest(&file[..at]), Err(CursorError::Damaged), "{at} bytes");
        }
    }
}
