//! Reads lines of JSON into a new log.
//!
//! 1. The numbers in the file must follow each other, because those of a log do.
//! 2. Records with the same time were one batch, and become one again.
//! 3. A line about the log may come first, and again where exports were put one after the other.
//! 4. After a bad line nothing remains.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringwal::datawal;
use ringwal::kv::KvRecord;
use ringwal::streams::{Step, StreamsStats};
use ringwal::wal::format::EVENT_SIZE;
use ringwal::wal::{WalConfig, WalHandle};
use ringwal::{BackupReport, Checkpoint, Error, Kind, LABEL_BYTES, Log, Rebuild, Seq};
use serde_json::Value;

use crate::output::exit::Failure;
use crate::output::json::kind_of;
use crate::output::stdio::{say, stdin};

/// The longest line: a record of 64 MiB in base64, and the names around it.
const LINE_BYTES_MAX: u64 = 100 << 20;
/// How some programs begin a file of text.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
/// A batch of more bytes is split.
const BATCH_BYTES: usize = 64 << 20;

/// What a line has.
#[derive(Debug)]
enum Line {
    About(About),
    Record(Parsed),
}

/// What is known of the log besides its records.
#[derive(Debug, Default, PartialEq)]
struct About {
    kind: Option<Kind>,
    label: Option<[u8; LABEL_BYTES]>,
    next_seq: Option<u64>,
    /// The record, the time and the payload of the last checkpoint.
    checkpoint: Option<(u64, u64, Vec<u8>)>,
}

/// A record of a line.
#[derive(Debug, PartialEq)]
struct Parsed {
    seq: Option<u64>,
    time_nanos: u64,
    data: Vec<u8>,
    /// Whether somebody wrote it as text; an export has base64.
    is_text: bool,
}

impl Parsed {
    /// Whether a log of this kind may have the record.
    fn fits(&self, kind: Kind) -> bool {
        match kind {
            Kind::Events => self.data.len() == EVENT_SIZE,
            // The log of a program that was written for the crate datawal has other records, too.
            Kind::Kv if !self.is_text => datawal::is_record(&self.data),
            Kind::Kv => KvRecord::parse(&self.data).is_some(),
            Kind::Streams => Step::of(&self.data).is_some(),
            _ => true,
        }
    }
}

/// The new log, and the batch that is not written yet.
struct Importer {
    log: Rebuild,
    time_nanos: u64,
    batch: Vec<Vec<u8>>,
    bytes: usize,
}

/// Imports a file, or standard input, into a new directory.
pub(super) fn import(file: Option<&Path>, new_dir: &Path) -> Result<BackupReport, Failure> {
    let input: Box<dyn Read> = match file {
        Some(path) => {
            Box::new(File::open(path).map_err(|error| Failure::Raw(path.to_path_buf(), error))?)
        }
        None => Box::new(stdin()),
    };
    let path = file.map_or_else(|| PathBuf::from("standard input"), Path::to_path_buf);
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let now = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
    let (mut input, mut line) = (BufReader::new(input), Vec::new());
    let (mut about, mut importer) = (About::default(), None::<Importer>);
    for number in 1.. {
        line.clear();
        let read = input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
        if read.map_err(|error| read_failed(file, error))? == 0 {
            break;
        }
        let line = match line.strip_prefix(BYTE_ORDER_MARK) {
            Some(rest) if number == 1 => rest,
            _ => &line,
        };
        if line.trim_ascii().is_empty() {
            continue;
        }
        let bad = |reason| Failure::Log(Error::Line { path: path.clone(), line: number, reason });
        let record = match parse(line, now).map_err(bad)? {
            Line::Record(record) => record,
            Line::About(other) if importer.is_some() && other.kind != about.kind => {
                return Err(bad("it begins a log of another kind".to_owned()));
            }
            Line::About(newer) => {
                about = newer;
                continue;
            }
        };
        if let Some(kind) = about.kind.filter(|kind| !record.fits(*kind)) {
            return Err(bad(format!(
                "its record does not fit {kind}, which the line about the log has announced"
            )));
        }
        let importer = match &mut importer {
            Some(importer) => importer,
            none => none.insert(Importer::begin(new_dir, &about, record.seq)?),
        };
        let next = importer.next_seq();
        if record.seq.is_some_and(|seq| seq != next) {
            let seq = record.seq.unwrap_or_default();
            return Err(bad(format!("it has record {seq}, and the next one is {next}")));
        }
        importer.add(record)?;
    }
    let importer = match importer {
        Some(importer) => importer,
        None => Importer::begin(new_dir, &about, about.next_seq)?,
    };
    importer.finish(about, new_dir)
}

