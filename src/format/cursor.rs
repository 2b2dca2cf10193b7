//! The cursor file of a named consumer. It has two slots, and the newest valid one is current.
//!
//! ```text
//! | slot 0, 488 | zeros, 3608 | slot 1, 488 |
//!
//! slot, little-endian
//!  at bytes
//!   0    4  magic RWCU
//!   4    1  version of the cursor format
//!   5    1  revision: 0 ends at byte 80; 1 has the extension; 2 also has the fields marked *
//!   6    2  * the number of resets
//!   8    8  generation
//!  16    8  position: sequence number
//!  24    8  position: time of the record's batch; 0 if the record is unknown
//!  32    4  position: CRC of the record; 0 if the record is unknown
//!  36    4  the end of the first copy: high half
//!  40    8  the log's cut count when the position was last known to be valid
//!  48    8  time of the commit, nanoseconds since the Unix epoch
//!  56    8  lag limit in bytes; all ones for none
//!  64    8  idle limit in nanoseconds; all ones for none
//!  72    8  digest: first 8 bytes of BLAKE3 over bytes 0..72
//!  80    1  version of the extension: 1
//!  81    1  role: 0 unknown, 1 consumer, 2 copy, 3 unconfirmed copy, 4 copy of another leader
//!  82    1  n, at most 24
//!  83    1  flags: 1 an archiver's, 2 a follower's, 4 carried over, 8 refused; * 16 the lag
//!           limit was chosen, 32 the idle limit was, 64 the replica has consumers, 128 the archive
//!           is known
//!  84    4  the end of the first copy: low half
//!  88    8  the first record that the copy or the consumer was given; 0 if it is unknown
//!  96  16n  trail, oldest first: an epoch's id, and the last record that it inherits; zeros
//! 464    8  * with flag 128, the archive's id, in place of the 24th epoch
//! 480    8  digest: first 8 bytes of BLAKE3 over bytes 0..480
//! ```
//!
//! Role 3 with neither flag 1 nor flag 2 is a cursor of unknown owner that was reset, and may be an
//! application's. Its number of resets may still be 0. With flag 4 and no reset, it is that of a
//! copy of unknown kind.
//!
//! These values stand for states, and only this file knows them:
//!
//! | field | value | state |
//! |---|---|---|
//! | the end of the first copy | 0 | [`Exempt::None`] |
//! | the end of the first copy | all ones | [`Exempt::UntilConnected`] |
//! | the cut count | all ones | [`KnownCuts::All`] |
//! | the trail's last epoch | the id 0; the time is then all ones | [`Branch::Parted`] |
//!
//! A slot has the lowest revision that holds its fields. The fields of a higher revision count as
//! zeros, whatever their bytes are. The flags and the end of the first copy may be zeros in any
//! slot.

mod owner;
mod trail;

pub(crate) use owner::{Confirmation, CopyState, Owner};
use trail::LINKS_MAX;
pub(crate) use trail::{Branch, Trail};

use super::cuts::CutHistory;
use super::history::EpochLink;
use super::{u32_at, u64_at};
use crate::error::CONSUMER_NAME_BYTES_MAX;
use crate::seq::Seq;

const MAGIC: [u8; 4] = *b"RWCU";
const DIGEST_AT: usize = 72;
const SLOT_BYTES: usize = 80;
const EXTENSION_VERSION: u8 = 1;
const ROLE_UNKNOWN: u8 = 0;
const ROLE_CONSUMER: u8 = 1;
const ROLE_COPY: u8 = 2;
const ROLE_UNCONFIRMED: u8 = 3;
const ROLE_SUPERSEDED: u8 = 4;
const FLAGS_AT: usize = 83;
const FLAG_ARCHIVER: u8 = 1;
const FLAG_FOLLOWER: u8 = 2;
const FLAG_CARRIED_OVER: u8 = 4;
const FLAG_REFUSED: u8 = 8;
const FLAG_LAG_CHOSEN: u8 = 16;
const FLAG_IDLE_CHOSEN: u8 = 32;
const FLAG_HAS_CONSUMERS: u8 = 64;
const FLAG_ARCHIVE: u8 = 128;
const FLAGS_OF_REVISION_1: u8 = 15;
const REVISION_AT: usize = 5;
const RESETS_AT: usize = 6;
const FIRST_COPY_HIGH_AT: usize = 36;
const FIRST_COPY_LOW_AT: usize = 84;
const TRAIL_AT: usize = 96;
/// No epoch has this id.
const PARTING_ID: u64 = 0;
const EXTENSION_DIGEST_AT: usize = TRAIL_AT + 16 * LINKS_MAX;
const ARCHIVE_AT: usize = EXTENSION_DIGEST_AT - 16;
const DEFAULT_LAG_BYTES: u64 = 1 << 30;
const DEFAULT_IDLE_NANOS: u64 = 7 * 24 * 3600 * 1_000_000_000;

