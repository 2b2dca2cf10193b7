//! Follows the record headers of a frame whose length is not trusted yet.

use crate::error::Result;
use crate::format::v1::{is_v1, parse_either};
use crate::format::{
    BatchError, BatchHeader, DIGEST_AT, DIGEST_SIZE, HEADER_SIZE, HeadDigest, LONG_RUN_BYTES,
    PlaceKey, RECORD_HEAD_SIZE, RecordHead,
};
use crate::segment::reader::SegmentScanner;

/// Where the record headers of a frame lead.
pub(super) enum Walk {
    /// The records fill the payload exactly.
    Filled,
    /// They do not, as the first `read_bytes` of the frame show.
    Astray { read_bytes: u64 },
}

impl SegmentScanner {
    /// Whether the frame at `at` has `header`, and its digest confirms that. The frame is read only
    /// up to its last record header, and no record is verified.
    pub(crate) fn confirms(&mut self, at: u64, header: &BatchHeader) -> Result<bool> {
        if at.saturating_add(header.end_bytes()) > self.file_bytes {
            return Ok(false);
        }
        self.load(at, HEADER_SIZE)?;
        let Some(&bytes) = self.window.after(at).first_chunk() else { return Ok(false) };
        match parse_either(&bytes) {
            Ok((found, stated)) if found == *header => {
                Ok(self.digest_of_heads(at, &bytes, header, &stated)? == Ok(stated))
            }
            _ => Ok(false),
        }
    }

    /// Computes a frame's digest from its batch header and record headers. The frame is untrusted,
    /// so it is read incrementally. The bytes stay in the window, because a valid frame needs all
    /// of them.
    pub(super) fn digest_of_heads(
        &mut self,
        at: u64,
        bytes: &[u8; HEADER_SIZE],
        header: &BatchHeader,
        stated: &[u8; DIGEST_SIZE],
    ) -> Result<Result<[u8; DIGEST_SIZE], BatchError>> {
        let key = match PlaceKey::of(header, Some(&self.place()), stated) {
            _ if is_v1(bytes) => None,
            Ok(key) => key,
            Err(error) => return Ok(Err(error)),
        };
        let mut digest = HeadDigest::<LONG_RUN_BYTES>::new(key, &bytes[..DIGEST_AT]);
        Ok(match self.walk_heads(at, header, |head| digest.push(head))? {
            Walk::Filled => Ok(digest.finish()),
            Walk::Astray { .. } => Err(BatchError::Length),
        })
    }

    /// Passes the record headers of the frame at `at` to `visit`, and reads only as far as they
    /// lead. The frame must end within the file.
    pub(super) fn walk_heads(
        &mut self,
        at: u64,
        header: &BatchHeader,
        mut visit: impl FnMut(&[u8; RECORD_HEAD_SIZE]),
    ) -> Result<Walk> {
        let mut read_bytes = HEADER_SIZE as u64;
        let mut head_at = read_bytes;
        for _ in 0..header.records {
            let head_end = head_at + RECORD_HEAD_SIZE as u64;
            let len = usize::try_from(head_end).ok().filter(|_| head_end <= header.end_bytes());
            let Some(len) = len else { return Ok(Walk::Astray { read_bytes }) };
            self.load(at, len)?;
            read_bytes = head_end;
            let Some(head) = self.window.after(at + head_at).first_chunk() else {
                return Ok(Walk::Astray { read_bytes });
            };
            visit(head);
            head_at = head_end + u64::from(RecordHead::from_bytes(*head).len);
        }
        Ok(if head_at == header.end_bytes() { Walk::Filled } else { Walk::Astray { read_bytes } })
    }
}
