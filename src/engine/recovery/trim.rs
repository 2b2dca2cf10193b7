//! Decides where recovery trims a segment.
//!
//! The block of the last live batch stays whole, because a trim inside it would write it again
//! (G1). In a dense or packed segment, the rest of that block can hold:
//!
//! | content | what happens |
//! |---|---|
//! | filler or zeros | it stays |
//! | removed batches, or tolerated damage | it stays; a cut or the next segment's name hides it |
//! | batches that a second writer has displaced | they stay, and are saved as a torn tail |
//! | a damaged gap after the durable watermark | it stays, and is ignored (G3) |
//! | a torn batch | it is cut off; no sync had ended the block, so it had no durable record |

use super::repair::is_blank;
use super::segment_end::SegmentEnd;
use super::table::End;
use crate::error::Result;
use crate::format::{State, dense};
use crate::io::Storage;

impl SegmentEnd {
    /// Whether `state` shows that a sync has ended the block after the last batch.
    fn has_ended_block(&self, state: &State) -> bool {
        state.last_seq == self.next_seq - 1
    }

    /// Steps over invalid bytes that lie in the last gap, where they cannot be a torn batch.
    pub(super) fn skip_damaged_gap(&mut self, state: &State) {
        let is_in_block = self.offset < self.block_end && self.block_end <= self.file_bytes;
        // A later header would show that the segment comes from a disk with smaller blocks.
        let is_garbage = self.end == End::Damaged && self.beyond.last.is_none();
        if self.is_dense && is_in_block && is_garbage && self.has_ended_block(state) {
            self.offset = self.block_end;
            if self.offset == self.file_bytes {
                self.end = End::OfFile;
            }
        }
    }

    /// The length to which a repair trims a segment with batches, unless it is shorter already.
    pub(super) fn kept_bytes(
        &self,
        storage: &dyn Storage,
        state: &State,
        is_tolerated: bool,
    ) -> Result<u64> {
        if self.end == End::Limit || is_tolerated {
            return Ok(self.block_end);
        }
        let name = self.name.as_deref().expect("a segment with batches has a file");
        let end = match self.end {
            End::Damaged | End::Stale => self.offset.min(self.block_end),
            _ => self.block_end,
        };
        // The scan has read the disk. After a failed writeback, the page cache can have a further
        // batch in this block, which readers would take for the next record.
        if self.is_dense && !self.has_ended_block(state) {
            let frame_end = self.bytes.next_multiple_of(dense::UNIT);
            if !is_blank(storage, name, frame_end..end)? {
                return Ok(frame_end);
            }
        }
        Ok(end)
    }
}
