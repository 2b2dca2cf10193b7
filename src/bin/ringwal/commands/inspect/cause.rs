//! Infers the likely cause of damage from the damaged bytes.

use ringwal::format::v1::{decode_either, parse_either};
use ringwal::format::{BatchError, Place, VerifiedBatch};

/// The size of a page, and of a block on most file systems.
const PAGE_BYTES: usize = 4096;
/// Number of bytes to search for a flipped bit.
pub(super) const WINDOW_BYTES: usize = 16 << 10;

/// A position where a valid batch was expected.
pub(super) struct DamageSite<'a> {
    /// The offset in the file.
    pub(super) offset: u64,
    /// The bytes from `offset` on, at most [`WINDOW_BYTES`].
    pub(super) bytes: &'a [u8],
    /// The tag of the log, if its state is known, and the segment.
    pub(super) place: Place,
    /// The first sequence numbers of the log's segments.
    pub(super) segments: &'a [u64],
    /// The expected first sequence number of the batch.
    pub(super) expected_seq: u64,
}

impl DamageSite<'_> {
    /// Describes the likely cause. The text is also the JSON field `likely`.
    pub(super) fn cause(&self) -> String {
        let bytes = self.bytes;
        if bytes.is_empty() {
            return "the file ends here: it was cut short, or the file after it is missing".into();
        }
        if bytes[..bytes.len().min(PAGE_BYTES)].iter().all(|&byte| byte == 0) {
            return "a block of zeros: the file system or the drive lost a write, or a copy has a \
                    hole"
                .into();
        }
        match decode_either(bytes, Some(&self.place)) {
            Ok(batch) => self.cause_of_order(&batch),
            Err(BatchError::OtherLog) => {
                "a block of another log: files of two logs were mixed, or \
                                          the drive wrote to a wrong place"
                    .into()
            }
            Err(error) => self.cause_of_defect(&error),
        }
    }

    /// Explains a valid batch that is out of sequence.
    fn cause_of_order(&self, batch: &VerifiedBatch<'_>) -> String {
        let (found, expected) = (batch.header().first_seq, self.expected_seq);
        if found == expected {
            return "nothing is wrong with this batch: what lies before it is missing".into();
        }
        format!(
            "the batch of record {found} lies where {expected} should: a write went to a wrong \
             place, or one was lost"
        )
    }

    fn cause_of_defect(&self, error: &BatchError) -> String {
        let other = |segment: &&u64| {
            let place = Place { segment: **segment, ..self.place };
            decode_either(self.bytes, Some(&place)).is_ok()
        };
        if let Some(segment) = self.segments.iter().find(other) {
            return format!(
                "a block of the segment that begins with record {segment}: the file was renamed, \
                 or a write went to a wrong place"
            );
        }
        if let Some((byte, bit)) = self.flipped_bit() {
            return format!(
                "one flipped bit would explain it, bit {bit} of byte {}: check the memory and the \
                 drive",
                self.offset + byte as u64
            );
        }
        match parse_either(self.bytes) {
            Ok(_) => format!("{error}: a part of the batch was overwritten or never written"),
            Err(_) => "bytes that are no batch: another program wrote here, or a write was cut \
                       short"
                .into(),
        }
    }

    /// Finds the byte and bit whose inversion makes the batch valid.
    fn flipped_bit(&self) -> Option<(usize, u8)> {
        let mut bytes = self.bytes.to_vec();
        // Search the batch, or one page if its header does not parse.
        let end = parse_either(&bytes).map_or(PAGE_BYTES as u64, |(it, _)| it.end_bytes());
        let end = usize::try_from(end).unwrap_or(usize::MAX).min(bytes.len());
        (0..end).flat_map(|byte| (0..8).map(move |bit| (byte, bit))).find(|&(byte, bit)| {
            bytes[byte] ^= 1 << bit;
            let is_valid = decode_either(&bytes, Some(&self.place)).is_ok();
            bytes[byte] ^= 1 << bit;
            is_valid
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringwal::format::encode_stand_alone;

    fn cause(bytes: &[u8], expected_seq: u64) -> String {
        let place = Place { log: Some(7), segment: 1 };
        DamageSite { offset: 4096, bytes, place, segments: &[1], expected_seq }.cause()
    }

    #[test]
    fn the_bytes_tell_what_may_have_happened() {
        let mut batch = encode_stand_alone([&b"one"[..], b"two"], 5, 0, 0).unwrap();
        assert!(cause(&batch, 4).contains("record 5 lies where 4 should"));
        assert!(cause(&[], 4).contains("the file ends here"));
        assert!(cause(&[0; 5000], 4).contains("a block of zeros"));
        assert!(cause(b"some other text, longer than a header", 4).contains("no batch"));
        batch[73] ^= 4;
        assert!(cause(&batch, 5).contains("bit 2 of byte 4169"), "{}", cause(&batch, 5));
        batch[74] ^= 4;
        assert!(cause(&batch, 5).contains("overwritten"), "{}", cause(&batch, 5));
    }
}
