//! The layout of blocks: where each frame of a segment goes, and which bytes its write covers.
//!
//! A disk writes whole blocks, and a power cut can garble a block that is being written. So no
//! write may touch a block that has a durable record (G1). Before a record becomes durable, its
//! block is *ended*, and the next frame starts in a new one.
//!
//! ```text
//!          block                  block                  block
//! padded | frame ............... | frame ............... | zeros
//! dense  | frame | frame | ~~~~~ | frame | ~~~~~~~~~~~~~ | zeros
//!                          ^ a sync has ended the block
//! ```
//!
//! A padded frame takes whole blocks, and so ends its last one. [Dense](super::dense) frames share
//! a block until it is ended, and the rest of it holds filler.
//!
//! A trim inside a block is a write of that block: gocryptfs, for one, removes the block and then
//! stores its first part again. So a segment is trimmed only at the end of a block.
//!
//! [`Layout`] is the only code that computes these positions. It has no I/O and no lock. The queue
//! has one for the active segment, to give each batch its offset. The committer has another for
//! each file, and so checks G1 against the writes that it really submits. A replica's writer does
//! both with one.

#[cfg(test)]
mod tests;
pub(crate) mod zeros;

use std::ops::Range;

use crate::format::{BatchHeader, dense};

/// The frames of one segment so far.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    block_bytes: u64,
    /// The alignment of frames.
    unit: u64,
    /// The first byte that the next frame may use. No earlier one is ever written again.
    next: u64,
    /// The blocks that are allocated but have never been written.
    never_written: Range<u64>,
}

/// The parts of one write, as positions in its buffer. The frame comes first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Parts {
    /// Follows the frame, at most to the end of its last block.
    pub(crate) filler: Range<usize>,
    /// Whole blocks after that, for later frames.
    pub(crate) zeros: Range<usize>,
    /// The bytes that no later frame can use: the frame, and the filler if the block has ended.
    pub(crate) taken_bytes: usize,
    /// The frame shares no block with the one before it.
    pub(crate) starts_block: bool,
    /// The write reaches blocks that have never been written.
    pub(crate) has_new_blocks: bool,
}

impl Parts {
    /// The length of the write.
    pub(crate) fn len(&self) -> usize {
        self.zeros.end
    }

    /// Whether the write covers bytes of the next frame, whose write must then wait for it (Z1).
    pub(crate) fn overlaps_next(&self) -> bool {
        self.len() > self.taken_bytes
    }

    /// Puts the filler and the zeros after the frame in `buf`.
    pub(crate) fn fill(&self, buf: &mut [u8]) {
        buf[self.filler.clone()].fill(dense::FILLER);
        buf[self.zeros.clone()].fill(0);
    }
}

impl Layout {
    /// An empty segment. Its frames are dense, or else padded to `block_bytes`.
    pub(crate) fn new(block_bytes: u64, is_dense: bool) -> Layout {
        assert!(block_bytes.is_power_of_two(), "a block of {block_bytes} bytes");
        let gaps = dense::UNIT..=dense::BLOCK_BYTES_MAX as u64;
        assert!(!is_dense || gaps.contains(&block_bytes), "G1: a reader could not cross the gaps");
        let unit = if is_dense { dense::UNIT } else { block_bytes };
        Layout { block_bytes, unit, next: 0, never_written: 0..0 }
    }

    /// Where to trim an existing segment so that the batch at `offset` stays. Only a padded frame
    /// states the size of its blocks; any other has those of its disk, `block_bytes`.
    pub(crate) fn end_after(offset: u64, header: &BatchHeader, block_bytes: u64) -> u64 {
        let block_bytes = if header.unit() > dense::UNIT { header.unit() } else { block_bytes };
        (offset + header.end_bytes()).next_multiple_of(block_bytes)
    }

    /// Lets small writes fill the blocks of `range` with [`zeros`] ahead of need.
    pub(crate) fn set_never_written(&mut self, range: Range<u64>) {
        self.never_written = range;
    }

