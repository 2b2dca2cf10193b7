//! The cursor file of a named consumer. It has two slots, and the newest valid one is current.
//!
//! ```text
//! | slot 0, 488 | zeros, 3608 | slot 1, 488 |
//!
//! slot, little-endian
//!  at bytes
//!   0    4  magic RWCU
//!   4    1  version of the cursor format
//!   5    1  1 if the extension, from byte 80 on, follows
//!   6    2  zeros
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
//!  80    1  version of the extension: 1
//!  81    1  role: 0 unknown, 1 consumer, 2 copy, 3 unconfirmed copy, 4 copy of another leader
//!  82    1  n, at most 24
//!  83    5  zeros
//!  88    8  the first record that the copy or the consumer was given; 0 if it is unknown
//!  96  16n  trail, oldest first: an epoch's id, and the last record that it inherits; zeros
//! 480    8  digest: first 8 bytes of BLAKE3 over bytes 0..480
//! ```
//!
//! The first release with cursors reads and writes only the first 80 bytes. It ignores byte 5 and
//! clears it, and the extension's fields then count as zeros.

use super::history::EpochLink;
use super::{u32_at, u64_at};

const MAGIC: [u8; 4] = *b"RWCU";
const DIGEST_AT: usize = 72;
const SLOT_BYTES: usize = 80;
const EXTENSION_VERSION: u8 = 1;
const TRAIL_AT: usize = 96;
const LINKS_MAX: usize = 24;
const EXTENSION_DIGEST_AT: usize = TRAIL_AT + 16 * LINKS_MAX;

/// The version of the cursor format, which is independent of the log's.
pub(crate) const CURSOR_VERSION: u8 = 1;
/// The distance between the starts of the two slots.
pub(crate) const CURSOR_SLOT_DISTANCE: usize = 4096;
/// The size of a slot with its extension. It fits a sector.
pub(crate) const CURSOR_SLOT_BYTES: usize = EXTENSION_DIGEST_AT + 8;
/// The size of the file.
pub(crate) const CURSOR_BYTES: usize = CURSOR_SLOT_DISTANCE + CURSOR_SLOT_BYTES;

/// The newest epochs of a history that contained a cursor's record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trail {
    links: [EpochLink; LINKS_MAX],
    len: usize,
}

impl Trail {
    pub(crate) fn of(links: &[EpochLink]) -> Trail {
        let mut trail = Trail { len: links.len().min(LINKS_MAX), ..Trail::default() };
        trail.links[..trail.len].copy_from_slice(&links[links.len() - trail.len..]);
        trail
    }

    pub(crate) fn links(&self) -> &[EpochLink] {
        &self.links[..self.len]
    }
}

/// What a cursor's position stands for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CursorRole {
    /// The cursor is from an earlier release.
    #[default]
    Unknown,
    /// The records that an application has processed.
    Consumer,
    /// The records that a copy durably has.
    Copy,
    /// The records to keep for a copy that is incomplete, or that has been seen to lack them.
    Unconfirmed,
    /// Like `Unconfirmed`, for a copy that knows of a promotion which superseded this log.
    Superseded,
}

const ROLES: [CursorRole; 5] = [
    CursorRole::Unknown,
    CursorRole::Consumer,
    CursorRole::Copy,
    CursorRole::Unconfirmed,
    CursorRole::Superseded,
];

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
    pub(crate) role: CursorRole,
    /// The first record that a copy was given. It is stored for every role but `Consumer`.
    pub(crate) start_seq: u64,
    /// The record at which a consumer was created or last reset. It is stored for that role only.
    pub(crate) placed_seq: u64,
    pub(crate) trail: Trail,
}

/// Why a cursor file has no current slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CursorError {
    Damaged,
    OtherVersion(u8),
}

impl Cursor {
    /// Whether the position is known to be that of a follower or an archive.
    pub(crate) fn is_of_copy(&self) -> bool {
        !matches!(self.role, CursorRole::Consumer | CursorRole::Unknown)
    }

    /// Whether the position is known to be where the consumer was created or last reset.
    pub(crate) fn is_unused(&self) -> bool {
        self.seq == 0 || self.placed_seq.checked_sub(1) == Some(self.seq)
    }

