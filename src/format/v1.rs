//! Format 1, which differs from format 2 only as shown here.
//!
//! ```text
//! batch header
//!  at bytes
//!   4    1  version: 1
//!  24    8  salt: all bits are random; 0 in a stand-alone batch
//!  48   16  digest: first 16 bytes of unkeyed BLAKE3, as in a stand-alone batch
//!
//! state: | slot 0, 4096 | slot 1, 4096 |
//!  at bytes
//!   4    1  version: 1
//!   5    1  bit 2: there is a cut; bit 4 is zero
//!  48    8  the last record that the newest cut kept
//!  76    4  zeros
//!  80   16  digest: first 16 bytes of BLAKE3 over the rest of the slot
//!  96    n  checkpoint: payload; zeros
//! ```
//!
//! An upgrade leaves the segments as they are. Anyone can forge an unkeyed digest, so a batch of
//! this format is valid only in a segment from before the upgrade
//! ([`CutHistory::v1_before`](super::CutHistory::v1_before)). The functions here do not check that.

use super::batch::{decode_frame, decode_keyed, digest};
use super::{
    BatchError, BatchHeader, DIGEST_AT, DIGEST_SIZE, HEADER_SIZE, Place, VERSION_AT, VerifiedBatch,
    array_at,
};

/// The version number of this format.
pub const VERSION: u8 = 1;

/// Whether the batch header or `state` slot at the start of `bytes` states this version.
pub fn is_v1(bytes: &[u8]) -> bool {
    bytes.get(VERSION_AT) == Some(&VERSION)
}

/// Like [`BatchHeader::parse`], for a header of format 1 or 2.
///
/// # Errors
///
/// If the bytes cannot be a header of either format.
pub fn parse_either(bytes: &[u8]) -> Result<(BatchHeader, [u8; DIGEST_SIZE]), BatchError> {
    BatchHeader::parse_as(bytes, if is_v1(bytes) { VERSION } else { super::VERSION })
}

/// Like [`decode`](super::decode), for a batch of any format, and without the gap after it. A batch
/// of format 1 is bound to no place.
///
/// # Errors
///
/// The first defect.
pub fn decode_either<'a>(
    bytes: &'a [u8],
    place: Option<&Place>,
) -> Result<VerifiedBatch<'a>, BatchError> {
    match is_v1(bytes) {
        true => {
            let (header, stated) = parse_either(bytes)?;
            decode_keyed(bytes, header, stated, None)
        }
        false => decode_frame(bytes, place),
    }
}

/// Converts a sealed frame to format 1. `heads` holds all its record headers.
pub(crate) fn reseal(frame: &mut [u8], heads: &[u8]) {
    frame[VERSION_AT] = VERSION;
    let digest = digest(None, &frame[..DIGEST_AT], heads);
    frame[DIGEST_AT..HEADER_SIZE].copy_from_slice(&digest);
}

/// The offset of the digest in a slot of the `state` file; the checkpoint's payload follows it.
pub(super) const SLOT_DIGEST_AT: usize = 80;

const FLAGS_AT: usize = 5;
const FLAG_CUT: u8 = 4;
const CUT_AT: usize = 48;

/// The flags that a slot may have.
pub(super) const FLAGS: u8 = 0b1111;

/// The one cut that a slot remembers.
pub(super) fn cut_of(slot: &[u8]) -> Option<u64> {
    (slot[FLAGS_AT] & FLAG_CUT != 0).then(|| u64::from_le_bytes(array_at(slot, CUT_AT)))
}

/// Stores the cut in a slot.
pub(super) fn set_cut(slot: &mut [u8], seq: u64) {
    slot[FLAGS_AT] |= FLAG_CUT;
    slot[CUT_AT..][..8].copy_from_slice(&seq.to_le_bytes());
}