    /// The alignment of frames, which their headers state.
    pub(crate) fn unit(&self) -> u64 {
        self.unit
    }

    /// The first byte that the next frame may use.
    pub(crate) fn next_offset(&self) -> u64 {
        self.next
    }

    /// The end of the last block that has a frame, which is where the segment is trimmed.
    pub(crate) fn end(&self) -> u64 {
        self.block_end(self.next)
    }

    /// The first boundary of blocks at or after `offset`.
    pub(crate) fn block_end(&self, offset: u64) -> u64 {
        offset.next_multiple_of(self.block_bytes)
    }

    /// The bytes that the next frame may use, if it needs `bytes` and has a buffer of
    /// `buffer_bytes`. The buffer must also hold the filler, so a frame that nearly fills it starts
    /// in a new block.
    pub(crate) fn space_for(&self, bytes: usize, buffer_bytes: usize) -> Range<u64> {
        let buffer_bytes = buffer_bytes as u64;
        assert!(buffer_bytes.is_multiple_of(self.block_bytes), "a buffer has whole blocks");
        let block_start = self.next - self.next % self.block_bytes;
        if self.next + bytes as u64 <= block_start + buffer_bytes {
            self.next..block_start + buffer_bytes
        } else {
            self.end()..self.end() + buffer_bytes
        }
    }

    /// Places a batch of `bytes` at `offset`. Returns the length of its frame.
    pub(crate) fn place(&mut self, offset: u64, bytes: u64) -> u64 {
        assert!(offset >= self.next, "G1: a frame at {offset} touches bytes before {}", self.next);
        assert!(offset == self.next || offset == self.end(), "G3: a gap ends with its block");
        let frame_bytes = bytes.next_multiple_of(self.unit);
        self.next = offset + frame_bytes;
        frame_bytes
    }

    /// Ends the last block, so that its records may become durable. Returns the size of the gap.
    pub(crate) fn end_block(&mut self) -> u64 {
        let gap_bytes = self.end() - self.next;
        self.next += gap_bytes;
        gap_bytes
    }

    /// Places a batch, and returns the parts of its write from a buffer of `buffer_bytes`. Zeros
    /// extend the write to at most `run_bytes`.
    pub(crate) fn write(
        &mut self,
        batch: Range<u64>,
        ends_block: bool,
        run_bytes: usize,
        buffer_bytes: usize,
    ) -> Parts {
        let offset = batch.start;
        let filled_end = self.end();
        let frame_end = offset + self.place(offset, batch.end - offset);
        if ends_block {
            self.end_block();
        }
        let has_new_blocks = self.never_written.start < self.end().min(self.never_written.end);
        let block_start = offset - offset % self.block_bytes;
        // Only the first write to a block has to fill it (G4). So a put of 100 bytes usually writes
        // 192, and not the rest of its block again.
        let (filler_end, zeros_end) = if self.end() == filled_end {
            (self.next, self.next)
        } else {
            let blocks = (self.end() - block_start) as usize;
            let new = &mut self.never_written;
            let bytes = zeros::write_bytes(new, block_start, blocks, run_bytes, buffer_bytes);
            (self.end(), block_start + bytes as u64)
        };
        let at = |position: u64| (position - offset) as usize;
        Parts {
            filler: at(frame_end)..at(filler_end),
            zeros: at(filler_end)..at(zeros_end),
            taken_bytes: at(self.next),
            starts_block: offset == block_start,
            has_new_blocks,
        }
    }

    /// The parts of a write of `frames` that is the first to their last block, without zeros.
    pub(crate) fn whole_write(&self, frames: Range<u64>) -> Parts {
        let taken_bytes = (frames.end - frames.start) as usize;
        let len = (self.block_end(frames.end) - frames.start) as usize;
        let starts_block = frames.start.is_multiple_of(self.block_bytes);
        let (filler, zeros) = (taken_bytes..len, len..len);
        Parts { filler, zeros, taken_bytes, starts_block, has_new_blocks: false }
    }
}
