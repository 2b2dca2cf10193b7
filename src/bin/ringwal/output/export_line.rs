//! Parses one line of an export or of a user's own input: a header, or a record.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringwal::format::machine::Entry;
use ringwal::kv::KvRecord;
use ringwal::replication::{ConsumerTable, History};
use ringwal::streams::Step;
use ringwal::wal::format::EVENT_SIZE;
use ringwal::{Checkpoint, Kind, LABEL_BYTES, Log, datawal};
use serde_json::Value;

use crate::output::json::kind_of;

/// The newest version of the export format that this parser reads.
const FORMAT_VERSION: u64 = 2;
/// The most JSON values in a line. Each takes far more memory than its text.
const VALUES_MAX: usize = 1 << 16;
/// The most characters of a user's value that an error message quotes.
const QUOTED_MAX: usize = 40;
/// The fields of a record that are imported, or that follow from those.
const RECORD_FIELDS: [&str; 9] = [
    "seq",
    "time_nanos",
    "data_b64",
    "text",
    "bytes",
    "starts_batch",
    "ends_batch",
    END_FIELD,
    DIGEST_FIELD,
];
/// The field that marks the last line of an export.
const END_FIELD: &str = "export_records";
/// The field with the digest of an export's records. Even an export that stops at damage has it.
const DIGEST_FIELD: &str = "export_digest";

#[derive(Debug)]
pub(crate) struct Line {
    pub(crate) content: Content,
    /// The number of records in the export, if this is its last line.
    pub(crate) ends: Option<u64>,
    pub(crate) digest: Option<String>,
}

#[derive(Debug)]
pub(crate) enum Content {
    Header(Box<Header>),
    Record(Record),
}

