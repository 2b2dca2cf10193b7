//! A [`Bookmark`] as text: its bytes in URL-safe base64.

use base64::Engine;
use base64::engine::general_purpose::{URL_SAFE, URL_SAFE_NO_PAD};
use ringwal::Bookmark;

use crate::output::json::Integer;

/// The value of `--bookmark`.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Stored {
    None,
    Bookmark(Box<Bookmark>),
}

pub(super) fn parse_stored(text: &str) -> Result<Stored, String> {
    if text.trim() == "none" {
        return Ok(Stored::None);
    }
    match parse(text) {
        Ok(bookmark) => Ok(Stored::Bookmark(Box::new(bookmark))),
        Err(cause) => Err(format!(
            "it {cause}; pass the bare string that the sink has stored, or none if it has no \
             records yet"
        )),
    }
}

/// The line that gives `bookmark` to the sink.
pub(super) fn line_of(bookmark: &Bookmark) -> String {
    format!("{{\"bookmark\":\"{}\"}}\n", URL_SAFE.encode(bookmark.to_bytes()))
}

/// The lines that take the sink back to `bookmark`.
pub(super) fn undo_lines(bookmark: &Bookmark) -> String {
    let seq = Integer(bookmark.position().seq().get());
    format!("{{\"undo_after\":{seq}}}\n{}", line_of(bookmark))
}

/// Ignores what a database column or a text stream may add or drop: blanks, a carriage return, a
/// byte order mark, and the padding of base64. The error says what `text` is instead.
pub(super) fn parse(text: &str) -> Result<Bookmark, &'static str> {
    let text = text.trim_start_matches('\u{feff}').trim().trim_end_matches('=');
    if text.is_empty() {
        return Err("is empty");
    }
    if text.contains(['"', '\'']) {
        return Err("has quotes or JSON in it");
    }
    let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| "is not a bookmark in URL-safe base64")?;
    Bookmark::from_bytes(&bytes)
        .map_err(|_| "is not a whole, unchanged bookmark, or is one of a newer ringwal")
}
