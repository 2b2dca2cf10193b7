//! Estimates where the batches of a sealed segment end, with at most one read.
//!
//! A sealed file keeps its whole last block, so its length also counts padding, and batches that a
//! cut has removed. A scan would be exact, but would read a consumer's whole backlog to measure it.

use crate::error::Result;
use crate::format::dense::{BLOCK_BYTES_MAX, FILLER};
use crate::format::v1::parse_either;
use crate::format::{HEADER_SIZE, MAGIC};
use crate::io::StorageFile;

/// Above this many blocks, one block is a small part of a file, and not worth a read.
const LARGE_BLOCKS: u64 = 16;

/// How to measure a segment that nobody has scanned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Measure {
    /// The length of its file, which is never too low and takes no read.
    Length,
    /// The end of its last batch, or up to a block less. A small file is read.
    Batches,
}

impl Measure {
    /// The result for a file of this length, unless that takes a read.
    pub(crate) fn unread(self, file_bytes: u64, block_bytes: u64) -> Option<u64> {
        if self == Measure::Length {
            Some(file_bytes)
        } else if file_bytes > LARGE_BLOCKS * block_bytes {
            Some(file_bytes - block_bytes)
        } else {
            None
        }
    }
}

/// The end of the batch that has record `last_seq`, the last of the segment. Nothing is verified,
/// so this is only a measure of size.
///
/// The result is exact if that batch begins in the last 64 KiB of the file. Otherwise it leaves out
/// the bytes at the end of the batch that look like padding, so that it is too low if anything.
pub(crate) fn batches_end(file: &dyn StorageFile, last_seq: u64) -> Result<u64> {
    let file_bytes = file.bytes()?;
    let start = file_bytes.saturating_sub(BLOCK_BYTES_MAX as u64);
    let mut bytes = vec![0; (file_bytes - start) as usize];
    // A bad sector must not stop a truncation, which may be the way to get rid of it.
    let Ok(len) = file.read_at(&mut bytes, start) else { return Ok(start) };
    bytes.truncate(len);
    for (at, candidate) in bytes.windows(HEADER_SIZE).enumerate() {
        if candidate.starts_with(&MAGIC)
            && let Ok((header, _)) = parse_either(candidate)
            && (header.first_seq..=header.last_seq()).contains(&last_seq)
        {
            return Ok(file_bytes.min(start + at as u64 + header.end_bytes()));
        }
    }
    let padding = bytes.iter().rev().take_while(|&&byte| byte == 0 || byte == FILLER).count();
    Ok(start + (len - padding) as u64)
}
