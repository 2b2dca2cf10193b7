//! What bounds batches and segments.

use std::time::Duration;

use crate::engine::commit::queue::capacity::ReserveLimits;

/// See above.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    /// Batches begin at multiples of this, a power of two.
    pub(crate) unit: u64,
    /// Header and payload of a usual batch.
    pub(crate) batch_bytes: usize,
    /// Records in a batch, unless one push brings more.
    pub(crate) batch_records: u32,
    /// How long an open batch may wait for more records. Zero: not at all.
    pub(crate) batch_delay: Duration,
    /// The bytes of a segment, unless its first batch needs more.
    pub(crate) segment_bytes: u64,
    /// The bytes of the first one of a log's life.
    pub(crate) first_segment_bytes: u64,
    /// Spares to hold ready beside the active segment; 0 for none ahead.
    pub(crate) spares: usize,
    /// Segments to hold back for records that give room back.
    pub(crate) reserve: ReserveLimits,
    /// All buffers together.
    pub(crate) queue_bytes: usize,
    /// Batches may wait for appenders that are expected back.
    pub(crate) gather: bool,
    /// For so long at most.
    pub(crate) hold_max: Duration,
}
