//! How records are framed and printed.

use clap::ValueEnum;
use ringwal::Kind;

/// The options of the commands that print records.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct StyleArgs {
    /// Output format [default: by the kind of log; raw with --framing].
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// Framing of raw records [default: lines].
    #[arg(long, value_enum)]
    framing: Option<Framing>,
    /// Show when each record was written: as time_nanos in JSON, and otherwise in UTC at the start
    /// of its line.
    #[arg(long)]
    timestamps: bool,
}

impl StyleArgs {
    /// Fails if the options contradict each other.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.timestamps && self.has_lengths() {
            let told = "--framing len32 has no place for a time: remove --timestamps, or use \
                        --format jsonl without --framing";
            return Err(told.to_owned());
        }
        Ok(())
    }

    /// Whether the options ask for a length before each record.
    pub(crate) fn has_lengths(&self) -> bool {
        self.framing == Some(Framing::Len32)
    }

    /// The options that print the same records as lines, each after a space.
    pub(crate) fn options_for_lines(&self) -> String {
        let format = if self.has_lengths() { Some(Format::Jsonl) } else { self.format };
        let mut options = String::new();
        if let Some(format) = format.and_then(|format| format.to_possible_value()) {
            options += &format!(" --format {}", format.get_name());
        }
        if self.framing == Some(Framing::Lines) {
            options += " --framing lines";
        }
        if self.timestamps {
            options += " --timestamps";
        }
        options
    }

    /// Whether the options ask for nothing but JSON.
    pub(crate) fn may_be_json(&self) -> bool {
        self.framing.is_none() && self.format.is_none_or(Format::is_json)
    }

    /// The style for a log of this kind.
    pub(crate) fn of(&self, kind: Option<Kind>) -> Style {
        Style {
            format: Format::chosen(self.format, self.framing, kind),
            framing: self.framing.unwrap_or(Framing::Lines),
            has_times: self.timestamps,
        }
    }
}

/// How each record is written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Style {
    pub(crate) format: Format,
    pub(crate) framing: Framing,
    pub(crate) has_times: bool,
}

impl Style {
    /// Whether a record with these bytes would take several lines, without an option that asks for
    /// that.
    pub(crate) fn would_split(self, data: &[u8]) -> bool {
        self.format == Format::Text && data.contains(&b'\n')
    }
}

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
    /// One JSON object per record of a key-value log: seq, op (put, delete or copy), key and value.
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
    pub(crate) fn is_json(self) -> bool {
        !matches!(self, Format::Raw | Format::Text | Format::Digest)
    }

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
