//! Reads the batch headers of a segment in order, and skips the records.
//!
//! It reads 64 bytes per batch and verifies neither digests nor records, which suits statistics and
//! locating a batch. A header is accepted if it continues the previous one: same tag, same salt,
//! next sequence number.
//!
//! Threading: one owner; another thread or process may write the file concurrently.

use crate::error::Result;
use crate::format::v1::{is_v1, parse_either};
use crate::format::{BatchHeader, HEADER_SIZE, log_of};
use crate::io::StorageFile;

/// A resumable cursor over the headers of one segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Headers {
    shard: u16,
    /// The log's tag, if it is known.
    tag: Option<u64>,
    /// The salt of the first batch.
    salt: Option<u64>,
    offset: u64,
    next_seq: u64,
}

impl Headers {
    /// A cursor at the start of the segment that begins with `first_seq`.
    pub(crate) fn new(shard: u16, tag: Option<u64>, first_seq: u64) -> Headers {
        Headers { shard, tag, salt: None, offset: 0, next_seq: first_seq }
    }

    /// The offset of the next batch.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// The first sequence number of the next batch.
    pub(crate) fn next_seq(&self) -> u64 {
        self.next_seq
    }

    /// The next header and its offset; `None` if there is none yet.
    pub(crate) fn next(&mut self, file: &dyn StorageFile) -> Result<Option<(u64, BatchHeader)>> {
        let mut bytes = [0; HEADER_SIZE];
        let len = file.read_at(&mut bytes, self.offset)?;
        let Ok((header, stated)) = parse_either(&bytes[..len]) else { return Ok(None) };
        let has_no_tag = header.salt == 0 || is_v1(&bytes);
        let is_next = header.shard == self.shard
            && header.first_seq == self.next_seq
            && self.salt.is_none_or(|salt| salt == header.salt)
            && (has_no_tag || self.tag.is_none_or(|tag| tag == log_of(&stated)));
        if !is_next {
            return Ok(None);
        }
        let offset = self.offset;
        self.salt = Some(header.salt);
        self.offset += header.frame_bytes();
        self.next_seq = header.last_seq().saturating_add(1);
        Ok(Some((offset, header)))
    }
}