/// The version of the cursor format, which is independent of the log's.
pub(crate) const CURSOR_VERSION: u8 = 1;
/// The distance between the starts of the two slots.
pub(crate) const CURSOR_SLOT_DISTANCE: usize = 4096;
/// The size of a slot with its extension. It fits a sector.
pub(crate) const CURSOR_SLOT_BYTES: usize = EXTENSION_DIGEST_AT + 8;
/// The size of the file.
pub(crate) const CURSOR_BYTES: usize = CURSOR_SLOT_DISTANCE + CURSOR_SLOT_BYTES;

/// The records that count against no limit of a cursor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Exempt {
    #[default]
    None,
    /// Those that the log had when the follower first connected, or when the log was copied with
    /// this cursor. That ends when the cursor reaches the last of them.
    UpTo(Seq),
    /// All of them, in a copy of the log that waits for its archiver or follower.
    UntilConnected,
}

impl Exempt {
    /// The records of a log that ends at `last_seq`, and may be empty.
    pub(crate) fn up_to(last_seq: Seq) -> Exempt {
        if last_seq == Seq::NONE { Exempt::None } else { Exempt::UpTo(last_seq) }
    }

    fn encode(self) -> u64 {
        match self {
            Exempt::None => 0,
            Exempt::UpTo(seq) => seq.get(),
            Exempt::UntilConnected => u64::MAX,
        }
    }

    fn decode(word: u64) -> Exempt {
        if word == u64::MAX { Exempt::UntilConnected } else { Exempt::up_to(Seq::new(word)) }
    }
}

/// The cuts of its log that a position is known to have survived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum KnownCuts {
    /// The log had this number of cuts when it last contained the position.
    First(u64),
    /// The position came without a count. If its record was freed, it counts as the log's.
    All,
}

impl Default for KnownCuts {
    fn default() -> KnownCuts {
        KnownCuts::First(0)
    }
}

impl KnownCuts {
    /// Those of a position that the log contains now.
    pub(crate) fn of(cuts: &CutHistory) -> KnownCuts {
        KnownCuts::First(cuts.count())
    }

    pub(super) fn encode(self) -> u64 {
        match self {
            KnownCuts::First(count) => count,
            KnownCuts::All => u64::MAX,
        }
    }

    pub(super) fn decode(word: u64) -> KnownCuts {
        if word == u64::MAX { KnownCuts::All } else { KnownCuts::First(word) }
    }
}

/// The contents of one slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) generation: u64,
    pub(crate) seq: u64,
    pub(crate) time_nanos: u64,
    pub(crate) crc: u32,
    pub(crate) cuts: KnownCuts,
    pub(crate) committed_nanos: u64,
    pub(crate) lag_bytes_max: u64,
    pub(crate) idle_nanos_max: u64,
    pub(crate) owner: Owner,
    /// Whether the cursor came with a copy of the log, and has not been moved since.
    pub(crate) is_carried_over: bool,
    pub(crate) exempt: Exempt,
    /// How often the cursor was reset after its first use. The count stops at its maximum.
    pub(crate) resets: u16,
    /// Whether a user has set each limit, so that it is no default, whatever its value.
    pub(crate) is_lag_chosen: bool,
    pub(crate) is_idle_chosen: bool,
    pub(crate) trail: Trail,
}

/// Why a cursor file has no current slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CursorError {
    Damaged,
    OtherVersion(u8),
}

impl Cursor {
    /// This cursor with a change to the state of its copy. An application's stays as it is.
    pub(crate) fn with_copy(mut self, change: impl FnOnce(&mut CopyState)) -> Cursor {
        self.owner.copy_mut().map(change);
        self
    }

    /// This cursor without a follower's default limits, for another owner. Nobody asked for them,
    /// and they lose records.
    pub(crate) fn without_default_limits(self) -> Cursor {
        let has_them = self.lag_bytes_max == DEFAULT_LAG_BYTES
            && self.idle_nanos_max == DEFAULT_IDLE_NANOS
            && !self.is_lag_chosen
            && !self.is_idle_chosen;
        if !has_them {
            return self;
        }
        Cursor { lag_bytes_max: u64::MAX, idle_nanos_max: u64::MAX, ..self }
    }

