//! Finds out whether the rest of a segment is unused.

use super::{BLANK, SegmentScanner};
use crate::error::Result;
use crate::io::bad_blocks::BLOCK_BYTES;

/// A scan skips holes only if at least this much of the file remains. Less takes under a second to
/// read.
const HOLES_FROM_BYTES: u64 = 256 << 20;

impl SegmentScanner {
    /// Skips the hole at `at`, if any, because a sparse file may have any length. A short remainder
    /// is read without asking the file system.
    pub(super) fn skip_hole(&self, at: u64) -> Result<u64> {
        if self.file_bytes.saturating_sub(at) < HOLES_FROM_BYTES {
            return Ok(at);
        }
        let data = self.file.next_data(at)?;
        Ok(data.unwrap_or(self.file_bytes).clamp(at, self.file_bytes))
    }

    /// Whether the file is all zeros from `at` up to its end or the look-ahead limit.
    ///
    /// An unreadable block among the zeros holds nothing: a batch is acknowledged only after all
    /// earlier ones, and the next one is not there. But that one begins at `at`, or after a gap at
    /// the next block, so those places must be readable.
    pub(super) fn is_blank_from(&mut self, mut at: u64) -> Result<bool> {
        let end = self.file_bytes.min(at.saturating_add(self.blank_bytes));
        let next_block = at.next_multiple_of(BLOCK_BYTES);
        while at < end {
            at = self.skip_hole(at)?;
            let block_end = (at + 1).next_multiple_of(BLOCK_BYTES);
            match self.load(at, (block_end - at) as usize) {
                Err(error) if error.is_unreadable() && at > next_block => {
                    at = block_end;
                    continue;
                }
                loaded => loaded?,
            }
            let bytes = self.window.after(at);
            let is_blank = |piece: &[u8]| *piece == BLANK[..piece.len()];
            if bytes.is_empty() || !bytes.chunks(BLANK.len()).all(is_blank) {
                // An empty read means that the file ends here, possibly because it shrank.
                return Ok(bytes.is_empty());
            }
            at += bytes.len() as u64;
        }
        Ok(true)
    }
}
