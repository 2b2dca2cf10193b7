//! Shows bytes as hexadecimal digits.

use std::fmt;

/// Two lowercase digits for each byte. It allocates nothing, because a record may be large.
pub fn hex(bytes: &[u8]) -> impl fmt::Display {
    const_hex::display(bytes)
}