/// The first line of an export.
#[derive(Debug, Default)]
pub(crate) struct Header {
    /// Whether the export marks its last line, which version 1 does not.
    pub(crate) marks_end: bool,
    /// Whether the exported log has the mark of a salvage.
    pub(crate) is_marked: bool,
    /// Versions before 2.2 have no id, history or `first_seq`.
    pub(crate) log_id: Option<[u8; 16]>,
    pub(crate) history: History,
    /// The first record of the log, whatever part of it was exported.
    pub(crate) first_seq: Option<u64>,
    pub(crate) consumers: Option<ConsumerTable>,
    pub(crate) kind: Option<Kind>,
    pub(crate) label: Option<[u8; LABEL_BYTES]>,
    pub(crate) shard: Option<u16>,
    pub(crate) next_seq: Option<u64>,
    /// The sequence number, the time and the payload of the last checkpoint.
    pub(crate) checkpoint: Option<(u64, u64, Vec<u8>)>,
    pub(crate) vote: Vec<u8>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Record {
    pub(crate) seq: Option<u64>,
    pub(crate) time_nanos: u64,
    pub(crate) data: Vec<u8>,
    /// Given only where the times do not show it.
    pub(crate) starts_batch: Option<bool>,
    /// False only if the export ends inside the record's batch.
    pub(crate) ends_batch: bool,
    /// Whether the line had `text`; an export has `data_b64`.
    is_text: bool,
    /// The names of the fields that are not imported, quoted.
    pub(crate) ignored: Vec<String>,
}

impl Record {
    /// Whether a log of this kind may contain the record.
    pub(crate) fn fits(&self, kind: Kind) -> bool {
        match kind {
            Kind::Events => self.data.len() == EVENT_SIZE,
            // A log of `ringwal::datawal` has this kind, but more record types.
            Kind::Kv if !self.is_text => datawal::is_record(&self.data),
            Kind::Kv => KvRecord::parse(&self.data).is_some(),
            Kind::Streams => Step::of(&self.data).is_some(),
            Kind::Machine => Entry::parse(&self.data).is_some(),
            _ => true,
        }
    }
}

/// Interprets the [`object`] of a line. A record without a time gets `now`. The error says what is
/// wrong.
pub(crate) fn parse(line: Value, now: u64) -> Result<Line, String> {
    let content = match line.get("next_seq") {
        Some(_) => Content::Header(Box::new(header(&line)?)),
        None => Content::Record(record(&line, now)?),
    };
    let digest = line.get(DIGEST_FIELD).and_then(Value::as_str).map(str::to_owned);
    Ok(Line { content, ends: integer(&line, END_FIELD)?, digest })
}

/// Parses the JSON of a line.
pub(crate) fn object(line: &[u8]) -> Result<Value, String> {
    if line.starts_with(b"\xff\xfe") || line.starts_with(b"\xfe\xff") {
        return Err("the text is UTF-16; convert it to UTF-8".to_owned());
    }
    if !line.trim_ascii().starts_with(b"{") || line.trim_ascii() == b"{" {
        return Err("expected one JSON object per line, as `jq -c` writes them".to_owned());
    }
    if line.len() > VALUES_MAX && count_values(line) > VALUES_MAX {
        return Err(format!("it has more than {VALUES_MAX} values"));
    }
    serde_json::from_slice(line).map_err(|error| {
        // The parser sees one line at a time, so its line number is wrong.
        let (message, column) = (error.to_string(), error.column());
        let reason = message.split(" at line ").next().unwrap_or_default();
        let cut = if error.is_eof() { ": the line is incomplete" } else { "" };
        format!("{reason} at column {column}{cut}")
    })
}

/// Counts the commas and opening brackets outside strings.
fn count_values(line: &[u8]) -> usize {
    let (mut count, mut is_in_string, mut bytes) = (0, false, line.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b',' | b'[' | b'{' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

fn record(line: &Value, now: u64) -> Result<Record, String> {
    let text = line.get("text").and_then(Value::as_str);
    let (data, is_text) = match (bytes(line, "data_b64")?, text) {
        (Some(data), None) => (data, false),
        (None, Some(_)) if line.get("step").is_some() => {
            return Err("this line is from dump; import reads those of export".to_owned());
        }
        (None, Some(text)) => (text.as_bytes().to_vec(), true),
        (None, None) if line.get("key_b64").is_some() => {
            let why = "this line is from the export_jsonl of a key-value store; open a store and \
                       call its import_jsonl, because this command reads the lines of `ringwal \
                       export`";
            return Err(why.to_owned());
        }
        _ => return Err("expected one of the fields data_b64 and text".to_owned()),
    };
    let names = line.as_object().into_iter().flat_map(|fields| fields.keys());
    let ignored = names.filter(|name| !RECORD_FIELDS.contains(&name.as_str()));
    Ok(Record {
        seq: seq(line, "seq")?,
        time_nanos: integer(line, "time_nanos")?.unwrap_or(now),
        data,
        starts_batch: flag(line, "starts_batch")?,
        ends_batch: flag(line, "ends_batch")?.unwrap_or(true),
        is_text,
        ignored: ignored.map(|name| quoted(&name.as_str().into())).collect(),
    })
}

fn header(line: &Value) -> Result<Header, String> {
    let version = integer(line, "format_version")?.unwrap_or(1);
    if version > FORMAT_VERSION {
        return Err(format!(
            "the export has format version {version}; import it with a newer ringwal (this one \
             reads up to version {FORMAT_VERSION})"
        ));
    }
    let kind = match line.get("kind").filter(|kind| !kind.is_null()) {
        None => None,
        Some(kind) => {
            let known = kind.as_str().and_then(kind_of);
            Some(known.ok_or_else(|| format!("unknown kind {}", quoted(kind)))?)
        }
    };
    let label = bytes(line, "label_b64")?.map(TryInto::try_into).transpose();
    let shard = integer(line, "shard")?.map(u16::try_from).transpose();
    let checkpoint = match line.get("checkpoint").filter(|last| !last.is_null()) {
        None => None,
        Some(last) => {
            let field = |name| integer(last, name)?.ok_or_else(|| format!("checkpoint: no {name}"));
            let payload = limited(last, "payload_b64", Checkpoint::PAYLOAD_BYTES_MAX)?;
            Some((field("seq")?, field("time_nanos")?, payload))
        }
    };
    let log_id = bytes(line, "log_id_b64")?.map(TryInto::try_into).transpose();
    Ok(Header {
        marks_end: version >= 2,
        is_marked: flag(line, "marked")?.unwrap_or(false),
        log_id: log_id.map_err(|_| "field log_id_b64: expected 16 bytes")?,
        history: history(line)
            .map_err(|reason| format!("{reason}; to do without the history, remove that field"))?,
        first_seq: seq(line, "first_seq")?,
        consumers: consumers(line).map_err(|reason| {
            format!("{reason}; to import the records without their consumers, remove that field")
        })?,
        kind,
        label: label.map_err(|_| "field label_b64: expected 8 bytes")?,
        shard: shard.map_err(|_| "field shard: expected 0 to 65535")?,
        next_seq: seq(line, "next_seq")?,
        checkpoint,
        vote: limited(line, "vote_b64", Log::VOTE_BYTES_MAX)?,
    })
}

fn consumers(line: &Value) -> Result<Option<ConsumerTable>, String> {
    let table = bytes(line, "consumers_b64")?.map(|bytes| ConsumerTable::from_bytes(&bytes));
    table.transpose().map_err(|error| format!("field consumers_b64: {error}"))
}

fn history(line: &Value) -> Result<History, String> {
    let history = History::from_bytes(&bytes(line, "history_b64")?.unwrap_or_default());
    history.ok_or_else(|| "field history_b64: it is damaged, or from a newer ringwal".to_owned())
}

fn flag(line: &Value, name: &str) -> Result<Option<bool>, String> {
    let Some(value) = line.get(name) else { return Ok(None) };
    value.as_bool().map(Some).ok_or_else(|| format!("field {name}: expected true or false"))
}

fn seq(line: &Value, name: &str) -> Result<Option<u64>, String> {
    const MAX: u64 = u64::MAX - 1;
    match integer(line, name)? {
        Some(seq) if !(1..=MAX).contains(&seq) => {
            Err(format!("field {name} is {seq}: expected 1 to {MAX}"))
        }
        seq => Ok(seq),
    }
}

/// An optional field with a number or a string of digits.
fn integer(line: &Value, name: &str) -> Result<Option<u64>, String> {
    let Some(value) = line.get(name) else { return Ok(None) };
    let digits = value.as_str().and_then(|digits| digits.parse().ok());
    let number = value.as_u64().or(digits);
    number.map(Some).ok_or_else(|| format!("field {name} is not an integer: {}", quoted(value)))
}

/// An optional base64 field.
fn bytes(line: &Value, name: &str) -> Result<Option<Vec<u8>>, String> {
    let Some(text) = line.get(name).and_then(Value::as_str) else { return Ok(None) };
    STANDARD.decode(text).map(Some).map_err(|error| format!("field {name}: {error}"))
}

/// A base64 field of at most `limit` bytes; empty if it is missing.
fn limited(line: &Value, name: &str, limit: usize) -> Result<Vec<u8>, String> {
    match bytes(line, name)?.unwrap_or_default() {
        bytes if bytes.len() <= limit => Ok(bytes),
        bytes => Err(format!("field {name} has {} bytes; the limit is {limit}", bytes.len())),
    }
}

/// The start of a value as JSON, without control characters.
fn quoted(value: &Value) -> String {
    value.to_string().chars().filter(|char| !char.is_control()).take(QUOTED_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_record(line: &str) -> Record {
        record(&object(line.as_bytes()).unwrap(), 5).unwrap()
    }

    #[test]
    fn a_line_has_data_as_base64_or_as_text_and_integers_also_as_strings() {
        let line = r#"{"seq":7,"time_nanos":"1766026800000000001","data_b64":"b25l"}"#;
        let (data, time_nanos) = (b"one".to_vec(), 1_766_026_800_000_000_001);
        let whole = Record {
            seq: Some(7),
            time_nanos,
            data,
            starts_batch: None,
            ends_batch: true,
            is_text: false,
            ignored: Vec::new(),
        };
        assert_eq!(parse_record(line), whole);
        let bare = Record { seq: None, time_nanos: 5, is_text: true, ..whole };
        assert_eq!(parse_record(r#"{"text":"one","bytes":3}"#), bare);
    }

    #[test]
    fn a_line_without_data_or_with_a_wrong_field_is_refused() {
        for (line, reason) in [
            (r#"{"seq":7}"#, "expected one of the fields"),
            (r#"{"text":"a","data_b64":"YQ=="}"#, "expected one of the fields"),
            (r#"{"data_b64":"!"}"#, "field data_b64"),
            (r#"{"seq":-1,"text":""}"#, "field seq is not an integer"),
            (r#"{"seq":0,"text":""}"#, "field seq is 0: expected 1 to"),
            (r#"{"seq":1,"stream":7,"step":"record","text":""}"#, "those of export"),
            ("seven", "one JSON object per line"),
            (r#"{"next_seq":1,"kind":"other"}"#, "unknown kind \"other\""),
            (r#"{"next_seq":1,"label_b64":"YQ=="}"#, "expected 8 bytes"),
            (r#"{"next_seq":1,"shard":65536}"#, "field shard"),
            (r#"{"next_seq":1,"checkpoint":{"seq":1}}"#, "checkpoint: no time_nanos"),
            (r#"{"next_seq":1,"marked":"no"}"#, "field marked"),
            (r#"{"next_seq":1,"log_id_b64":"YQ=="}"#, "expected 16 bytes"),
            (r#"{"next_seq":1,"history_b64":"YQ=="}"#, "to do without the history"),
            (r#"{"text":"a","starts_batch":1}"#, "field starts_batch"),
            (r#"{"next_seq":1,"consumers_b64":"YQ=="}"#, "damaged; to import the records without"),
        ] {
            let refused = object(line.as_bytes()).and_then(|it| parse(it, 0)).err().unwrap();
            assert!(refused.contains(reason), "{line}: {refused}");
        }
    }
}
