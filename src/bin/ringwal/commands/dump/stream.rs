//! Selects the records of one stream.

use std::cell::Cell;

use ringwal::Record;
use ringwal::streams::{Step, StreamId};

/// The options for a log of streams.
#[derive(Debug, clap::Args)]
pub(crate) struct StreamArgs {
    /// Print only this stream, given by number or name.
    ///
    /// The output is the stream's history in log order, including truncations, truncated records
    /// and copies made by compaction. Put a name that consists of digits in double quotes: '"7"'. A
    /// quoted name may contain the escapes that `stat` prints.
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    pub(super) stream: Option<StreamId>,
    /// Print only the stream's records with this index, and their copies.
    #[arg(long, value_name = "N", requires = "stream")]
    index: Option<u64>,
    #[arg(skip)]
    is_seen: Cell<bool>,
}

impl StreamArgs {
    pub(super) fn chooses(&self, record: &Record) -> bool {
        let Some(wanted) = &self.stream else { return true };
        let Some((id, step)) = Step::of(record.data()) else { return false };
        let has = |wanted| match step {
            Step::Record { index, .. } | Step::Copy { index, .. } => index == wanted,
            _ => false,
        };
        self.is_seen.update(|is_seen| is_seen || id == *wanted);
        id == *wanted && self.index.is_none_or(has)
    }

    /// Describes the requested stream or record, for a dump that has printed nothing.
    pub(super) fn unseen(&self) -> Option<String> {
        let id = self.stream.as_ref()?;
        Some(match self.index.filter(|_| self.is_seen.get()) {
            Some(index) => format!("record {index} of stream {id}"),
            None => format!("stream {id}"),
        })
    }
}

fn parse_id(text: &str) -> Result<StreamId, &'static str> {
    if let Some(quoted) = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        let name = unescape(quoted).ok_or(r"unknown escape; write \\ for a backslash")?;
        return Ok(name.as_str().into());
    }
    let number = text.parse().ok().filter(|_| !text.starts_with('+'));
    Ok(number.map_or_else(|| text.into(), StreamId::Number))
}

/// Reverses the escaping in a displayed [`StreamId`].
fn unescape(mut text: &str) -> Option<String> {
    let mut name = String::new();
    while let Some((plain, escape)) = text.split_once('\\') {
        name.push_str(plain);
        let (char, rest) = match escape.split_at_checked(1)? {
            ("u", rest) => {
                let (digits, rest) = rest.strip_prefix('{')?.split_once('}')?;
                (char::from_u32(u32::from_str_radix(digits, 16).ok()?)?, rest)
            }
            (letter, rest) => ("\0\t\r\n\\\"".chars().nth("0trn\\\"".find(letter)?)?, rest),
        };
        name.push(char);
        text = rest;
    }
    Some(name + text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_taken_as_it_is_printed() {
        for name in ["7", r"a\b", "\"q\" 'q'", "\0\t\r\n", "e\u{301}\u{7f}", r"\u{41}"] {
            let id = StreamId::from(name);
            assert_eq!(parse_id(&id.to_string()), Ok(id));
        }
        assert_eq!((parse_id("49"), parse_id("+49")), (Ok(49.into()), Ok("+49".into())));
        for bad in [r#""\""#, r#""\x""#, r#""\u{d800}""#, "\"\\\u{e9}\""] {
            assert!(parse_id(bad).is_err(), "{bad}");
        }
    }
}
