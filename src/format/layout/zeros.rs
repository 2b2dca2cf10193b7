//! Zero-fills the blocks after a batch, for the batches that follow.
//!
//! The blocks of a preallocated segment are marked as unwritten. The first write to each needs a
//! journal commit in the file system, and the batch's sync waits for it. So a small batch that
//! reaches unwritten blocks appends zeros to its own write:
//!
//! ```text
//! written │ unwritten
//! ──batch │ batch 0000000000000000000 │              one write, one sync
//! ──batch │ batch batch batch 0000000 │              the next 15 only overwrite
//! ```
//!
//! Zero-filling in the background would write as much, and delay every concurrent flush: it gives a
//! growing log half to three quarters of the throughput.
//!
//! Copy-on-write file systems get no zeros. There every write allocates new blocks, so the zeros
//! would use up the disk space preallocated for records.
//!
//! - Z1 No other write starts while one with zeros, or with filler in an open block, is in flight.
//!   The zeros could otherwise land on the next batch.
//!
//! A small batch writes zeros ahead for only 15 more batches. A longer run of zeros would raise the
//! p99 latency.

use std::ops::Range;

/// One write covers this many batches of the same size, including its own.
const BATCHES: usize = 16;

/// The usual limit of a write with zeros, and the one that the commit policy allows while it pays.
pub(crate) const SHORT_RUN_BYTES: usize = 256 << 10;
pub(crate) const LONG_RUN_BYTES: usize = 1 << 20;

/// The size of the write for a batch of `len` bytes at `offset`, including zeros if the batch
/// reaches unwritten blocks. Those stop at `run_bytes`, and at `max`, the size of the buffer.
pub(super) fn write_bytes(
    never_written: &mut Range<u64>,
    offset: u64,
    len: usize,
    run_bytes: usize,
    max: usize,
) -> usize {
    if offset + len as u64 <= never_written.start {
        return len;
    }
    let batches = (run_bytes / len.max(1)).clamp(1, BATCHES);
    let left = never_written.end.saturating_sub(offset);
    let bytes = (batches * len).min(max).min(usize::try_from(left).unwrap_or(max)).max(len);
    never_written.start = offset + bytes as u64;
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn short(never_written: &mut Range<u64>, offset: u64, len: usize, max: usize) -> usize {
        write_bytes(never_written, offset, len, SHORT_RUN_BYTES, max)
    }

    #[test]
    fn a_long_run_stays_within_sixteen_batches_and_its_buffer() {
        let long = |len, max| write_bytes(&mut (0..1 << 30), 0, len, LONG_RUN_BYTES, max);
        assert_eq!(long(200 << 10, 4 << 20), 1000 << 10);
        assert_eq!(long(20 << 10, 4 << 20), 320 << 10);
        assert_eq!(long(200 << 10, 512 << 10), 512 << 10);
        assert_eq!(long(600 << 10, 4 << 20), 600 << 10);
    }

    #[test]
    fn a_small_batch_makes_blocks_for_the_next_ones_and_a_large_one_for_itself() {
        let mut never_written = 0..1 << 20;
        let mut write = |offset, len| short(&mut never_written, offset, len, 1 << 20);
        assert_eq!(write(0, 4096), 16 * 4096);
        for n in 1..16 {
            assert_eq!(write(n * 4096, 4096), 4096, "it finds its blocks");
        }
        assert_eq!(write(65_536, 65_536), 4 * 65_536);
        assert_eq!(write(327_680, 200_704), 200_704);
    }

    #[test]
    fn zeros_end_with_the_buffer_and_with_the_segment() {
        assert_eq!(short(&mut (0..1 << 20), 0, 4096, 8192), 8192);
        assert_eq!(short(&mut (4096..16_384), 4096, 4096, 1 << 20), 12_288);
        assert_eq!(short(&mut (4096..16_384), 12_288, 4096, 1 << 20), 4096);
    }

    #[test]
    fn what_was_written_once_needs_no_zeros() {
        // A recycled segment whose last batch ended inside a block.
        let mut never_written = 5000..16_384;
        assert_eq!(short(&mut never_written, 0, 4096, 1 << 20), 4096);
        assert_eq!(short(&mut never_written, 4096, 4096, 1 << 20), 12_288);
    }
}
