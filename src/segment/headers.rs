//! Reads the batch headers of a segment in order, and skips the records.
//!
//! It reads 64 bytes per batch, or 64 KiB at a time in a dense segment. It verifies neither digests
//! nor records, which suits statistics and locating a batch. A header is accepted if it continues
//! the previous one: same tag, same salt, next sequence number.
//!
//! Threading: one owner; another thread or process may write the file concurrently.

use crate::error::Result;
use crate::format::v1::{is_v1, parse_either};
use crate::format::{BatchHeader, HEADER_SIZE, log_of};
use crate::io::StorageFile;
use crate::segment::gap::skip_gap;
use crate::segment::seek::Boundary;
use crate::segment::window::Window;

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
    is_dense: bool,
}

impl Headers {
    /// A cursor at the start of the segment that begins with `first_seq`.
    pub(crate) fn new(shard: u16, tag: Option<u64>, first_seq: u64) -> Headers {
        Headers { shard, tag, salt: None, offset: 0, next_seq: first_seq, is_dense: false }
    }

    /// A cursor after the verified batch with `header` at `offset`.
    pub(crate) fn after(tag: u64, offset: u64, header: &BatchHeader) -> Headers {
        Headers {
            shard: header.shard,
            tag: Some(tag),
            salt: Some(header.salt),
            offset: offset + header.frame_bytes(),
            next_seq: header.last_seq().saturating_add(1),
            is_dense: header.is_dense(),
        }
    }

    /// Continues with the later batch that begins at `start`, and leaves out those before it.
    pub(crate) fn skip_to(&mut self, start: Boundary) {
        self.offset = start.offset;
        self.next_seq = start.seq;
    }

    /// The end of the last frame.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// The first sequence number of the next batch.
    pub(crate) fn next_seq(&self) -> u64 {
        self.next_seq
    }

    /// The next header and its offset; `None` if there is none yet.
    pub(crate) fn next(&mut self, file: &dyn StorageFile) -> Result<Option<(u64, BatchHeader)>> {
        self.next_in(file, &mut Window::default())
    }

    /// Like [`next`](Self::next), for a loop. `window` must be empty when the loop begins.
    pub(crate) fn next_in(
        &mut self,
        file: &dyn StorageFile,
        window: &mut Window,
    ) -> Result<Option<(u64, BatchHeader)>> {
        let offset = match self.salt {
            Some(salt) if self.is_dense => {
                skip_gap(window, file, self.offset, salt, self.next_seq)?
            }
            _ => self.offset,
        };
        window.load(file, offset, HEADER_SIZE, 0)?;
        let bytes = window.after(offset);
        let Ok((header, stated)) = parse_either(bytes) else { return Ok(None) };
        let has_no_tag = header.salt == 0 || is_v1(bytes);
        let is_next = header.shard == self.shard
            && header.first_seq == self.next_seq
            && self.salt.is_none_or(|salt| salt == header.salt)
            && (has_no_tag || self.tag.is_none_or(|tag| tag == log_of(&stated)));
        if !is_next {
            return Ok(None);
        }
        self.is_dense = header.is_dense();
        self.salt = Some(header.salt);
        self.offset = offset + header.frame_bytes();
        self.next_seq = header.last_seq().saturating_add(1);
        Ok(Some((offset, header)))
    }
}
