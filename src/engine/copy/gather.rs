//! Gathers the batches of a copy into large writes.
//!
//! A log that took one record at a time has millions of small batches. A system call for each
//! would take longer than the rest of the copy.
//!
//! Threading: one thread.

use crate::error::Result;
use crate::format::layout::Layout;
use crate::io::StorageFile;

/// Gathered frames are written once they have this size.
pub(super) const WRITE_BYTES: usize = 1 << 20;

/// Writes `frames`, which are the newest ones of `layout`, and empties the buffer. After a failure,
/// it still has them.
pub(super) fn write_gathered(
    frames: &mut Vec<u8>,
    file: &dyn StorageFile,
    layout: &Layout,
) -> Result<()> {
    let frames_bytes = frames.len();
    let end = layout.next_offset();
    let offset = end - frames_bytes as u64;
    let parts = layout.whole_write(offset..end);
    frames.resize(parts.len(), 0);
    parts.fill(frames);
    file.write_at(frames, offset).inspect_err(|_| frames.truncate(frames_bytes))?;
    if frames.len() >= WRITE_BYTES {
        // The disk works while the next batches arrive.
        file.start_writeback(offset, frames.len() as u64);
    }
    frames.clear();
    Ok(())
}
