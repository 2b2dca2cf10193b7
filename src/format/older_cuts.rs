//! The file `state.cuts`, which has the cuts for which a slot of `state` has no space.
//!
//! ```text
//! little-endian
//!  at bytes
//!   0    4  magic RWCT
//!   4    1  version: 1
//!   5    3  zeros
//!   8   16  log id
//!  24  16n  cuts, ascending: the last record that the cut kept, the cut count
//!       16  digest: first 16 bytes of BLAKE3 over the rest of the file
//! ```
//!
//! The file counts only up to the cut that `state` names. Later ones may have been undone.

use super::DIGEST_SIZE;
use super::cuts::{CUT_BYTES, Cut};

/// The largest file that is read: four million cuts, each of which ends a live segment.
pub(crate) const BYTES_MAX: u64 = 64 << 20;

const HEAD: [u8; 8] = *b"RWCT\x01\0\0\0";

pub(crate) fn encode(log_id: [u8; 16], cuts: &[Cut]) -> Vec<u8> {
    let mut bytes = [&HEAD[..], &log_id].concat();
    let cuts_at = bytes.len();
    bytes.resize(cuts_at + cuts.len() * CUT_BYTES, 0);
    for (cut, at) in cuts.iter().zip(bytes[cuts_at..].as_chunks_mut::<CUT_BYTES>().0) {
        cut.encode(at);
    }
    let digest = blake3::hash(&bytes);
    bytes.extend(&digest.as_bytes()[..DIGEST_SIZE]);
    bytes
}

/// The cuts in a file; `None` if it is damaged, or has another version or log.
pub(crate) fn decode(log_id: [u8; 16], bytes: &[u8]) -> Option<Vec<Cut>> {
    let (body, digest) = bytes.split_last_chunk::<DIGEST_SIZE>()?;
    if !blake3::hash(body).as_bytes().starts_with(digest) {
        return None;
    }
    Cut::decode_all(body.strip_prefix(&HEAD)?.strip_prefix(&log_id)?)
}
