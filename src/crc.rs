//! CRC-32C, with a fast path for x86-64.
//!
//! The checksum is a large part of an append's CPU time. The `crc32c` crate is tuned for long
//! input, and is much slower than this code for records of up to 16 KiB. Both give the same result.

#![allow(unsafe_code)]

/// Extends `crc` over `bytes`. The initial value is 0.
#[inline]
pub(crate) fn append(crc: u32, bytes: &[u8]) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("sse4.2") {
        if bytes.len() < 3 * STRIPE_BYTES {
            // SAFETY: the processor has SSE 4.2.
            return unsafe { append_short(crc, bytes) };
        }
        if is_x86_feature_detected!("pclmulqdq") {
            // SAFETY: the processor has SSE 4.2 and PCLMULQDQ.
            return unsafe { append_striped(crc, bytes) };
        }
    }
    crc32c::crc32c_append(crc, bytes)
}

#[cfg(target_arch = "x86_64")]
const STRIPE_BYTES: usize = 112;

/// The CRC instruction has a latency of three cycles, so three stripes are processed at once. A
/// carry-less multiplication then advances the first two results past the stripes after them.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "sse4.2,pclmulqdq")]
fn append_striped(crc: u32, bytes: &[u8]) -> u32 {
    use std::arch::x86_64::{
        _mm_clmulepi64_si128, _mm_crc32_u64, _mm_cvtsi64_si128, _mm_cvtsi128_si64,
    };

    /// x^(8 * bytes - 33) modulo the polynomial, with reflected bits. The multiplication and the
    /// reduction contribute the other 33 powers.
    const fn factor(bytes: usize) -> i64 {
        let (mut power, mut left) = (1 << 31, 8 * bytes - 33);
        while left > 0 {
            (power, left) = ((power >> 1) ^ ((power & 1) * 0x82f6_3b78), left - 1);
        }
        power
    }
    let advance = |crc: u64, factor: i64| {
        let (crc, factor) = (_mm_cvtsi64_si128(crc as i64), _mm_cvtsi64_si128(factor));
        _mm_crc32_u64(0, _mm_cvtsi128_si64(_mm_clmulepi64_si128(crc, factor, 0)) as u64)
    };
    const LONGS: usize = STRIPE_BYTES / 8;
    let (blocks, rest) = bytes.as_chunks::<{ 3 * STRIPE_BYTES }>();
    let crc = blocks.iter().fold(u64::from(!crc), |crc, block| {
        let (longs, mut crcs) = (block.as_chunks().0, [crc, 0, 0]);
        for at in 0..LONGS {
            for (stripe, crc) in crcs.iter_mut().enumerate() {
                *crc = _mm_crc32_u64(*crc, u64::from_le_bytes(longs[stripe * LONGS + at]));
            }
        }
        advance(crcs[0], const { factor(2 * STRIPE_BYTES) })
            ^ advance(crcs[1], const { factor(STRIPE_BYTES) })
            ^ crcs[2]
    });
    append_short(!(crc as u32), rest)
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
