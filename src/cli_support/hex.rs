//! Shows bytes as hexadecimal digits.

use std::fmt;

/// Two lowercase digits for each byte. It allocates nothing, because a record may be large.
pub fn hex(bytes: &[u8]) -> impl fmt::Display {
    fmt::from_fn(move |f| bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}")))
}
