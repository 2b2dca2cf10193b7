//! Random bytes from the operating system, for ids, salts and secrets. Any thread may call.

use std::io;

use crate::error::{Error, Result};

pub(crate) fn random_bytes<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| {
        Error::io("get random bytes", "this machine", io::Error::other(error.to_string()))
    })?;
    Ok(bytes)
}
