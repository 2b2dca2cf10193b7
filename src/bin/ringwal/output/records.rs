//! Prints records to standard output in each of the formats.

use std::fmt;
use std::io::{self, Write};
use std::path::Path;

use ringwal::cli_support::escape::Escaped;
use ringwal::cli_support::hex::hex;
use ringwal::cli_support::time;
use ringwal::format::machine::Entry;
use ringwal::kv::KvRecord;
use ringwal::streams::{Step, StreamId};
use ringwal::wal::format::EventRecord;
use ringwal::{Error, Record, Result};

use crate::options::format::{Format, Framing, Style};
use crate::output::exit::Failure;
use crate::output::json::{Integer, LineHead, Weight, write_string};
use crate::output::machine::write_entry;
use crate::output::stdio::{say_also, stdout_is_terminal, unless_closed};
use crate::output::whole_records::RecordWriter;

/// The first 16 hex digits of the BLAKE3 hash of a record, as acknowledgements and `--format
/// digest` show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Digest([u8; 8]);

impl Digest {
    pub(crate) fn of(bytes: &[u8]) -> Digest {
        let mut digest = [0; 8];
        digest.copy_from_slice(&blake3::hash(bytes).as_bytes()[..8]);
        Digest(digest)
    }

    /// Writes `SEQ DIGEST` and a newline.
    pub(crate) fn write_line(self, out: &mut impl Write, seq: ringwal::Seq) -> io::Result<()> {
        writeln!(out, "{seq} {self}")
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", hex(&self.0))
    }
}

/// Prints records in `format`. Returns whether standard output still has a reader.
pub(crate) fn print_records(
    records: impl Iterator<Item = Result<Record>>,
    dir: &Path,
    format: Format,
    framing: Framing,
) -> Result<bool, Failure> {
    let style = Style { format, framing, has_times: false };
    print_each(records, |out, record| write_formatted(out, record, dir, style))
}

/// Prints each record with `show`, and returns whether standard output still has a reader. A closed
/// pipe is not an error, because `dump | head` is common.
pub(crate) fn print_each(
    records: impl Iterator<Item = Result<Record>>,
    mut show: impl FnMut(&mut dyn Write, &Record) -> Result<io::Result<()>, Failure>,
) -> Result<bool, Failure> {
    print_through(RecordWriter::new(), records, |out, record| show(out, record))
}

/// [`print_each`] for a caller that chooses the writer, or needs its offset.
pub(crate) fn print_through(
    mut out: RecordWriter,
    records: impl Iterator<Item = Result<Record>>,
    mut show: impl FnMut(&mut RecordWriter, &Record) -> Result<io::Result<()>, Failure>,
) -> Result<bool, Failure> {
    for record in records {
        let shown = record.map_err(Failure::from).and_then(|record| {
            out.pass(&record);
            show(&mut out, &record)
        });
        match shown {
            Ok(written) => {
                let written = written.and_then(|()| out.end_record());
                if !unless_closed(written).map_err(|error| out.failure(error))? {
                    return Ok(false);
                }
            }
            Err(failure) => {
                // Flush the records that precede the error.
                if let Err(error) = unless_closed(out.flush()) {
                    say_also(format_args!("ringwal: {}", out.failure(error)));
                }
                return Err(failure);
            }
        }
    }
    unless_closed(out.flush()).map_err(|error| out.failure(error))
}

/// Writes a record to `out`, which leads to standard output. On a terminal, only [`Format::Raw`]
/// leaves control characters unescaped.
pub(crate) fn write_formatted(
    out: &mut dyn Write,
    record: &Record,
    dir: &Path,
    style: Style,
) -> Result<io::Result<()>, Failure> {
    if style.format == Format::Raw || !stdout_is_terminal() {
        return write_verbatim(out, record, dir, style);
    }
    if style.format == Format::Text {
        let text = Escaped::one_line(record.data());
        return Ok(write_time(out, record, style).and_then(|()| writeln!(out, "{text}")));
    }
    // JSON escapes only the C0 controls and the line separators.
    let mut line = Vec::new();
    let written = write_verbatim(&mut line, record, dir, style)?;
    Ok(written.and_then(|()| write!(out, "{}", Escaped::lines(&line))))
}

/// Begins a line that is not JSON with the record's time, if the style has times.
fn write_time(out: &mut dyn Write, record: &Record, style: Style) -> io::Result<()> {
    if style.has_times && !style.format.is_json() {
        write!(out, "{} ", time::show(record.time_nanos()))?;
    }
    Ok(())
}