fn read_failed(file: Option<&Path>, error: io::Error) -> Failure {
    match file {
        Some(path) => Failure::Raw(path.to_path_buf(), error),
        None => Failure::Input(error),
    }
}

impl Importer {
    fn begin(new_dir: &Path, about: &About, first_seq: Option<u64>) -> Result<Importer, Failure> {
        let first_seq = first_seq.map_or(Seq::FIRST, Seq::new);
        let last = first_seq.get() - 1;
        if let Some(seq) = about.checkpoint.as_ref().map(|(seq, ..)| *seq).filter(|it| *it < last) {
            say(format_args!("not there: records {} to {last}, behind the checkpoint", seq + 1))?;
        }
        let label = about.label.unwrap_or_default();
        let log = if about.kind == Some(Kind::Events) {
            let config = WalConfig { dir: new_dir.to_path_buf(), ..WalConfig::default() };
            WalHandle::builder(config).label(label).rebuild(first_seq)?
        } else {
            Log::builder(new_dir).kind(about.kind).label(label).rebuild(first_seq)?
        };
        Ok(Importer { log, time_nanos: 0, batch: Vec::new(), bytes: 0 })
    }

    fn next_seq(&self) -> u64 {
        self.log.next_seq().get() + self.batch.len() as u64
    }

    fn add(&mut self, record: Parsed) -> Result<(), Failure> {
        if record.time_nanos != self.time_nanos || self.bytes + record.data.len() > BATCH_BYTES {
            self.write()?;
        }
        self.time_nanos = record.time_nanos;
        self.bytes += record.data.len();
        self.batch.push(record.data);
        Ok(())
    }

    fn write(&mut self) -> Result<(), Failure> {
        if !self.batch.is_empty() {
            self.log.push(self.time_nanos, self.batch.drain(..))?;
            self.bytes = 0;
        }
        Ok(())
    }

    fn finish(mut self, about: About, new_dir: &Path) -> Result<BackupReport, Failure> {
        self.write()?;
        let next = self.next_seq();
        if let Some(end) = about.next_seq.filter(|end| *end > next) {
            let last = end - 1;
            say(format_args!("not there: records {next} to {last}, which the exported log has"))?;
        }
        match about.checkpoint {
            Some((seq, ..)) if seq >= self.next_seq() => {
                say(format_args!("left out: the checkpoint, since record {seq} is not there"))?;
            }
            Some((seq, time, payload)) => self.log.checkpoint(Seq::new(seq), time, payload)?,
            None => {}
        }
        let made = self.log.finish()?;
        if about.kind == Some(Kind::Streams)
            && let Err(Error::NotALog { reason, .. }) = StreamsStats::of(Log::builder(new_dir))
        {
            return Err(Failure::Loss(format!(
                "{} was made and does not open: {reason}. The lines are only a part of a log of \
                 streams; import all of it",
                new_dir.display()
            )));
        }
        Ok(made)
    }
}

fn parse(line: &[u8], now: u64) -> Result<Line, String> {
    if line.len() as u64 == LINE_BYTES_MAX {
        return Err(format!("it is longer than {LINE_BYTES_MAX} bytes"));
    }
    let line: Value = serde_json::from_slice(line).map_err(|error| {
        // It says that this is line 1, and the caller knows better.
        let (told, column) = (error.to_string(), error.column());
        let reason = told.split(" at line ").next().unwrap_or_default();
        format!("{reason} at column {column}")
    })?;
    if line.get("next_seq").is_some() {
        return about(&line).map(Line::About);
    }
    let text = line.get("text").and_then(Value::as_str);
    let (data, is_text) = match (bytes(&line, "data_b64")?, text) {
        (Some(data), None) => (data, false),
        (None, Some(_)) if line.get("step").is_some() => {
            return Err("dump made this line; import reads those of export".to_owned());
        }
        (None, Some(text)) => (text.as_bytes().to_vec(), true),
        _ => return Err("expected one of the fields data_b64 and text".to_owned()),
    };
    let time_nanos = integer(&line, "time_nanos")?.unwrap_or(now);
    Ok(Line::Record(Parsed { seq: number(&line, "seq")?, time_nanos, data, is_text }))
}

