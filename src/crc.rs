//! CRC-32C, with a fast path for x86-64 and AArch64.
//!
//! The checksum is a large part of the CPU time of appends and scans. On x86-64, this code is 1.5
//! to 3.3 times as fast as version 0.6.9 of the `crc32c` crate. On AArch64, the crate makes a
//! function call for every 8 bytes, unless the whole program is compiled for a processor with CRC
//! instructions. It serves the other processors, and gives the same result.

#![allow(unsafe_code)]

/// Extends `crc` over `bytes`. The initial value is 0.
#[inline]
pub(crate) fn append(crc: u32, bytes: &[u8]) -> u32 {
    #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
    if cpu::has_crc() {
        if bytes.len() >= hardware::BLOCK_BYTES && cpu::has_multiply() {
            // SAFETY: the processor has CRC instructions and carry-less multiplication.
            return !unsafe { hardware::striped(!crc, bytes) };
        }
        // SAFETY: the processor has CRC instructions.
        return !unsafe { hardware::serial(!crc, bytes) };
    }
    crc32c::crc32c_append(crc, bytes)
}

/// The index of the first record whose stated CRC is not that of its 32-bit length and its bytes.
pub(crate) fn first_mismatch<'a>(records: impl Iterator<Item = (u32, &'a [u8])>) -> Option<u32> {
    #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
    if cpu::has_crc() && cpu::has_multiply() {
        // SAFETY: the processor has CRC instructions and carry-less multiplication.
        return unsafe { hardware::first_mismatch(records) };
    }
    let crc_of = |bytes: &[u8]| append(append(0, &(bytes.len() as u32).to_le_bytes()), bytes);
    (0..).zip(records).find(|(_, (stated, bytes))| crc_of(bytes) != *stated).map(|(at, _)| at)
}

#[cfg(target_arch = "x86_64")]
mod cpu {
    use std::arch::x86_64::{
        _mm_clmulepi64_si128, _mm_crc32_u64, _mm_cvtsi64_si128, _mm_cvtsi128_si64,
    };
    pub(super) use std::arch::x86_64::{_mm_crc32_u8 as crc_u8, _mm_crc32_u32 as crc_u32};

    /// The type of a CRC between two steps of 8 bytes. A conversion would lengthen each step.
    pub(super) type Running = u64;

    #[inline]
    pub(super) fn has_crc() -> bool {
        is_x86_feature_detected!("sse4.2")
    }

    #[inline]
    pub(super) fn has_multiply() -> bool {
        is_x86_feature_detected!("pclmulqdq")
    }

    #[inline]
    #[target_feature(enable = "sse4.2")]
    pub(super) fn crc_u64(crc: Running, long: u64) -> Running {
        _mm_crc32_u64(crc, long)
    }

    #[inline]
    #[target_feature(enable = "pclmulqdq")]
    pub(super) fn multiply(crc: Running, factor: u64) -> u64 {
        let crc = _mm_cvtsi64_si128(crc as i64);
        let factor = _mm_cvtsi64_si128(factor as i64);
        _mm_cvtsi128_si64(_mm_clmulepi64_si128(crc, factor, 0)) as u64
    }
}

#[cfg(target_arch = "aarch64")]
mod cpu {
    pub(super) use std::arch::aarch64::{
        __crc32cb as crc_u8, __crc32cd as crc_u64, __crc32cw as crc_u32,
    };
    use std::arch::is_aarch64_feature_detected;

    pub(super) type Running = u32;

    #[inline]
    pub(super) fn has_crc() -> bool {
        is_aarch64_feature_detected!("crc")
    }

    /// The feature `aes` includes PMULL.
    #[inline]
    pub(super) fn has_multiply() -> bool {
        is_aarch64_feature_detected!("aes")
    }

    #[inline]
    #[target_feature(enable = "aes")]
    pub(super) fn multiply(crc: Running, factor: u64) -> u64 {
        std::arch::aarch64::vmull_p64(u64::from(crc), factor) as u64
    }
}

/// These functions take and return the CRC's register, which is the inverse of the CRC.
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
#[allow(clippy::unnecessary_cast, clippy::useless_conversion, reason = "`Running` varies")]
mod hardware {
    use super::cpu::{Running, crc_u8, crc_u32, crc_u64, multiply};

