//! The content of `consumers.unlimited`: the byte limit at which a log refuses appends.
//!
//! ```text
//! little-endian
//!  at bytes
//!   0    4  magic RWUL
//!   4    1  version of this format
//!   5    3  zeros
//!   8    8  byte limit
//!  16    8  digest: first 8 bytes of BLAKE3 over bytes 0..16
//! ```
//!
//! The limit serves only for warnings, so no content is an error. If the file is empty or damaged,
//! or has another version, the limit is unknown.

use super::cursor::{is_signed, sign};
use super::u64_at;

const MAGIC_AND_VERSION: [u8; 5] = *b"RWUL\x01";
const LIMIT_AT: usize = 8;
const DIGEST_AT: usize = 16;

/// The size of the file.
pub(crate) const BYTES: usize = DIGEST_AT + 8;

pub(crate) fn encode(limit_bytes: u64) -> [u8; BYTES] {
    let mut file = [0; BYTES];
    file[..MAGIC_AND_VERSION.len()].copy_from_slice(&MAGIC_AND_VERSION);
    file[LIMIT_AT..DIGEST_AT].copy_from_slice(&limit_bytes.to_le_bytes());
    sign(&mut file, DIGEST_AT);
    file
}

/// The limit, if it is known. Any further bytes are ignored.
pub(crate) fn decode(bytes: &[u8]) -> Option<u64> {
    let file = bytes.first_chunk::<BYTES>()?;
    let is_valid = file.starts_with(&MAGIC_AND_VERSION) && is_signed(file, DIGEST_AT);
    is_valid.then(|| u64_at(file, LIMIT_AT))
}
