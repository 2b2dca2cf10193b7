//! Chooses how far a scan reads ahead.
//!
//! Recovery reads whole windows. A *page* begins at a position and may end after any record, so its
//! reads start small and double: it then costs in proportion to what it returns.

use super::{BLANK, SegmentScanner};
use crate::error::Result;
use crate::format::dense::BLOCK_BYTES_MAX;
use crate::format::{HEADER_SIZE, gap_bytes};
use crate::segment::window::{PAGE_READ_BYTES, WINDOW_BYTES, Window};

/// A gap ends at a multiple of this size.
const BLOCK_BYTES_MIN: usize = 4096;

impl SegmentScanner {
    /// Fits the reads to the batches, for a file in the page cache: they start at `first_bytes` and
    /// double, and the read of a large batch ends with the next header.
    pub(crate) fn reading_by_batch(self, first_bytes: usize) -> SegmentScanner {
        SegmentScanner { read_bytes: Some(first_bytes), ..self }
    }

    /// Reads a page, which may have begun in the segment of `previous`.
    pub(crate) fn reading_a_page(self, previous: Option<&SegmentScanner>) -> SegmentScanner {
        let read_bytes = previous.and_then(|it| it.read_bytes).unwrap_or(0).max(PAGE_READ_BYTES);
        SegmentScanner { is_page: true, ..self.reading_by_batch(read_bytes) }
    }

    /// Takes the bytes that a search for the first batch has read. Whoever begins at a position may
    /// stop soon, so the next reads are those of a page.
    pub(crate) fn continuing(mut self, window: Window) -> SegmentScanner {
        let held = window.after(self.offset).len();
        if held > 0 {
            // A file that is not preallocated may have grown since its length was taken.
            self.file_bytes = self.file_bytes.max(self.offset + held as u64);
            self.window = window;
        }
        self.reading_by_batch(if held > HEADER_SIZE {
            2 * PAGE_READ_BYTES
        } else {
            PAGE_READ_BYTES
        })
    }

    /// Continues as if the scan had begun with its current batch, which is at `at`. The buffer has
    /// grown on the way there, and each record of the page would keep it alive.
    pub(crate) fn begin_page(&mut self, at: u64) {
        let with_next_header = (self.offset - at) as usize + HEADER_SIZE;
        self.window.shrink_to(at, with_next_header.max(PAGE_READ_BYTES));
        self.read_bytes = self.read_bytes.min(Some(2 * PAGE_READ_BYTES));
    }

    /// Starts the reads again at the size of one unit, for a reader that has reached the end of a
    /// growing file. A whole window would be mostly blocks that are not written yet.
    pub(crate) fn expect_little(&mut self) {
        self.read_bytes = Some(self.unit.unwrap_or(0).max(BLANK.len() as u64) as usize);
    }

    /// Makes the window hold `len` bytes from `at` on, or fewer if the file ends.
    pub(super) fn load(&mut self, at: u64, len: usize) -> Result<()> {
        let mut left = self.file_bytes.saturating_sub(at);
        let held = self.window.after(at).len();
        if let Some(read_bytes) = self.read_bytes.as_mut().filter(|_| held < len) {
            left = left.min((held + *read_bytes) as u64);
            *read_bytes = WINDOW_BYTES.min(2 * *read_bytes);
        }
        self.window.load(&*self.file, at, len, left)
    }

    /// Loads the gap before the next batch block by block. The search for its end would otherwise
    /// read 64 KiB, the longest possible gap.
    pub(super) fn load_gap(&mut self, salt: u64) -> Result<()> {
        let at = self.offset;
        let shortest = at.next_multiple_of(BLOCK_BYTES_MIN as u64) - at;
        for gap in (shortest as usize..BLOCK_BYTES_MAX).step_by(BLOCK_BYTES_MIN) {
            self.load(at, gap + HEADER_SIZE)?;
            let bytes = self.window.after(at);
            if bytes.len() < gap || gap_bytes(bytes, salt, self.expected_seq).is_some() {
                break;
            }
        }
        Ok(())
    }
}