fn about(line: &Value) -> Result<About, String> {
    let kind = match line.get("kind").unwrap_or(&Value::Null) {
        Value::Null => None,
        kind => Some(kind.as_str().and_then(kind_of).ok_or_else(|| format!("no kind: {kind}"))?),
    };
    let label = match bytes(line, "label_b64")? {
        None => None,
        Some(label) => Some(label.try_into().map_err(|_| "field label_b64: expected 8 bytes")?),
    };
    let checkpoint = match line.get("checkpoint") {
        None | Some(Value::Null) => None,
        Some(last) => {
            let field = |name| integer(last, name)?.ok_or_else(|| format!("checkpoint: no {name}"));
            let payload = bytes(last, "payload_b64")?.unwrap_or_default();
            if payload.len() > Checkpoint::PAYLOAD_BYTES_MAX {
                let (bytes, most) = (payload.len(), Checkpoint::PAYLOAD_BYTES_MAX);
                return Err(format!("checkpoint: payload_b64 has {bytes} bytes, at most {most}"));
            }
            Some((field("seq")?, field("time_nanos")?, payload))
        }
    };
    Ok(About { kind, label, next_seq: number(line, "next_seq")?, checkpoint })
}

/// The number of a record in a field, if there is one.
fn number(line: &Value, name: &str) -> Result<Option<u64>, String> {
    const MAX: u64 = u64::MAX - 1;
    match integer(line, name)? {
        Some(seq) if !(1..=MAX).contains(&seq) => {
            Err(format!("field {name} is {seq}: expected 1 to {MAX}"))
        }
        seq => Ok(seq),
    }
}

/// The integer in a field, if there is one.
fn integer(line: &Value, name: &str) -> Result<Option<u64>, String> {
    let Some(value) = line.get(name) else { return Ok(None) };
    let digits = value.as_str().and_then(|digits| digits.parse().ok());
    let number = value.as_u64().or(digits);
    number.map(Some).ok_or_else(|| format!("field {name} is no integer: {value}"))
}

/// The bytes in a field of base64, if there is one.
fn bytes(line: &Value, name: &str) -> Result<Option<Vec<u8>>, String> {
    let Some(text) = line.get(name).and_then(Value::as_str) else { return Ok(None) };
    STANDARD.decode(text).map(Some).map_err(|error| format!("field {name}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_data_as_base64_or_as_text_and_integers_also_as_strings() {
        let parsed = parse(br#"{"seq":7,"time_nanos":"1766026800000000001","data_b64":"b25l"}"#, 5);
        let data = b"one".to_vec();
        let time_nanos = 1_766_026_800_000_000_001;
        let whole = Parsed { seq: Some(7), time_nanos, data, is_text: false };
        assert!(matches!(parsed, Ok(Line::Record(record)) if record == whole));
        let parsed = parse(br#"{"text":"one","bytes":3}"#, 5);
        let bare = Parsed { seq: None, time_nanos: 5, is_text: true, ..whole };
        assert!(matches!(parsed, Ok(Line::Record(record)) if record == bare));
    }

    #[test]
    fn a_line_without_data_or_with_a_wrong_field_is_refused() {
        for (line, told) in [
            (r#"{"seq":7}"#, "expected one of the fields"),
            (r#"{"text":"a","data_b64":"YQ=="}"#, "expected one of the fields"),
            (r#"{"data_b64":"!"}"#, "field data_b64"),
            (r#"{"seq":-1,"text":""}"#, "field seq is no integer"),
            (r#"{"seq":0,"text":""}"#, "field seq is 0: expected 1 to"),
            (r#"{"seq":1,"stream":7,"step":"record","text":""}"#, "those of export"),
            ("seven", "expected value"),
            (r#"{"next_seq":1,"kind":"other"}"#, "no kind: \"other\""),
            (r#"{"next_seq":1,"label_b64":"YQ=="}"#, "expected 8 bytes"),
            (r#"{"next_seq":1,"checkpoint":{"seq":1}}"#, "checkpoint: no time_nanos"),
        ] {
            let refused = parse(line.as_bytes(), 0).err().unwrap();
            assert!(refused.contains(told), "{line}: {refused}");
        }
    }
}
