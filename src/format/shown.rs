//! The content of `state.durable`: the durable watermark that a writer shows to other processes.
//!
//! ```text
//! little-endian
//!  at bytes
//!   0    4  magic RWSW
//!   4    1  version of this format
//!   5    3  zeros
//!   8    8  the salt of the segment that is being written
//!  16    8  the durable watermark
//!  24    8  digest: first 8 bytes of BLAKE3 over bytes 0..24
//! ```
//!
//! It says what the header of that segment's next batch would say, and only about that segment.
//! After every open, cut, restore and promotion, records go to a segment with a new salt. So a file
//! that one of those has left behind says nothing about the records that reuse its numbers.
//!
//! The file is never synced, so no content is an error. If it is torn or has another version, it
//! shows nothing.

use super::cursor::{is_signed, sign};
use super::u64_at;

const MAGIC_AND_VERSION: [u8; 5] = *b"RWSW\x01";
const SALT_AT: usize = 8;
const SEQ_AT: usize = 16;
const DIGEST_AT: usize = 24;

/// The size of the file.
pub(crate) const BYTES: usize = DIGEST_AT + 8;

/// The records up to `durable_seq` in the segment with this `salt` are durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shown {
    pub(crate) salt: u64,
    pub(crate) durable_seq: u64,
}

impl Shown {
    pub(crate) fn encode(self) -> [u8; BYTES] {
        let mut file = [0; BYTES];
        file[..MAGIC_AND_VERSION.len()].copy_from_slice(&MAGIC_AND_VERSION);
        file[SALT_AT..SEQ_AT].copy_from_slice(&self.salt.to_le_bytes());
        file[SEQ_AT..DIGEST_AT].copy_from_slice(&self.durable_seq.to_le_bytes());
        sign(&mut file, DIGEST_AT);
        file
    }

    /// Any further bytes are ignored.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Shown> {
        let file = bytes.first_chunk::<BYTES>()?;
        let shown = Shown { salt: u64_at(file, SALT_AT), durable_seq: u64_at(file, SEQ_AT) };
        // All segments of stand-alone batches have the salt 0, so it names none.
        let is_valid =
            file.starts_with(&MAGIC_AND_VERSION) && is_signed(file, DIGEST_AT) && shown.salt != 0;
        is_valid.then_some(shown)
    }
}
