//! Random numbers, from the operating system or from a seed. Any thread may call.

use std::io;

use crate::error::{Error, Result};

/// Bytes from the operating system, for ids, salts and secrets.
pub(crate) fn random_bytes<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| {
        Error::io("get random bytes", "this machine", io::Error::other(error.to_string()))
    })?;
    Ok(bytes)
}

/// The SplitMix64 generator, for simulations and benchmarks. It has a full period, accepts any
/// seed, and has the same output on every machine.
#[cfg(any(test, feature = "internals"))]
#[cfg_attr(not(feature = "internals"), allow(unreachable_pub, reason = "the feature exports it"))]
#[inline]
pub fn splitmix64(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut mixed = *state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