    pub(crate) fn encode(&self) -> [u8; CURSOR_SLOT_BYTES] {
        let mut slot = [0; CURSOR_SLOT_BYTES];
        slot[..4].copy_from_slice(&MAGIC);
        slot[4..6].copy_from_slice(&[CURSOR_VERSION, 1]);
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
        sign(&mut slot, DIGEST_AT);
        let extension = [EXTENSION_VERSION, self.role as u8, self.trail.len as u8];
        slot[SLOT_BYTES..][..3].copy_from_slice(&extension);
        let links = self.trail.links().iter().flat_map(|link| [link.id, link.after]);
        let first =
            if self.role == CursorRole::Consumer { self.placed_seq } else { self.start_seq };
        let words = [first].into_iter().chain(links);
        for (word, bytes) in words.zip(slot[TRAIL_AT - 8..].chunks_exact_mut(8)) {
            bytes.copy_from_slice(&word.to_le_bytes());
        }
        sign(&mut slot, EXTENSION_DIGEST_AT);
        slot
    }

    /// A whole file with this cursor in both slots.
    pub(crate) fn encode_file(&self) -> Vec<u8> {
        let mut file = self.encode().to_vec();
        file.resize(CURSOR_SLOT_DISTANCE, 0);
        file.extend(self.encode());
        file
    }

    /// Decodes one slot.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Cursor, CursorError> {
        let mut slot = *bytes.first_chunk::<SLOT_BYTES>().ok_or(CursorError::Damaged)?;
        // If the digest matches with our version in place, then only the version is damaged.
        let version = std::mem::replace(&mut slot[4], CURSOR_VERSION);
        let is_ours = is_signed(&slot, DIGEST_AT);
        if slot[..4] == MAGIC && version > CURSOR_VERSION && !is_ours {
            return Err(CursorError::OtherVersion(version));
        }
        if slot[..4] != MAGIC || version != CURSOR_VERSION || !is_ours {
            return Err(CursorError::Damaged);
        }
        let extension = match slot[5] {
            0 => Cursor::default(),
            _ => Cursor::decode_extension(bytes).ok_or(CursorError::Damaged)?,
        };
        Ok(Cursor {
            generation: u64_at(&slot, 8),
            seq: u64_at(&slot, 16),
            time_nanos: u64_at(&slot, 24),
            crc: u32_at(&slot, 32),
            cuts: u64_at(&slot, 40),
            committed_nanos: u64_at(&slot, 48),
            lag_bytes_max: u64_at(&slot, 56),
            idle_nanos_max: u64_at(&slot, 64),
            ..extension
        })
    }

    fn decode_extension(bytes: &[u8]) -> Option<Cursor> {
        let slot = bytes.first_chunk::<CURSOR_SLOT_BYTES>()?;
        let [EXTENSION_VERSION, role, len] = slot[SLOT_BYTES..][..3] else { return None };
        let links = slot[TRAIL_AT..EXTENSION_DIGEST_AT].get(..16 * usize::from(len))?;
        let link = |bytes: &[u8]| EpochLink { id: u64_at(bytes, 0), after: u64_at(bytes, 8) };
        let trail = Trail::of(&links.chunks_exact(16).map(link).collect::<Vec<_>>());
        let role = *ROLES.get(usize::from(role))?;
        let first = u64_at(slot, TRAIL_AT - 8);
        let (start_seq, placed_seq) =
            if role == CursorRole::Consumer { (0, first) } else { (first, 0) };
        let cursor = Cursor { role, start_seq, placed_seq, trail, ..Cursor::default() };
        is_signed(slot, EXTENSION_DIGEST_AT).then_some(cursor)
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

/// Stores at `at` the digest of the bytes before it.
pub(super) fn sign(slot: &mut [u8], at: usize) {
    let digest = blake3::hash(&slot[..at]);
    slot[at..][..8].copy_from_slice(&digest.as_bytes()[..8]);
}

pub(super) fn is_signed(slot: &[u8], at: usize) -> bool {
    slot[at..].starts_with(&blake3::hash(&slot[..at]).as_bytes()[..8])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_to_any_byte_of_one_slot_leaves_the_other_slot_current() {
        let plain = Cursor { generation: 3, seq: 9, crc: 7, cuts: 1, ..Cursor::default() };
        let trail = Trail::of(&[EpochLink { id: 5, after: 2 }; 30]);
        let cursor = Cursor { role: CursorRole::Copy, start_seq: 4, trail, ..plain };
        let file = cursor.encode_file();
        assert_eq!(file.len(), CURSOR_BYTES);
        for at in 0..CURSOR_SLOT_BYTES {
            let mut damaged = file.clone();
            damaged[at] ^= 0x42;
            assert_eq!(Cursor::newest(&damaged), Ok((cursor, 1)), "byte {at}");
            damaged[CURSOR_SLOT_DISTANCE + at] ^= 0x42;
            assert_eq!(Cursor::newest(&damaged), Err(CursorError::Damaged), "byte {at}");
            assert_eq!(Cursor::newest(&file[..at]), Err(CursorError::Damaged), "{at} bytes");
        }
    }
}
