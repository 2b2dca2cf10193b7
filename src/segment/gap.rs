//! Crosses the gaps of a [dense segment](crate::format::dense), for every reader of its files.

use crate::error::Result;
use crate::format::dense::{BLOCK_BYTES_MAX, filler_bytes};
use crate::format::{HEADER_SIZE, gap_bytes};
use crate::io::StorageFile;
use crate::segment::window::Window;

/// The offset of the frame with `salt` and record `seq`, whose predecessor ends at `end`. If there
/// is none, the offset at which the filler ends. Afterwards `window` holds the header there.
///
/// A caller that finds no batch must resume at `end`, because the writer may still use that block.
pub(crate) fn skip_gap(
    window: &mut Window,
    file: &dyn StorageFile,
    end: u64,
    salt: u64,
    seq: u64,
) -> Result<u64> {
    if let Some(gap) = gap_bytes(window.after(end), salt, seq) {
        return Ok(end + gap as u64);
    }
    let loaded = window.load(file, end, BLOCK_BYTES_MAX, 0);
    let bytes = window.after(end);
    let gap = gap_bytes(bytes, salt, seq).unwrap_or_else(|| filler_bytes(bytes));
    match loaded {
        // The longest possible gap may reach an unreadable block that this one does not.
        Err(error) if !error.is_unreadable() || bytes.len() < gap + HEADER_SIZE => Err(error),
        _ => Ok(end + gap as u64),
    }
}
