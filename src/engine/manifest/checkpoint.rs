//! Checkpoints: a durable marker that the application has saved all records up to a sequence number
//! elsewhere, for example in a snapshot.

use crate::format::{PAYLOAD_MAX, State};
use crate::seq::Seq;

/// The last checkpoint of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checkpoint {
    /// The application has saved every record up to and including this one.
    pub seq: Seq,
    /// The creation time, in nanoseconds since the Unix epoch.
    pub time_nanos: u64,
    /// Application data stored with the checkpoint.
    pub payload: Vec<u8>,
}

impl Checkpoint {
    /// The largest payload, in bytes.
    pub const PAYLOAD_BYTES_MAX: usize = PAYLOAD_MAX;

    pub(crate) fn of(state: &State) -> Option<Checkpoint> {
        let last = state.checkpoint.as_ref()?;
        let seq = Seq::new(last.seq);
        let time_nanos = last.time_nanos;
        Some(Checkpoint { seq, time_nanos, payload: last.payload.clone() })
    }
}
