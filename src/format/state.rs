//! The `state` file, the manifest of a log. Its two slots are written alternately, and the newest
//! valid one is current.
//!
//! ```text
//! | slot 0, 4096 | zeros, 61440 | slot 1, 4096 |
//!
//! slot, little-endian
//!  at bytes
//!   0    4  magic RWST
//!   4    1  version: 5 if the log may have dense segments, else 3 if it had format 1, else 2
//!   5    1  bit 0 clean, bit 1 cutting, bit 3 checkpoint is set, bit 4 adopted
//!   6    2  shard
//!   8    8  generation
//!  16   16  log id: 8 random bytes, the tag; 8 more, or the mark `salvaged`
//!  32    8  first live sequence number
//!  40    8  last sequence number known to be durable
//!  48    8  the segments that begin before this record have format 1; zeros in version 2
//!  56    8  checkpoint: sequence number
//!  64    8  checkpoint: time, nanoseconds since the Unix epoch
//!  72    4  checkpoint: payload bytes
//!  76    1  kind of log: 0 unknown, 1 raw, 2 events, 3 key-value, 4 streams
//!  77    1  number of remembered cuts
//!  78    1  vote: bytes
//!  79    1  0, or 1 + the count modulo 255 of the newest cut that only `state.cuts` has
//!  80    8  label: the user's bytes; zeros mean none
//!  88   16  digest: first 16 bytes of BLAKE3 over the rest of the slot
//! 104    n  checkpoint: payload; zeros up to 3176
//! 3176    8  id of the newest epoch in the `history` file, or 0
//! 3184    8  the first live sequence number to which the next field applies, or 0
//! 3192    8  the durable watermark when that record became the first
//! 3200  16n  cuts, ascending: the last record that the cut kept, the cut count; zeros to 3968
//! 3968    n  vote: the user's bytes; zeros
//! ```
//!
//! The current slot is never overwritten, so a torn write loses nothing. The slots are 64 KiB
//! apart, so that they share no memory page or file system block.
//!
//! In format 1, slot 1 directly follows slot 0. An upgrade rewrites the slots where they are, so it
//! needs no disk space. Slot 1 is moved to its usual offset afterwards, if there is space.

use std::fmt;

use super::cuts::{CUTS_BYTES, CutHistory};
use super::{DIGEST_SIZE, VERSION, VERSION_AT, array_at, dense, u16_at, u32_at, u64_at, v1};
use crate::kind::{Kind, LABEL_BYTES, NO_LABEL};

/// The size of a slot in bytes; the file has two.
pub const SLOT_BYTES: usize = 4096;

/// The distance between the starts of the two slots, in bytes.
pub const SLOT_DISTANCE: usize = 64 << 10;

/// The size of the file in bytes.
pub const STATE_BYTES: usize = SLOT_DISTANCE + SLOT_BYTES;

/// The largest payload of a checkpoint, in bytes.
pub const PAYLOAD_MAX: usize = 3072;

/// The largest vote, in bytes.
pub const VOTE_MAX: usize = 128;

/// The manifest of a log: the contents of one slot of the `state` file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    /// Incremented by every write. The slot with the larger generation is current.
    pub generation: u64,
    /// The log's random id, which never changes.
    pub log_id: [u8; 16],
    /// The shard of the log.
    pub shard: u16,
    /// The first live record; earlier ones were truncated.
    pub first_seq: u64,
    /// The last record that was known to be durable.
    pub last_seq: u64,
    /// Whether the log was closed cleanly at `last_seq`. It may have been opened again since.
    pub clean: bool,
    /// The tail truncations. In a segment that begins at or before a cut, only the records up to
    /// the cut are valid.
    pub cuts: CutHistory,
    /// Whether files after the newest cut may still exist.
    pub cutting: bool,
    /// Whether the log was created from files of stand-alone batches. Other logs reject such
    /// batches, because their digests are unkeyed and can be forged.
    pub adopted: bool,
    /// The newest checkpoint.
    pub checkpoint: Option<Checkpoint>,
    /// The kind of log, if it is known.
    pub kind: Option<Kind>,
    /// The user's label; zeros mean none.
    pub label: [u8; LABEL_BYTES],
    /// Application metadata such as a Raft vote, at most [`VOTE_MAX`] bytes; empty if unset.
    pub vote: Vec<u8>,
    pub(crate) epoch: u64,
    pub(crate) whole_from: WholeFrom,
    pub(crate) is_dense: bool,
}