/// Writes a record to `out`, which does not lead to a terminal.
pub(crate) fn write_verbatim(
    mut out: &mut dyn Write,
    record: &Record,
    dir: &Path,
    style: Style,
) -> Result<io::Result<()>, Failure> {
    if let Err(error) = write_time(out, record, style) {
        return Ok(Err(error));
    }
    let data = record.data();
    let time_nanos = style.has_times.then(|| record.time_nanos());
    let head = LineHead { seq: record.seq().get(), time_nanos };
    Ok(match style.format {
        Format::Events => {
            let event = EventRecord::from_record(record, dir).map_err(|error| match error {
                Error::NotALog { reason, .. } => {
                    Failure::Request(format!("{reason}: use a different --format"))
                }
                other => other.into(),
            })?;
            write_event(out, head, &event)
        }
        Format::Kv => write_pair(out, head, data),
        Format::Streams => write_step(out, head, data),
        Format::Machine => match Entry::parse(data) {
            Some(entry) => write_entry(out, head, entry),
            None => write_json(out, head, data),
        },
        Format::Jsonl => write_json(out, head, data),
        Format::Digest => Digest::of(data).write_line(&mut out, record.seq()),
        Format::Text => write_raw(out, data, Framing::Lines),
        Format::Raw => write_raw(out, data, style.framing),
    })
}

fn write_raw(out: &mut dyn Write, data: &[u8], framing: Framing) -> io::Result<()> {
    match framing {
        Framing::Lines => {
            out.write_all(data)?;
            out.write_all(b"\n")
        }
        Framing::Len32 => {
            let length = u32::try_from(data.len()).map_err(io::Error::other)?;
            out.write_all(&length.to_le_bytes())?;
            out.write_all(data)
        }
    }
}

