//! Hex dump.

use std::fmt::{self, Write};

/// Bytes in rows of 16, with their offsets and as text.
pub(super) struct Hex<'a> {
    pub(super) bytes: &'a [u8],
    /// The offset of the first byte in its file.
    pub(super) at: u64,
}

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (row, bytes) in self.bytes.chunks(16).enumerate() {
            let mut hex = String::new();
            for (index, byte) in bytes.iter().enumerate() {
                write!(hex, "{}{byte:02x}", if index == 8 { "  " } else { " " })?;
            }
            let show = |&byte: &u8| match byte {
                b' '..=b'~' => char::from(byte),
                _ => '.',
            };
            let text: String = bytes.iter().map(show).collect();
            writeln!(f, "  {:>12} {hex:<49}  {text}", self.at + 16 * row as u64)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_have_16_bytes_and_their_text() {
        let shown = Hex { bytes: b"RWAL\x02 and fourteen", at: 4096 }.to_string();
        let rows: Vec<_> = shown.lines().collect();
        assert_eq!(rows.len(), 2);
        assert!(rows[0].starts_with("          4096  52 57 41 4c 02 20 61 6e  64"), "{shown}");
        assert!(rows[0].ends_with("  RWAL. and fourte") && rows[1].ends_with("  en"), "{shown}");
    }
}