/// A compacted log that begins at `first_seq` is whole from record `seq` on. This says nothing once
/// the log has another first record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WholeFrom {
    first_seq: u64,
    seq: u64,
}

/// The record up to which the application has applied the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The last record that the checkpoint covers.
    pub seq: u64,
    /// The time of the checkpoint, in nanoseconds since the Unix epoch.
    pub time_nanos: u64,
    /// The user's bytes, at most [`PAYLOAD_MAX`].
    pub payload: Vec<u8>,
}

impl State {
    /// Whether the log, whose newest segment begins with record `newest_segment`, still ends where
    /// it was closed.
    ///
    /// An open removes the mark, but not if the disk is full, and an older slot may still have it.
    /// No writer continues an old segment, so only a later one can have later records.
    pub(crate) fn is_closed_with(&self, newest_segment: u64) -> bool {
        self.clean && newest_segment <= self.last_seq
    }

    /// The state of a new log.
    pub fn new(log_id: [u8; 16], shard: u16, first_seq: u64) -> State {
        State {
            generation: 0,
            log_id,
            shard,
            first_seq,
            last_seq: first_seq.saturating_sub(1),
            clean: false,
            cuts: CutHistory::default(),
            cutting: false,
            adopted: false,
            checkpoint: None,
            kind: None,
            label: NO_LABEL,
            vote: Vec::new(),
            epoch: 0,
            whole_from: WholeFrom::default(),
            is_dense: false,
        }
    }

    /// The log's tag: the first 8 bytes of its id, little-endian. Every batch carries it
    /// ([`Place::log`](crate::format::Place::log)).
    pub fn log_tag(&self) -> u64 {
        u64_at(&self.log_id, 0)
    }

    /// The id of the log's newest epoch, or 0.
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    pub(crate) fn set_epoch(&mut self, id: u64) {
        self.epoch = id;
    }

    /// The last record that may be a copy of one that compaction has freed, if that is known.
    pub(crate) fn whole_from(&self) -> Option<u64> {
        if self.first_seq == 1 || matches!(self.kind, Some(Kind::Raw | Kind::Events)) {
            return Some(0);
        }
        let whole = self.whole_from;
        // A cut or tolerated damage may have ended the log before the watermark.
        (whole.first_seq == self.first_seq).then_some(whole.seq.min(self.last_seq))
    }

    /// In a log that compacts, the last record that may be the only copy of older data; 0 if there
    /// is none. Unlike [`whole_from`](Self::whole_from), it counts copies from another log too.
    pub(crate) fn last_copy(&self) -> u64 {
        match self.whole_from {
            whole if whole.first_seq == self.first_seq => whole.seq.min(self.last_seq),
            _ => self.whole_from().unwrap_or(self.last_seq),
        }
    }

    /// Sets [`whole_from`](Self::whole_from), for as long as `first_seq` keeps its current value.
    pub(crate) fn set_whole_from(&mut self, seq: u64) {
        self.whole_from = WholeFrom { first_seq: self.first_seq, seq };
    }

    /// Whether the log may have [dense] segments.
    pub(crate) fn is_dense(&self) -> bool {
        self.is_dense
    }

    pub(crate) fn set_dense(&mut self, is_dense: bool) {
        self.is_dense = is_dense;
    }

    /// The version of the encoded slot: the oldest one that can hold this state.
    pub(crate) fn version(&self) -> u8 {
        if self.is_dense() {
            return dense::VERSION;
        }
        let fits_v1 =
            self.kind.is_none() && self.label == NO_LABEL && self.vote.is_empty() && !self.adopted;
        match self.cuts.v1_before() {
            0 => VERSION,
            u64::MAX if fits_v1 => v1::VERSION,
            _ => UPGRADED_VERSION,
        }
    }