    const STRIPE_BYTES: usize = 112;
    pub(super) const BLOCK_BYTES: usize = 3 * STRIPE_BYTES;

    /// The loop makes no call for a short record, and no record depends on the one before it. The
    /// processor therefore interleaves the CRCs of several records.
    #[cfg_attr(target_arch = "x86_64", target_feature(enable = "sse4.2,pclmulqdq"))]
    #[cfg_attr(target_arch = "aarch64", target_feature(enable = "crc,aes"))]
    pub(super) fn first_mismatch<'a>(
        records: impl Iterator<Item = (u32, &'a [u8])>,
    ) -> Option<u32> {
        for (index, (stated, bytes)) in (0..).zip(records) {
            let crc = crc_u32(!0, bytes.len() as u32);
            let crc =
                if bytes.len() < BLOCK_BYTES { serial(crc, bytes) } else { striped(crc, bytes) };
            if !crc != stated {
                return Some(index);
            }
        }
        None
    }

    /// The CRC instruction has a latency of up to three cycles, so three stripes are processed at
    /// once. Carry-less multiplications then advance each result past the stripes after it.
    #[cfg_attr(target_arch = "x86_64", target_feature(enable = "sse4.2,pclmulqdq"))]
    #[cfg_attr(target_arch = "aarch64", target_feature(enable = "crc,aes"))]
    pub(super) fn striped(crc: u32, bytes: &[u8]) -> u32 {
        /// x^(8 * bytes - 33) modulo the polynomial, with reflected bits. The multiplication and
        /// the reduction contribute the other 33 powers.
        const fn factor(bytes: usize) -> u64 {
            let mut power = 1 << 31;
            let mut left = 8 * bytes - 33;
            while left > 0 {
                power = (power >> 1) ^ ((power & 1) * 0x82f6_3b78);
                left -= 1;
            }
            power
        }
        const LONGS: usize = STRIPE_BYTES / 8;
        let (blocks, rest) = bytes.as_chunks::<BLOCK_BYTES>();
        let mut crc = Running::from(crc);
        for block in blocks {
            // Every stripe starts from zero, so that a block need not wait for the one before it.
            let longs = block.as_chunks().0;
            let mut crcs = [0; 3];
            for at in 0..LONGS {
                for (stripe, crc) in crcs.iter_mut().enumerate() {
                    *crc = crc_u64(*crc, u64::from_le_bytes(longs[stripe * LONGS + at]));
                }
            }
            let advanced = multiply(crc, const { factor(BLOCK_BYTES) })
                ^ multiply(crcs[0], const { factor(2 * STRIPE_BYTES) })
                ^ multiply(crcs[1], const { factor(STRIPE_BYTES) });
            crc = crc_u64(0, advanced) ^ crcs[2];
        }
        serial(crc as u32, rest)
    }

    #[inline]
    #[cfg_attr(target_arch = "x86_64", target_feature(enable = "sse4.2"))]
    #[cfg_attr(target_arch = "aarch64", target_feature(enable = "crc"))]
    pub(super) fn serial(crc: u32, bytes: &[u8]) -> u32 {
        let (longs, rest) = bytes.as_chunks();
        let (words, rest) = rest.as_chunks();
        let mut crc = Running::from(crc);
        for long in longs {
            crc = crc_u64(crc, u64::from_le_bytes(*long));
        }
        let mut crc = crc as u32;
        for word in words {
            crc = crc_u32(crc, u32::from_le_bytes(*word));
        }
        for byte in rest {
            crc = crc_u8(crc, *byte);
        }
        crc
    }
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

    #[test]
    fn the_first_record_with_a_wrong_checksum_is_found_at_every_length() {
        let bytes: Vec<u8> = (0..800_u32).map(|at| (at * at % 251) as u8).collect();
        let record = |len: u32| {
            let bytes = &bytes[..len as usize];
            (crc32c::crc32c_append(crc32c::crc32c(&len.to_le_bytes()), bytes), bytes)
        };
        let mut records: Vec<_> = (0..800).map(record).collect();
        assert_eq!(super::first_mismatch(records.iter().copied()), None);
        for wrong in (0..800).rev().step_by(7) {
            records[wrong as usize].0 ^= 1;
            assert_eq!(super::first_mismatch(records.iter().copied()), Some(wrong));
        }
    }
}
