//! HTML escaping. All external text, such as paths, options and names, goes through this module.

use std::fmt::{self, Write as _};

use serde_json::Value;

/// Text escaped for element content or an attribute value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Escaped<'a>(pub(crate) &'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|c| match c {
            '&' => f.write_str("&amp;"),
            '<' => f.write_str("&lt;"),
            '>' => f.write_str("&gt;"),
            '"' => f.write_str("&quot;"),
            '\'' => f.write_str("&#39;"),
            // Control characters are invisible, and bidirectional controls reorder text.
            c if c.is_control() && c != '\n' => f.write_char('\u{fffd}'),
            '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => f.write_char('\u{fffd}'),
            c => f.write_char(c),
        })
    }
}

/// An [`Escaped`] text in which a number and its unit stay on one line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heading<'a>(pub(crate) &'a str);

const UNITS: [&str; 8] = ["B", "KiB", "MiB", "GiB", "us", "ms", "s", "%"];

impl fmt::Display for Heading<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = self.0.split(' ');
        let mut before = words.next().unwrap_or_default();
        write!(f, "{}", Escaped(before))?;
        for word in words {
            let unit = word.trim_end_matches([',', ';', '.', ')']);
            let is_unit = before.ends_with(|c: char| c.is_ascii_digit()) && UNITS.contains(&unit);
            write!(f, "{}{}", if is_unit { "&nbsp;" } else { " " }, Escaped(word))?;
            before = word;
        }
        Ok(())
    }
}

/// An [`Escaped`] text in which words between backticks are code.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Prose<'a>(pub(crate) &'a str);

impl fmt::Display for Prose<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = self.0.split('`');
        write!(f, "{}", Escaped(parts.next().unwrap_or_default()))?;
        while let Some(code) = parts.next() {
            match parts.next() {
                Some(text) => write!(f, "<code>{}</code>{}", Escaped(code), Escaped(text))?,
                None => write!(f, "`{}", Escaped(code))?,
            }
        }
        Ok(())
    }
}

/// JSON escaped so that it cannot close its `script` element.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Data<'a>(pub(crate) &'a Value);

impl fmt::Display for Data<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // These characters occur only in strings, where JSON allows `\u` escapes.
        let text = self.0.to_string();
        f.write_str(&text.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn nothing_from_outside_becomes_an_element_or_ends_one() {
        let evil = "</script><img src=x onerror='a(\"b\")'>&\u{202e}\u{7}";
        let shown = Escaped(evil).to_string();
        assert!(!shown.contains(['<', '>', '"', '\'', '\u{202e}', '\u{7}']), "{shown}");
        assert!(shown.starts_with("&lt;/script&gt;") && shown.contains("&amp;"));
        assert_eq!(Prose("a `<b>` c ` d").to_string(), "a <code>&lt;b&gt;</code> c ` d");
        let heading = Heading("<b> at 2.9 ms (median 1 s), 16 tasks").to_string();
        assert_eq!(heading, "&lt;b&gt; at 2.9&nbsp;ms (median 1&nbsp;s), 16 tasks");
        let data = Data(&json!({ "a": evil })).to_string();
        assert!(!data.contains(['<', '>', '&']), "{data}");
        let read: Value = serde_json::from_str(&data).unwrap();
        assert_eq!(read["a"], evil);
    }
}