    /// Encodes a slot. A state that was decoded from format 1 keeps that format.
    ///
    /// # Panics
    ///
    /// If the checkpoint's payload exceeds [`PAYLOAD_MAX`], or the vote [`VOTE_MAX`].
    pub fn encode(&self) -> Box<[u8; SLOT_BYTES]> {
        let mut slot = Box::new([0; SLOT_BYTES]);
        slot[..4].copy_from_slice(&MAGIC);
        slot[VERSION_AT] = self.version();
        let payload_at = payload_at(&slot);
        slot[5] = [
            (FLAG_CLEAN, self.clean),
            (FLAG_CUTTING, self.cutting),
            (FLAG_CHECKPOINT, self.checkpoint.is_some()),
            (FLAG_ADOPTED, self.adopted),
        ]
        .iter()
        .fold(0, |flags, &(flag, is_set)| if is_set { flags | flag } else { flags });
        slot[6..8].copy_from_slice(&self.shard.to_le_bytes());
        slot[8..16].copy_from_slice(&self.generation.to_le_bytes());
        slot[16..32].copy_from_slice(&self.log_id);
        slot[32..40].copy_from_slice(&self.first_seq.to_le_bytes());
        slot[40..48].copy_from_slice(&self.last_seq.to_le_bytes());
        if let Some(checkpoint) = &self.checkpoint {
            let len = checkpoint.payload.len();
            assert!(len <= PAYLOAD_MAX, "a checkpoint payload of at most {PAYLOAD_MAX} bytes");
            slot[56..64].copy_from_slice(&checkpoint.seq.to_le_bytes());
            slot[64..72].copy_from_slice(&checkpoint.time_nanos.to_le_bytes());
            slot[72..76].copy_from_slice(&(len as u32).to_le_bytes());
            slot[payload_at..][..len].copy_from_slice(&checkpoint.payload);
        }
        if !v1::is_v1(&*slot) {
            self.encode_newer_fields(&mut slot);
        } else if let Some(cut) = self.cuts.newest() {
            v1::set_cut(&mut *slot, cut);
        }
        let digest = slot_digest(&slot);
        slot[payload_at - DIGEST_SIZE..payload_at].copy_from_slice(&digest);
        slot
    }

    /// Encodes the fields that format 1 lacks.
    fn encode_newer_fields(&self, slot: &mut [u8; SLOT_BYTES]) {
        slot[V1_BEFORE_AT..][..8].copy_from_slice(&self.cuts.v1_before().to_le_bytes());
        assert!(self.vote.len() <= VOTE_MAX, "a vote of at most {VOTE_MAX} bytes");
        slot[VOTE_LEN_AT] = self.vote.len() as u8;
        slot[VOTE_AT..VOTE_AT + self.vote.len()].copy_from_slice(&self.vote);
        slot[CUTS_LEN_AT] = self.cuts.encode(&mut slot[CUTS_AT..]);
        slot[CUTS_LINK_AT] = self.cuts.link();
        let words = [self.epoch, self.whole_from.first_seq, self.whole_from.seq];
        slot[EPOCH_AT..CUTS_AT].copy_from_slice(words.map(u64::to_le_bytes).as_flattened());
        slot[KIND_AT] = self.kind.map_or(0, Kind::to_byte);
        slot[LABEL_AT..DIGEST_AT].copy_from_slice(&self.label);
    }

