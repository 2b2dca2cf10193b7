//! Escapes the characters with which untrusted text could control a terminal, or split a line.

use std::borrow::Cow;
use std::fmt;

/// Displays bytes with control characters escaped, except for tabs.
///
/// Characters are escaped as in JSON (`\r`, `\u001b`), so JSON stays valid and keeps its value.
/// Bytes that are not UTF-8 are shown as `\xff`. Backslashes are left alone, so escaping twice
/// changes nothing, and the result is for reading only: it cannot be decoded.
#[derive(Clone, Copy, Debug)]
pub struct Escaped<'a> {
    bytes: &'a [u8],
    keeps_newlines: bool,
}

impl<'a> Escaped<'a> {
    /// Keeps newlines.
    pub fn lines(bytes: &'a [u8]) -> Escaped<'a> {
        Escaped { bytes, keeps_newlines: true }
    }

    /// Escapes newlines too, so that one record cannot look like several.
    pub fn one_line(bytes: &'a [u8]) -> Escaped<'a> {
        Escaped { bytes, keeps_newlines: false }
    }
}

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let needs_escape = |c: char| is_control(c) && !(c == '\n' && self.keeps_newlines);
        for chunk in self.bytes.utf8_chunks() {
            let mut rest = chunk.valid();
            while let Some((at, control)) = rest.char_indices().find(|(_, c)| needs_escape(*c)) {
                f.write_str(&rest[..at])?;
                match control {
                    '\n' | '\r' => write!(f, "{}", control.escape_default())?,
                    _ => write!(f, "\\u{:04x}", u32::from(control))?,
                }
                rest = &rest[at + control.len_utf8()..];
            }
            write!(f, "{rest}{}", chunk.invalid().escape_ascii())?;
        }
        Ok(())
    }
}

/// Returns whether `c` is a C0 or C1 control other than tab, DEL, a bidirectional control, or a
/// Unicode line or paragraph separator.
pub fn is_control(c: char) -> bool {
    let is_bidi = matches!(
        c,
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
    );
    (c.is_control() && c != '\t') || is_bidi || matches!(c, '\u{2028}' | '\u{2029}')
}

/// Escapes the characters that JSON allows in a string, but at which some readers end a line, such
/// as Node's `readline`. `json` is JSON, or a part of one of its strings. [`Escaped`] covers them
/// too, but is too slow for every record.
#[inline]
pub fn without_line_separators(json: &str) -> Cow<'_, str> {
    let mut json = Cow::Borrowed(json);
    if !json.is_ascii() {
        for (raw, escape) in
            [("\u{85}", r"\u0085"), ("\u{2028}", r"\u2028"), ("\u{2029}", r"\u2029")]
        {
            if json.contains(raw) {
                json = Cow::Owned(json.replace(raw, escape));
            }
        }
    }
    json
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_and_invalid_bytes_are_escaped_and_text_is_kept() {
        let bytes = ["é\t\\ 日本\x1b[2J\r\n\0\x7f\u{9b}\u{202e}".as_bytes(), b"\x9b\xc2"].concat();
        let escaped = "é\t\\ 日本\\u001b[2J\\r\\n\\u0000\\u007f\\u009b\\u202e\\x9b\\xc2";
        assert_eq!(Escaped::one_line(&bytes).to_string(), escaped);
        assert_eq!(Escaped::lines(&bytes).to_string(), escaped.replace("\\n", "\n"));
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let text: String = ('\0'..='\u{2100}').collect();
        let json = Escaped::lines(serde_json::to_string(&text).unwrap().as_bytes()).to_string();
        assert!(!json.contains(is_control));
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }
}
