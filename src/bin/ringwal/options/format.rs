//! How records are framed and printed.

use clap::ValueEnum;
use ringwal::Kind;

/// The framing of records in a byte stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Framing {
    /// One record per line. Only the newline is framing; the last line may omit it.
    Lines,
    /// A 4-byte little-endian length before each record.
    Len32,
}

/// How records are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// The exact bytes, framed according to --framing.
    Raw,
    /// One JSON object per record: seq, bytes, and text (hex if it is not UTF-8).
    Jsonl,
    /// `SEQ DIGEST`: the first 16 hex digits of the BLAKE3 hash of the bytes, as --acks prints it.
    Digest,
    /// One JSON object per event of an event log: seq and the event's four fields.
    Events,
    /// One JSON object per put or delete of a key-value log: seq, op, key and value.
    Kv,
    /// One JSON object per record of a log of streams: seq, stream, step, index and data.
    Streams,
    /// One JSON object per record of a state machine: seq, type, and for a command its number,
    /// version and content.
    Machine,
    /// The default for a raw log: [`Format::Raw`] in lines, but escaped on a terminal.
    #[value(skip)]
    Text,
}

impl Format {
    /// Returns the requested format. Without one, a framing implies raw output, and otherwise the
    /// kind of log decides.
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
            (None, None, Some(Kind::Machine)) => Format::Machine,
            (None, None, _) => Format::Text,
            (None, Some(_), _) => Format::Raw,
        }
    }
}
