//! The content of `consumers.unlimited`: the byte limit at which a log refuses appends.
//!
//! ```text
//! little-endian
//!  at bytes
//!   0    4  magic RWUL
//!   4    1  version of this format
//!   5    1  1 if the spool frees only what a checkpoint covers (revision 2; before that, 0)
//!   6    2  zeros
//!   8    8  byte limit
//!  16    8  digest: first 8 bytes of BLAKE3 over bytes 0..16
//! ```
//!
//! The limit serves only for warnings, so no content is an error. If the file is empty or damaged,
//! or has another version, the limit is unknown.

use super::cursor::{is_signed, sign};
use super::u64_at;

const MAGIC_AND_VERSION: [u8; 5] = *b"RWUL\x01";
const NEEDS_CHECKPOINT_AT: usize = 5;
const LIMIT_AT: usize = 8;
const DIGEST_AT: usize = 16;

/// The size of the file.
pub(crate) const BYTES: usize = DIGEST_AT + 8;

/// When a spool refuses appends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SpoolLimit {
    pub(crate) bytes: u64,
    /// Its writer has not set `beyond_checkpoint`, so a commit alone frees nothing.
    pub(crate) needs_checkpoint: bool,
}

pub(crate) fn encode(limit: SpoolLimit) -> [u8; BYTES] {
    let mut file = [0; BYTES];
    file[..MAGIC_AND_VERSION.len()].copy_from_slice(&MAGIC_AND_VERSION);
    file[NEEDS_CHECKPOINT_AT] = limit.needs_checkpoint.into();
    file[LIMIT_AT..DIGEST_AT].copy_from_slice(&limit.bytes.to_le_bytes());
    sign(&mut file, DIGEST_AT);
    file
}

/// The limit, if it is known. Any further bytes are ignored.
pub(crate) fn decode(bytes: &[u8]) -> Option<SpoolLimit> {
    let file = bytes.first_chunk::<BYTES>()?;
    let is_valid = file.starts_with(&MAGIC_AND_VERSION) && is_signed(file, DIGEST_AT);
    let needs_checkpoint = file[NEEDS_CHECKPOINT_AT] == 1;
    is_valid.then(|| SpoolLimit { bytes: u64_at(file, LIMIT_AT), needs_checkpoint })
}
