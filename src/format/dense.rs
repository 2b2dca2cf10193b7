//! Dense segments, in which the batches between two syncs share blocks.
//!
//! ```text
//! block                      block                      block
//! | frame | frame | frame ...... | frame | gap ~~~~~~~~ | frame | filler ~~~~~~~~ | zeros
//!                                        ^ a sync
//! ```
//!
//! A dense frame has version 5 and a unit of 64 bytes, and is otherwise one of version 2. All
//! frames of a segment are dense, or none is. `layout.rs` places them.
//!
//! - G1 No write or trim touches a block with a durable record. So a sync leaves the rest of its
//!   block unused, as a *gap*: a multiple of 64 bytes, and less than 64 KiB. A kernel that writes
//!   back whole large folios still [rewrites such blocks][storage], with the same bytes.
//! - G2 A header lies in one sector, so no torn write changes only its durable watermark.
//! - G3 Bytes are a gap only if the next header of the segment continues the batch before them.
//!   Their content proves nothing, and no checksum covers it.
//! - G4 The first write to a block fills it with `~`, which later frames overwrite. So the kernel
//!   never reads the block first, and no program takes a gap for the blank end of the file.
//! - G5 `state` has version 5 before the first dense frame is written, and while one may be live.
//!   Releases that cannot read these frames therefore refuse the log.
//!
//! Dense segments have a version of their own. In version 2, only a frame with a record can end a
//! block, so each sync would need a new segment. Growing the last frame in place would keep the
//! format, but readers in other processes rely on frames that never change.
//!
//! [storage]: crate::manual::file_systems#rewritten-blocks

use crate::format::HEADER_SIZE;

/// The version of dense frames, and of the `state` of a log that may have them. Frames have no
/// version 3, and nothing has version 4: the golden files use those for a version that is unknown.
pub(crate) const VERSION: u8 = 5;

/// The alignment of dense frames (G2).
pub(crate) const UNIT: u64 = HEADER_SIZE as u64;
pub(crate) const UNIT_LOG2: u8 = UNIT.ilog2() as u8;

/// The largest block, and so the most bytes in a gap and the header after it.
pub const BLOCK_BYTES_MAX: usize = 64 << 10;

/// The content of a gap, and of the rest of the newest block (G4).
pub(crate) const FILLER: u8 = b'~';

/// The length of the filler at the start of `bytes`. It shows where a damaged batch begins.
pub fn filler_bytes(bytes: &[u8]) -> usize {
    let filled = units(bytes).iter().take_while(|unit| **unit == [FILLER; HEADER_SIZE]);
    filled.count() * HEADER_SIZE
}

/// The places at the start of `bytes` where the header after a gap can be.
pub(super) fn units(bytes: &[u8]) -> &[[u8; HEADER_SIZE]] {
    bytes[..bytes.len().min(BLOCK_BYTES_MAX)].as_chunks().0
}