fn write_json(out: &mut dyn Write, head: LineHead, data: &[u8]) -> io::Result<()> {
    write!(out, r#"{{{head},"bytes":{},"#, data.len())?;
    write_bytes(out, ("text", "hex"), data)?;
    out.write_all(b"}\n")
}

/// Writes a field named `text_name`, or `hex_name` in hex if the bytes are not UTF-8.
fn write_bytes(
    out: &mut dyn Write,
    (text_name, hex_name): (&str, &str),
    bytes: &[u8],
) -> io::Result<()> {
    match std::str::from_utf8(bytes) {
        Ok(text) => {
            write!(out, "\"{text_name}\":")?;
            write_string(out, text)
        }
        Err(_) => write!(out, "\"{hex_name}\":\"{}\"", hex(bytes)),
    }
}

/// Writes a record of a key-value log. Other records fall back to [`write_json`].
fn write_pair(out: &mut dyn Write, head: LineHead, data: &[u8]) -> io::Result<()> {
    let (op, key, value) = match KvRecord::parse(data) {
        Some(KvRecord::Put { key, value }) => ("put", key, Some(value)),
        Some(KvRecord::Delete { key }) => ("delete", key, None),
        Some(KvRecord::Copy { key, value }) => ("copy", key, Some(value)),
        None => return write_json(out, head, data),
    };
    write!(out, r#"{{{head},"op":"{op}","#)?;
    write_bytes(out, ("key", "key_hex"), key)?;
    if let Some(value) = value {
        out.write_all(b",")?;
        write_bytes(out, ("value", "value_hex"), value)?;
    }
    out.write_all(b"}\n")
}

/// A step of a stream, as every command names it.
pub(crate) struct StepFields<'a> {
    pub(crate) name: &'static str,
    pub(crate) index: Option<u64>,
    data: Option<&'a [u8]>,
}

impl StepFields<'_> {
    pub(crate) fn of(step: Step<'_>) -> StepFields<'_> {
        let (name, index, data) = match step {
            Step::Record { index, data } => ("record", Some(index), Some(data)),
            Step::Beginning { first, meta } => ("beginning", Some(first), Some(meta)),
            Step::End { next } => ("end", Some(next), None),
            Step::Deletion => ("deletion", None, None),
            Step::Copy { index, data } => ("copy", Some(index), Some(data)),
            Step::BeginningCopy { first, meta } => ("beginning_copy", Some(first), Some(meta)),
        };
        StepFields { name, index, data }
    }
}

/// Writes a record of a log of streams. Other records fall back to [`write_json`].
fn write_step(out: &mut dyn Write, head: LineHead, data: &[u8]) -> io::Result<()> {
    let Some((stream, step)) = Step::of(data) else { return write_json(out, head, data) };
    write!(out, r#"{{{head},"stream":"#)?;
    match &stream {
        StreamId::Number(number) => write!(out, "{}", Integer(*number))?,
        StreamId::Name(name) => write_string(out, name)?,
    }
    let StepFields { name, index, data } = StepFields::of(step);
    write!(out, r#","step":"{name}""#)?;
    if let Some(index) = index {
        write!(out, r#","index":{}"#, Integer(index))?;
    }
    if let Some(data) = data {
        write!(out, r#","bytes":{},"#, data.len())?;
        write_bytes(out, ("text", "hex"), data)?;
    }
    out.write_all(b"}\n")
}

fn write_event(out: &mut dyn Write, head: LineHead, event: &EventRecord) -> io::Result<()> {
    let EventRecord { entity_id, signal_type, weight, timestamp_nanos } = event;
    let (entity_id, weight) = (Integer(*entity_id), Weight(*weight));
    let timestamp_nanos = Integer(*timestamp_nanos);
    writeln!(
        out,
        "{{{head},\"entity_id\":{entity_id},\"signal_type\":{signal_type},\
         \"weight\":{weight},\"timestamp_nanos\":{timestamp_nanos}}}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(seq: u64) -> LineHead {
        LineHead { seq, time_nanos: None }
    }

    #[test]
    fn digest_lines_are_the_head_of_the_hash() {
        let mut line = Vec::new();
        Digest::of(b"").write_line(&mut line, ringwal::Seq::new(7)).unwrap();
        assert_eq!(line, b"7 af1349b9f5f9a1a6\n");
    }

    #[test]
    fn json_escapes_text_and_shows_other_bytes_as_hex() {
        for (data, json) in [
            (&b"a\"\n"[..], "{\"seq\":1,\"bytes\":3,\"text\":\"a\\\"\\n\"}\n"),
            (b"\xff\x00", "{\"seq\":1,\"bytes\":2,\"hex\":\"ff00\"}\n"),
        ] {
            let mut line = Vec::new();
            write_json(&mut line, head(1), data).unwrap();
            assert_eq!(String::from_utf8(line).unwrap(), json);
        }
    }

    #[test]
    fn puts_deletes_and_copies_are_told_apart_and_other_records_are_shown() {
        for (record, json) in [
            (&b"P\x02\x00keya\"b"[..], r#"{"seq":7,"op":"put","key":"key","value":"a\"b"}"#),
            (b"P\x00\x00k\xff", r#"{"seq":7,"op":"put","key":"k","value_hex":"ff"}"#),
            (b"C\x00\x00kv", r#"{"seq":7,"op":"copy","key":"k","value":"v"}"#),
            (b"D\x00\x00\xfe", r#"{"seq":7,"op":"delete","key_hex":"fe"}"#),
            (b"?", r#"{"seq":7,"bytes":1,"text":"?"}"#),
        ] {
            let mut line = Vec::new();
            write_pair(&mut line, head(7), record).unwrap();
            assert_eq!(String::from_utf8(line).unwrap().trim_end(), json);
        }
    }

    #[test]
    fn each_step_of_a_stream_is_told_and_other_records_are_shown() {
        for (record, json) in [
            (
                &b"R\x11\x07\x03a\""[..],
                r#"{"seq":1,"stream":7,"step":"record","index":3,"bytes":2,"text":"a\""}"#,
            ),
            (
                b"B\x1f\x01a\x02\xff",
                r#"{"seq":1,"stream":"a","step":"beginning","index":2,"bytes":1,"hex":"ff"}"#,
            ),
            (b"r\x00a", r#"{"seq":1,"stream":0,"step":"copy","index":0,"bytes":1,"text":"a"}"#),
            (
                b"b\x10\x02a",
                r#"{"seq":1,"stream":0,"step":"beginning_copy","index":2,"bytes":1,"text":"a"}"#,
            ),
            (b"E\x01\x07", r#"{"seq":1,"stream":7,"step":"end","index":0}"#),
            (b"D\x01\x07", r#"{"seq":1,"stream":7,"step":"deletion"}"#),
            (b"?", r#"{"seq":1,"bytes":1,"text":"?"}"#),
        ] {
            let mut line = Vec::new();
            write_step(&mut line, head(1), record).unwrap();
            assert_eq!(String::from_utf8(line).unwrap().trim_end(), json);
        }
    }

    #[test]
    fn an_event_is_json_also_when_its_weight_is_no_number() {
        for (weight, json) in [(0.5, "0.5"), (f32::NAN, "\"NaN\""), (-0.0, "-0.0")] {
            let event = EventRecord { entity_id: 1, signal_type: 2, weight, timestamp_nanos: 3 };
            let mut line = Vec::new();
            write_event(&mut line, head(9), &event).unwrap();
            let expected = format!(
                "{{\"seq\":9,\"entity_id\":1,\"signal_type\":2,\"weight\":{json},\
                 \"timestamp_nanos\":3}}\n"
            );
            assert_eq!(String::from_utf8(line).unwrap(), expected);
        }
    }
}