    pub(crate) fn encode(&self) -> [u8; CURSOR_SLOT_BYTES] {
        let mut slot = [0; CURSOR_SLOT_BYTES];
        slot[..4].copy_from_slice(&MAGIC);
        let flags = self.flags();
        let has_revision_2 = flags & !FLAGS_OF_REVISION_1 != 0 || self.resets > 0;
        slot[4..6].copy_from_slice(&[CURSOR_VERSION, if has_revision_2 { 2 } else { 1 }]);
        slot[RESETS_AT..][..2].copy_from_slice(&self.resets.to_le_bytes());
        let parting = match self.trail.branch() {
            Branch::Traced => None,
            Branch::Parted { after } => Some(EpochLink { id: PARTING_ID, after: after.get() }),
            Branch::New => {
                unreachable!("a new log gives its cursors a trail before it stores them")
            }
        };
        let words = [
            self.generation,
            self.seq,
            // Earlier releases let an equal record outrank the parting.
            if parting.is_some() { u64::MAX } else { self.time_nanos },
            u64::from(self.crc),
            self.cuts.encode(),
            self.committed_nanos,
            self.lag_bytes_max,
            self.idle_nanos_max,
        ];
        for (word, bytes) in words.iter().zip(slot[8..].as_chunks_mut().0) {
            *bytes = word.to_le_bytes();
        }
        let first_copy_end = self.exempt.encode().to_le_bytes();
        slot[FIRST_COPY_LOW_AT..][..4].copy_from_slice(&first_copy_end[..4]);
        slot[FIRST_COPY_HIGH_AT..][..4].copy_from_slice(&first_copy_end[4..]);
        sign(&mut slot, DIGEST_AT);
        let links = [self.trail.links(), parting.as_slice()].concat();
        let mut links = &links[..];
        if let Owner::Archiver { archive: Some(archive), .. } = self.owner {
            // An archive stores the log's whole history, so its cursor can spare the oldest epoch.
            links = &links[links.len().saturating_sub(LINKS_MAX - 1)..];
            slot[ARCHIVE_AT..][..8].copy_from_slice(&archive.to_le_bytes());
        }
        let extension = [EXTENSION_VERSION, self.role(), links.len() as u8, flags];
        slot[SLOT_BYTES..][..4].copy_from_slice(&extension);
        let links = links.iter().flat_map(|link| [link.id, link.after]);
        let first = match self.owner.copy() {
            Some(copy) => copy.start_seq,
            None => self.owner.placed_after().map_or(0, |seq| seq.next().get()),
        };
        let words = [first].into_iter().chain(links);
        for (word, bytes) in words.zip(slot[TRAIL_AT - 8..].as_chunks_mut().0) {
            *bytes = word.to_le_bytes();
        }
        sign(&mut slot, EXTENSION_DIGEST_AT);
        slot
    }

    fn role(&self) -> u8 {
        match self.owner.copy().map(|copy| copy.confirmation) {
            None => ROLE_CONSUMER,
            Some(Confirmation::Confirmed) if self.owner.is_copy() => ROLE_COPY,
            Some(Confirmation::Confirmed) => ROLE_UNKNOWN,
            Some(Confirmation::Unconfirmed) => ROLE_UNCONFIRMED,
            Some(Confirmation::Superseded) => ROLE_SUPERSEDED,
        }
    }

