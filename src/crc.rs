//! CRC-32C, with a fast path for short input.
//!
//! The `crc32c` crate is tuned for long input; its setup costs more than the checksum of a small
//! record. Both paths give the same result.

#![allow(unsafe_code)]

/// From this length on, `crc32c` is faster because it processes three streams in parallel.
#[cfg(target_arch = "x86_64")]
const LONG_BYTES: usize = 768;

/// Extends `crc` over `bytes`. The initial value is 0.
#[inline]
pub(crate) fn append(crc: u32, bytes: &[u8]) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if bytes.len() < LONG_BYTES && is_x86_feature_detected!("sse4.2") {
        // SAFETY: the processor has SSE 4.2.
        return unsafe { append_short(crc, bytes) };
    }
    crc32c::crc32c_append(crc, bytes)
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "sse4.2")]
fn append_short(crc: u32, bytes: &[u8]) -> u32 {
    use std::arch::x86_64::{_mm_crc32_u8, _mm_crc32_u32, _mm_crc32_u64};

    let (longs, rest) = bytes.as_chunks();
    let (words, rest) = rest.as_chunks();
    let crc = u64::from(!crc);
    let crc = longs.iter().fold(crc, |crc, long| _mm_crc32_u64(crc, u64::from_le_bytes(*long)));
    let crc = crc as u32;
    let crc = words.iter().fold(crc, |crc, word| _mm_crc32_u32(crc, u32::from_le_bytes(*word)));
    !rest.iter().fold(crc, |crc, byte| _mm_crc32_u8(crc, *byte))
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_length_and_alignment_has_the_checksum_of_the_crate() {
        let bytes: Vec<u8> = (0..1024_u32).map(|at| (at * at % 251) as u8).collect();
        for (from, len) in (0..8).flat_map(|from| (0..1000).map(move |len| (from, len))) {
            let (bytes, before) = (&bytes[from..][..len], crc32c::crc32c(&bytes[..from]));
            assert_eq!(super::append(before, bytes), crc32c::crc32c_append(before, bytes), "{len}");
        }
        // The check value of RFC 3720's polynomial.
        assert_eq!(super::append(0, b"123456789"), 0xe306_9283);
    }
}
