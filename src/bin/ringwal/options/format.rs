//! How records are framed and printed.

use clap::ValueEnum;
use ringwal::Kind;

/// The framing of records in a byte stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Framing {
    /// One record per line, any bytes, without the newline; the last line may lack it.
    Lines,
    /// A 4-byte little-endian length before each record.
    Len32,
}

/// How records are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// The bytes, framed according to --framing.
    Raw,
    /// A JSON object per record: seq, bytes, and text, or hex if it is not UTF-8.
    Jsonl,
    /// `SEQ DIGEST`: the first 16 hex digits of the BLAKE3 hash of the bytes, as --acks prints it.
    Digest,
    /// A JSON object per event of an event log: seq and its four fields.
    Events,
    /// A JSON object per put or delete of a key-value log: seq, op, key and value.
    Kv,
    /// A JSON object per record of a log of streams: seq, stream, step, index and data.
    Streams,
    /// The default for a raw log: [`Format::Raw`] in lines, but escaped on a terminal.
    #[value(skip)]
    Text,
}

impl Format {
    /// The format that was asked for; else the one of the log's kind, unless a framing was.
    pub(crate) fn chosen(
        format: Option<Format>,
        framing: Option<Framing>,
        kind: Option<Kind>,
    ) -> Format {
        match (format, framing, kind) {
            (Some(format), ..) => format,
            (None, None, Some(Kind::Events)) => Format::Events,
            (None, None, Some(Kind::Kv)) => Format::Kv,
            (None, None, Some(Kind::Streams)) => Format::Streams,
            (None, None, _) => Format::Text,
            (None, Some(_), _) => Format::Raw,
        }
    }
}