    /// Decodes and verifies a slot of any known version.
    ///
    /// # Errors
    ///
    /// The first defect.
    pub fn decode(bytes: &[u8]) -> Result<State, StateError> {
        let Some(slot) = bytes.first_chunk::<SLOT_BYTES>() else { return Err(StateError::Short) };
        if slot[..4] != MAGIC || slot[4] == 0 {
            return Err(StateError::Magic);
        }
        if !VERSIONS.contains(&slot[VERSION_AT]) {
            // If the digest matches with a known version in place, only the version is damaged.
            let is_known = VERSIONS.into_iter().any(|version| {
                let mut known = *slot;
                known[VERSION_AT] = version;
                is_intact(&known)
            });
            let other = StateError::OtherVersion(slot[VERSION_AT]);
            return Err(if is_known { StateError::Digest } else { other });
        }
        if !is_intact(slot) {
            return Err(StateError::Digest);
        }
        let flags = slot[5];
        if flags & !(if v1::is_v1(slot) { v1::FLAGS } else { FLAGS }) != 0 {
            return Err(StateError::Field("flags"));
        }
        let first_seq = u64_at(slot, 32);
        if first_seq == 0 {
            return Err(StateError::Field("first live sequence number"));
        }
        let cutting = flags & FLAG_CUTTING != 0;
        let cuts = decode_cuts(slot).filter(|cuts| !cutting || cuts.newest().is_some());
        let Some(cuts) = cuts else { return Err(StateError::Field("history of cuts")) };
        let mut state = State {
            generation: u64_at(slot, 8),
            last_seq: u64_at(slot, 40),
            clean: flags & FLAG_CLEAN != 0,
            adopted: flags & FLAG_ADOPTED != 0,
            cuts,
            cutting,
            checkpoint: decode_checkpoint(slot, flags)?,
            ..State::new(array_at(slot, 16), u16_at(slot, 6), first_seq)
        };
        if !v1::is_v1(slot) {
            let vote = slot[VOTE_AT..].get(..usize::from(slot[VOTE_LEN_AT]));
            state.vote = vote.ok_or(StateError::Field("length of the vote"))?.to_vec();
            state.kind = Kind::from_byte(slot[KIND_AT]);
            state.label = array_at(slot, LABEL_AT);
            state.epoch = u64_at(slot, EPOCH_AT);
            state.whole_from.first_seq = u64_at(slot, EPOCH_AT + 8);
            state.whole_from.seq = u64_at(slot, EPOCH_AT + 16);
            state.is_dense = slot[VERSION_AT] == dense::VERSION;
            // No release writes this. It would be rewritten in format 1, and lose its cuts.
            if state.version() == v1::VERSION {
                return Err(StateError::Field("end of the segments of format 1"));
            }
        }
        Ok(state)
    }
}

fn decode_cuts(slot: &[u8; SLOT_BYTES]) -> Option<CutHistory> {
    if v1::is_v1(slot) {
        let mut cuts = CutHistory::default();
        v1::cut_of(slot).into_iter().for_each(|seq| cuts.add(seq));
        cuts.set_v1_before(u64::MAX);
        return Some(cuts);
    }
    let mut cuts =
        CutHistory::decode(&slot[CUTS_AT..VOTE_AT], slot[CUTS_LEN_AT], slot[CUTS_LINK_AT])?;
    if slot[VERSION_AT] != VERSION {
        cuts.set_v1_before(u64_at(slot, V1_BEFORE_AT));
    }
    Some(cuts)
}

fn decode_checkpoint(slot: &[u8; SLOT_BYTES], flags: u8) -> Result<Option<Checkpoint>, StateError> {
    if flags & FLAG_CHECKPOINT == 0 {
        return Ok(None);
    }
    let len = u32_at(slot, 72) as usize;
    if len > PAYLOAD_MAX {
        return Err(StateError::Field("checkpoint payload length"));
    }
    Ok(Some(Checkpoint {
        seq: u64_at(slot, 56),
        time_nanos: u64_at(slot, 64),
        payload: slot[payload_at(slot)..][..len].to_vec(),
    }))
}

/// The offset of the checkpoint's payload, which directly follows the digest.
fn payload_at(slot: &[u8; SLOT_BYTES]) -> usize {
    DIGEST_SIZE + if v1::is_v1(slot) { v1::SLOT_DIGEST_AT } else { DIGEST_AT }
}

fn slot_digest(slot: &[u8; SLOT_BYTES]) -> [u8; DIGEST_SIZE] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&slot[..payload_at(slot) - DIGEST_SIZE]);
    hasher.update(&slot[payload_at(slot)..]);
    array_at(hasher.finalize().as_bytes(), 0)
}

fn is_intact(slot: &[u8; SLOT_BYTES]) -> bool {
    slot[..payload_at(slot)].ends_with(&slot_digest(slot))
}

/// The offset of slot 1 in a `state` file: [`SLOT_DISTANCE`], or [`SLOT_BYTES`] in the layout of
/// format 1. Either slot identifies that layout, because the other one may be torn.
pub(crate) fn slot_distance(file: &[u8]) -> usize {
    let is_old = |at: usize| {
        let start = file.get(at..).and_then(|slot| slot.split_first_chunk());
        matches!(start, Some((&MAGIC, [v1::VERSION | UPGRADED_VERSION, ..])))
    };
    let is_short = file.len() <= 2 * SLOT_BYTES;
    if is_old(SLOT_BYTES) || is_short && is_old(0) { SLOT_BYTES } else { SLOT_DISTANCE }
}

