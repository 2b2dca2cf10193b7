//! What a copy of a log takes from `state`: the log's identity, and its retention point.

use crate::engine::manifest::checkpoint::Checkpoint;
use crate::format::{PAYLOAD_MAX, State};
use crate::kind::{Kind, LABEL_BYTES};
use crate::seq::Seq;
use crate::shard::ShardId;

/// The identity of a log. A replica and a backup have the same one as their source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogIdentity {
    /// The log's random id.
    pub id: [u8; 16],
    /// The log's shard.
    pub shard: ShardId,
    /// The kind of the log, if it is known.
    pub kind: Option<Kind>,
    /// The log's label; zeros mean none.
    pub label: [u8; LABEL_BYTES],
}

impl LogIdentity {
    /// The size of an encoded identity.
    pub const BYTES: usize = 27;

    pub(crate) fn of(state: &State) -> LogIdentity {
        let shard = ShardId(state.shard);
        LogIdentity { id: state.log_id, shard, kind: state.kind, label: state.label }
    }

    /// Encodes the id, the shard (little-endian), the kind and the label. The encoding is stable.
    pub fn to_bytes(self) -> [u8; LogIdentity::BYTES] {
        let mut bytes = [0; LogIdentity::BYTES];
        bytes[..16].copy_from_slice(&self.id);
        bytes[16..18].copy_from_slice(&self.shard.get().to_le_bytes());
        bytes[18] = self.kind.map_or(0, Kind::to_byte);
        bytes[19..].copy_from_slice(&self.label);
        bytes
    }

    /// Decodes the result of [`to_bytes`](Self::to_bytes).
    pub fn from_bytes(bytes: [u8; LogIdentity::BYTES]) -> LogIdentity {
        LogIdentity {
            id: std::array::from_fn(|at| bytes[at]),
            shard: ShardId(u16::from_le_bytes([bytes[16], bytes[17]])),
            kind: Kind::from_byte(bytes[18]),
            label: std::array::from_fn(|at| bytes[19 + at]),
        }
    }
}

/// A log's first record and its checkpoint, and the record from which they hold for a copy.
///
/// Compaction copies live records forward and then frees the originals. A copy of a key-value log
/// that begins at `first_seq` and ends before `valid_from` would open without an error, and lack
/// keys.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetentionPoint {
    /// The first record that the log retains.
    pub first_seq: Seq,
    /// A copy that ends at or after this record may begin at `first_seq`.
    pub valid_from: Seq,
    /// The log's checkpoint, which is not after `valid_from`.
    pub checkpoint: Option<Checkpoint>,
}

impl RetentionPoint {
    /// The point of a log that has freed nothing and has no checkpoint.
    pub const START: RetentionPoint =
        RetentionPoint { first_seq: Seq::FIRST, valid_from: Seq::NONE, checkpoint: None };

    pub(crate) fn of(state: &State) -> RetentionPoint {
        // A truncation stores the durable watermark, which is after all of compaction's copies.
        let copied = Seq::new(state.whole_from().unwrap_or(state.last_seq));
        let first_seq = Seq::new(state.first_seq);
        let valid_from = covered_seq(state).max(copied);
        RetentionPoint { first_seq, valid_from, checkpoint: Checkpoint::of(state) }
    }

    /// Whether both points have the same first record and checkpoint.
    pub fn is_same_as(&self, other: &RetentionPoint) -> bool {
        self.first_seq == other.first_seq && self.checkpoint == other.checkpoint
    }

    /// Encodes `first_seq`, `valid_from` and, if there is a checkpoint, its sequence number, time
    /// and payload. Numbers have 8 bytes, little-endian. The encoding is stable.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = [self.first_seq, self.valid_from].map(|it| it.get().to_le_bytes()).concat();
        if let Some(checkpoint) = &self.checkpoint {
            bytes.extend(checkpoint.seq.get().to_le_bytes());
            bytes.extend(checkpoint.time_nanos.to_le_bytes());
            bytes.extend(&checkpoint.payload);
        }
        bytes
    }

    /// Decodes the result of [`to_bytes`](Self::to_bytes); `None` if the bytes are not valid.
    pub fn from_bytes(bytes: &[u8]) -> Option<RetentionPoint> {
        let number = |at: usize| Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
        let first_seq = Seq::new(number(0)?);
        let valid_from = Seq::new(number(8)?);
        let mut checkpoint = None;
        if bytes.len() > 16 {
            let seq = Seq::new(number(16)?);
            let time_nanos = number(24)?;
            if seq > valid_from || bytes.len() > 32 + PAYLOAD_MAX {
                return None;
            }
            checkpoint = Some(Checkpoint { seq, time_nanos, payload: bytes[32..].to_vec() });
        }
        let is_valid = first_seq >= Seq::FIRST && first_seq.prev() <= valid_from;
        is_valid.then_some(RetentionPoint { first_seq, valid_from, checkpoint })
    }
}

/// The last record that is freed, or that the checkpoint covers.
pub(crate) fn covered_seq(state: &State) -> Seq {
    Seq::new(state.checkpoint.as_ref().map_or(0, |it| it.seq).max(state.first_seq - 1))
}
