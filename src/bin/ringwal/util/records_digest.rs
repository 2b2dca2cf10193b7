//! The digest with which an import notices that the records of an export have been changed.
//!
//! It is the BLAKE3 hash of this, for each record in order, in lower-case hexadecimal:
//!
//! ```text
//! | sequence number, 8 | batch time, 8 | length, 8 | data |     numbers are little-endian
//! ```
//!
//! It covers the records instead of their text, so a program may reformat the lines.

/// The input is hashed in pieces of this size, because BLAKE3 is much faster on several chunks at
/// once than on one small record after another.
const PIECE_BYTES: usize = 16 << 10;

#[derive(Default)]
pub(crate) struct RecordsDigest {
    hasher: blake3::Hasher,
    pending: Vec<u8>,
}

impl RecordsDigest {
    pub(crate) fn add(&mut self, seq: u64, time_nanos: u64, data: &[u8]) {
        let head = [seq, time_nanos, data.len() as u64].map(u64::to_le_bytes);
        for piece in [head.as_flattened()].into_iter().chain(data.chunks(PIECE_BYTES)) {
            self.pending.extend_from_slice(piece);
            if self.pending.len() >= PIECE_BYTES {
                self.hasher.update(&self.pending[..PIECE_BYTES]);
                self.pending.drain(..PIECE_BYTES);
            }
        }
    }

    /// The digest of the records so far.
    pub(crate) fn to_hex(&self) -> String {
        self.hasher.clone().update(&self.pending).finalize().to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_is_that_of_the_documented_bytes_whatever_the_sizes_of_the_records() {
        let (mut digest, mut bytes) = (RecordsDigest::default(), Vec::new());
        for (seq, len) in (7..).zip([0, 1, PIECE_BYTES - 73, PIECE_BYTES, 3 * PIECE_BYTES + 1, 5]) {
            let data: Vec<_> = (0..len).map(|at| (at % 251) as u8).collect();
            digest.add(seq, seq * 1000, &data);
            bytes.extend([seq, seq * 1000, len as u64].into_iter().flat_map(u64::to_le_bytes));
            bytes.extend(data);
            assert_eq!(digest.to_hex(), blake3::hash(&bytes).to_string());
        }
    }
}