    fn flags(&self) -> u8 {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let of_owner = match self.owner {
            Owner::Follower { has_consumers: has, .. } => {
                FLAG_FOLLOWER | flag(has, FLAG_HAS_CONSUMERS)
            }
            Owner::Archiver { archive, .. } => {
                FLAG_ARCHIVER | flag(archive.is_some(), FLAG_ARCHIVE)
            }
            Owner::Application { .. } | Owner::Unknown { .. } => 0,
        };
        of_owner
            | flag(self.is_carried_over, FLAG_CARRIED_OVER)
            | flag(self.owner.copy().is_some_and(|copy| copy.is_refused), FLAG_REFUSED)
            | flag(self.is_lag_chosen, FLAG_LAG_CHOSEN)
            | flag(self.is_idle_chosen, FLAG_IDLE_CHOSEN)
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
        let extension = match slot[REVISION_AT] {
            0 => Cursor::default(),
            _ => Cursor::decode_extension(bytes).ok_or(CursorError::Damaged)?,
        };
        let cursor = Cursor {
            generation: u64_at(&slot, 8),
            seq: u64_at(&slot, 16),
            time_nanos: match extension.trail.branch() {
                Branch::Parted { .. } => 0,
                Branch::Traced | Branch::New => u64_at(&slot, 24),
            },
            crc: u32_at(&slot, 32),
            cuts: KnownCuts::decode(u64_at(&slot, 40)),
            committed_nanos: u64_at(&slot, 48),
            lag_bytes_max: u64_at(&slot, 56),
            idle_nanos_max: u64_at(&slot, 64),
            ..extension
        };
        // For these owners, a follower's default limits count as none unless they were chosen.
        let had_defaults =
            matches!(cursor.owner, Owner::Application { .. } | Owner::Archiver { .. });
        Ok(if had_defaults { cursor.without_default_limits() } else { cursor })
    }

    fn decode_extension(bytes: &[u8]) -> Option<Cursor> {
        let slot = bytes.first_chunk::<CURSOR_SLOT_BYTES>()?;
        let [EXTENSION_VERSION, role, len] = slot[SLOT_BYTES..][..3] else { return None };
        let links = slot[TRAIL_AT..EXTENSION_DIGEST_AT].get(..16 * usize::from(len))?;
        let link = |bytes: &[u8; 16]| EpochLink { id: u64_at(bytes, 0), after: u64_at(bytes, 8) };
        let mut links = Vec::from_iter(links.as_chunks().0.iter().map(link));
        let branch = match links.pop_if(|last| last.id == PARTING_ID) {
            Some(parting) => Branch::Parted { after: Seq::new(parting.after) },
            None => Branch::Traced,
        };
        let has_revision_2 = slot[REVISION_AT] >= 2;
        let flags = slot[FLAGS_AT] & if has_revision_2 { u8::MAX } else { FLAGS_OF_REVISION_1 };
        let has = |flag: u8| flags & flag != 0;
        let resets = u16::from_le_bytes([slot[RESETS_AT], slot[RESETS_AT + 1]]);
        let confirmation = match role {
            ROLE_UNKNOWN | ROLE_CONSUMER | ROLE_COPY => Confirmation::Confirmed,
            ROLE_UNCONFIRMED => Confirmation::Unconfirmed,
            ROLE_SUPERSEDED => Confirmation::Superseded,
            _ => return None,
        };
        let first = u64_at(slot, TRAIL_AT - 8);
        let copy = CopyState { confirmation, start_seq: first, is_refused: has(FLAG_REFUSED) };
        let archive = has(FLAG_ARCHIVE).then(|| u64_at(slot, ARCHIVE_AT));
        let has_consumers = has(FLAG_HAS_CONSUMERS);
        let resets = if has_revision_2 { resets } else { 0 };
        let is_reset = role == ROLE_UNCONFIRMED
            && !has(FLAG_ARCHIVER | FLAG_FOLLOWER)
            && (resets > 0 || !has(FLAG_CARRIED_OVER));
        let first_copy_end = u64::from(u32_at(slot, FIRST_COPY_HIGH_AT)) << 32
            | u64::from(u32_at(slot, FIRST_COPY_LOW_AT));
        let cursor = Cursor {
            owner: match role {
                ROLE_CONSUMER => {
                    Owner::Application { placed_after: first.checked_sub(1).map(Seq::new) }
                }
                ROLE_UNKNOWN => Owner::Unknown { copy, is_copy: false },
                _ if has(FLAG_ARCHIVER) => Owner::Archiver { copy, archive },
                _ if has(FLAG_FOLLOWER) => Owner::Follower { copy, has_consumers },
                _ => Owner::Unknown { copy, is_copy: !is_reset },
            },
            is_carried_over: has(FLAG_CARRIED_OVER),
            resets: resets.max(u16::from(is_reset)),
            is_lag_chosen: has(FLAG_LAG_CHOSEN),
            is_idle_chosen: has(FLAG_IDLE_CHOSEN),
            exempt: Exempt::decode(first_copy_end),
            trail: Trail::on(branch, &links),
            ..Cursor::default()
        };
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

/// Whether a consumer may have this name. Some file systems ignore case, so capitals are excluded.
pub(crate) fn is_consumer_name(name: &str) -> bool {
    name.len() <= CONSUMER_NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.'))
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
mod tests;