/// The bytes of slot 0 or 1 of a `state` file; fewer if the file is short.
pub fn slot_of(file: &[u8], index: usize) -> &[u8] {
    let rest = file.get(index.saturating_mul(slot_distance(file))..).unwrap_or(&[]);
    rest.get(..SLOT_BYTES).unwrap_or(rest)
}

/// The bytes of a `state` file with these slots.
pub fn state_file(first: &State, second: Option<&State>) -> Vec<u8> {
    let distance = if first.version() == v1::VERSION { SLOT_BYTES } else { SLOT_DISTANCE };
    let mut file = vec![0; distance + SLOT_BYTES];
    file[..SLOT_BYTES].copy_from_slice(first.encode().as_slice());
    if let Some(second) = second {
        file[distance..].copy_from_slice(second.encode().as_slice());
    }
    file
}

/// The current state in a `state` file, and the index of its slot.
///
/// # Errors
///
/// [`StateError::OtherVersion`] if either slot has one. Otherwise, if neither slot is valid, the
/// defect of the first.
pub fn newest(file: &[u8]) -> Result<(State, usize), StateError> {
    let decoded = [0, 1].map(|index| State::decode(slot_of(file, index)));
    for slot in &decoded {
        if let Err(other @ StateError::OtherVersion(_)) = slot {
            return Err(*other);
        }
    }
    match decoded {
        [Ok(first), Ok(second)] if second.generation > first.generation => Ok((second, 1)),
        [Ok(first), _] => Ok((first, 0)),
        [Err(_), Ok(second)] => Ok((second, 1)),
        [Err(error), Err(_)] => Err(error),
    }
}

/// Why bytes are not a valid slot of a `state` file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StateError {
    /// The bytes end before the slot does.
    Short,
    /// The bytes do not begin with the magic number of a slot.
    Magic,
    /// The slot has another format version.
    OtherVersion(
        /// The version found.
        u8,
    ),
    /// The digest does not match.
    Digest,
    /// A field is out of range although the digest matches.
    Field(
        /// The name of the field.
        &'static str,
    ),
}

impl fmt::Display for StateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StateError::Short => write!(f, "the state slot ends early"),
            StateError::Magic => {
                write!(f, "the bytes do not begin with the magic number of a state slot")
            }
            StateError::OtherVersion(version) => {
                write!(f, "the state slot has format version {version}, not one of {VERSIONS:?}")
            }
            StateError::Digest => write!(f, "the digest of the state slot does not match"),
            StateError::Field(name) => write!(f, "the {name} in the state slot is out of range"),
        }
    }
}

impl std::error::Error for StateError {}

const MAGIC: [u8; 4] = *b"RWST";
/// The version of the slots of a log that was upgraded from format 1.
const UPGRADED_VERSION: u8 = 3;
const VERSIONS: [u8; 4] = [v1::VERSION, VERSION, UPGRADED_VERSION, dense::VERSION];
const V1_BEFORE_AT: usize = 48;
const KIND_AT: usize = 76;
const CUTS_LEN_AT: usize = 77;
const VOTE_LEN_AT: usize = 78;
const CUTS_LINK_AT: usize = 79;
const LABEL_AT: usize = 80;
const DIGEST_AT: usize = LABEL_AT + LABEL_BYTES;
const PAYLOAD_AT: usize = DIGEST_AT + DIGEST_SIZE;
const CUTS_AT: usize = VOTE_AT - CUTS_BYTES;
const EPOCH_AT: usize = CUTS_AT - 24;
const VOTE_AT: usize = SLOT_BYTES - VOTE_MAX;
const FLAG_CLEAN: u8 = 1;
const FLAG_CUTTING: u8 = 2;
const FLAG_CHECKPOINT: u8 = 8;
const FLAG_ADOPTED: u8 = 16;
const FLAGS: u8 = FLAG_CLEAN | FLAG_CUTTING | FLAG_CHECKPOINT | FLAG_ADOPTED;

const _: () = assert!(SLOT_BYTES <= SLOT_DISTANCE);
const _: () = assert!(PAYLOAD_AT + PAYLOAD_MAX <= EPOCH_AT, "a checkpoint and the cuts fit a slot");

#[cfg(test)]
mod tests;
