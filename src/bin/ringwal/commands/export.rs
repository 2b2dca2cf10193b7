//! `ringwal export`: prints the records of a log as JSON lines that `import` reads.
//!
//! The first line is a header, and every other line is a record. In format version 2, the last line
//! also has the field `export_records`, which marks the export as complete. A separate trailer line
//! would break programs that take every line after the header for a record.
//!
//! A minor version only adds fields, which a reader may ignore. From 2.1 on, the header has
//! `marked` and `consumers_b64`, and the last line `export_digest`. From 2.2 on, the header has
//! `log_id_b64`, `history_b64` and `first_seq`, and records show the bounds of batches.
//!
//! Consecutive records with the same time are one batch. A record has `starts_batch` or
//! `ends_batch` only where that rule would be wrong: between two batches of the same time, and
//! where a range divides a batch.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use base64::Engine;
use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use ringwal::cli_support::Lineage;
use ringwal::format::newest;
use ringwal::replication::{ConsumerTable, History, ShardId};
use ringwal::{Kind, Log, Reader, Record, RecordRef, Recovery, Seq};
use serde_json::json;

use crate::options::log_dir::{log_dir, require_log};
use crate::options::old_kind::old_kind;
use crate::options::range::RangeArgs;
use crate::output::damage::with_covered_hint;
use crate::output::exit::Failure;
use crate::output::json::{Integer, exact, kind_name};
use crate::output::losses::{CopyKind, report_encryption, report_left_out, warn_of_part};
use crate::output::pacing::pace_output;
use crate::output::reading::Reading;
use crate::output::selection::Order;
use crate::output::stdio::{print, say, say_also};
use crate::output::view::{RESTARTS_MAX, View};
use crate::util::records_digest::RecordsDigest;

const FORMAT_VERSION: u64 = 2;
const MINOR_VERSION: u64 = 2;

/// `ringwal export`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringwal export /srv/log > log.jsonl
  ringwal export /srv/log --since 1h | zstd > last-hour.jsonl.zst
  ringwal export /srv/log | jq -r 'select(.seq).data_b64'
  # Create the same log again.
  ringwal import --from jsonl log.jsonl /srv/copy

The first line describes the log: its id, history, kind, label, shard, last checkpoint, vote,
consumers and bounds, and whether it comes from a salvage, an edited import or an excerpt of an
archive. Every other line is a record, such as
{\"seq\":1,\"time_nanos\":\"1766026800000000000\",\"data_b64\":\"b25l\"}. Integers from 2^53 on are
strings, because many JSON readers would round them. The last line also has the field
export_records, without which `import` refuses the export as incomplete, and export_digest, by which
it notices changed records.

With a range or a limit, export reads only that part and the last segment. Standard error says if
records from the time of --since on, or all records of the range, may have been freed.

An export takes no lock, changes nothing, and is one state of the log, even while the log is being
written. If the writer overtakes the output and frees its next record, the exit code is 1: make a
`ringwal backup`, and export that copy. An export also stops at damage, with exit code 1.

If standard output is a file, users who cannot read the log lose their access to that file. For
backups, `ringwal backup` is faster.

JSON fields of the first line: format_version, minor_version, log_id_b64, history_b64, kind,
label_b64, shard, vote_b64, marked, consumers_b64, first_seq and next_seq (of the whole log),
checkpoint (seq, time_nanos, payload_b64). A record also has starts_batch or ends_batch where a
batch is not the run of records with one time.")]
pub(crate) struct ExportArgs {
    /// The log's directory. For an event log, the directory that contains `wal/`.
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) range: RangeArgs,
    /// The shard; required if the directory holds several.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) shard: u16,
}

pub(crate) fn run(args: &ExportArgs) -> Result<ExitCode, Failure> {
    args.range.check().map_err(Failure::Request)?;
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.shard));
    require_log(&dir, shard)?;
    pace_output(&dir, shard, false);
    let Begun { log, kind, origin } = begin(&dir, shard, &args.range)?;
    #[cfg(unix)]
    restrict_output(&dir);
    let lookup = args.range.is_part().then(|| log.view().reader.forked());
    let mut batches = Batches { lookup, last: None };
    let mut found = log.recovery().clone();
    found.kind = kind;
    let source = Log::builder(&dir).shard(shard).consumers();
    let is_marked = match &origin {
        Some(origin) => Lineage::new(origin.log_id, origin.history.origin()).has_mark(),
        // A log without `state` may have lost its mark with that file.
        None => source.lineage().map_or(true, |lineage| lineage.has_mark()),
    };
    // The consumers are in the header, so that an export that is cut short has them too. If they
    // cannot be read, the records matter more.
    let consumers = source
        .table_for_export(&found)
        .inspect_err(|error| say_also(format_args!("left out: the consumers: {error}")))
        .ok();
    let header = header(&found, origin.as_ref(), is_marked, consumers.as_ref(), &dir, shard)?;
    if !args.range.is_whole() {
        warn_of_part(found.kind)?;
    }
    // Each line stays open until it is known whether it is the last one.
    let (mut unprinted, mut records) = (header.trim_end_matches('}'), 0);
    let mut digest = RecordsDigest::default();
    let printed = log.print(|out, record| {
        digest.add(record.seq().get(), record.time_nanos(), record.data());
        let (seq, time) = (Integer(record.seq().get()), Integer(record.time_nanos()));
        let data = Base64Display::new(record.data(), &STANDARD);
        let header = std::mem::take(&mut unprinted);
        records += 1;
        let mark = batches.mark_of(record);
        Ok(write!(
            out,
            "{header}}}\n{{\"seq\":{seq},\"time_nanos\":{time},\"data_b64\":\"{data}\"{mark}"
        ))
    });
    let end =
        format!("{unprinted}{},\"export_digest\":\"{}\"", batches.end_mark(), digest.to_hex());
    let ended = match printed {
        Ok(_) | Err(Failure::Messages(_)) => {
            print(format_args!("{end},\"export_records\":{}}}\n", Integer(records)))
        }
        Err(Failure::Output(_)) => Ok(()),
        Err(_) => print(format_args!("{end}}}\n")),
    };
    let code = with_covered_hint(printed, &args.dir, shard)?;
    ended?;
    if let Some(table) = consumers.filter(|table| table.names().len() > 0) {
        say(format_args!("kept:     consumers: {}", Vec::from_iter(table.names()).join(", ")))?;
    }
    report_left_out(&args.dir, shard, CopyKind::Export)?;
    // The other end of a pipe is unknown.
    let output = Path::new("/dev/stdout");
    if output.is_file() {
        report_encryption(&dir, output)?;
    }
    Ok(code)
}

/// Marks the bounds of batches that the times of their records do not show.
struct Batches {
    /// Finds the batches at the ends of a range. `None` if the whole log is exported.
    lookup: Option<Reader>,
    /// The location and the time of the last record.
    last: Option<(RecordRef, u64)>,
}

impl Batches {
    /// The field for the next record's line, if it needs one.
    fn mark_of(&mut self, record: &Record) -> &'static str {
        let at = record.record_ref();
        let (is_assumed, starts_batch) = match self.last.replace((at, record.time_nanos())) {
            Some((last, time_nanos)) => {
                let is_next = last.seq().next() == at.seq();
                (!is_next || time_nanos != record.time_nanos(), last.next(at.bytes()) != at)
            }
            None => (true, self.bounds(at.seq()).0),
        };
        match (is_assumed, starts_batch) {
            (false, true) => ",\"starts_batch\":true",
            (true, false) => ",\"starts_batch\":false",
            _ => "",
        }
    }

    /// The field for the last line, if it needs one.
    fn end_mark(&mut self) -> &'static str {
        let Some((last, _)) = self.last else { return "" };
        if self.bounds(last.seq()).1 { "" } else { ",\"ends_batch\":false" }
    }

    /// Whether a record at an end of the export is known to start its batch, and to end it. A
    /// writer may have freed it by now.
    fn bounds(&mut self, seq: Seq) -> (bool, bool) {
        let Some(lookup) = &mut self.lookup else { return (true, true) };
        let batch = lookup.batch_of(seq);
        batch.map_or((false, false), |seqs| (*seqs.start() == seq, *seqs.end() == seq))
    }
}

/// What shows whose records an export has.
struct Origin {
    log_id: [u8; 16],
    history: History,
}

/// One state of the log.
struct Begun<'a> {
    log: Reading<'a>,
    kind: Option<Kind>,
    /// `None` if the log has lost its `state`, or keeps beginning epochs.
    origin: Option<Origin>,
}

/// Takes a view, and another one if a writer has begun an epoch before the history was read.
fn begin<'a>(dir: &Path, shard: ShardId, range: &'a RangeArgs) -> Result<Begun<'a>, Failure> {
    let mut restarts = 0;
    loop {
        let view = View::open(dir, shard, range.is_part())?;
        // This can read the whole log, so it comes while the view can still move on.
        let kind = view.recovery().kind.or_else(|| old_kind(dir, shard));
        let log = Reading::begin(view, range, Order::OldestFirst, None)?;
        let Some(state) = log.view().state() else { return Ok(Begun { log, kind, origin: None }) };
        let history = Log::builder(dir).shard(shard).consumers().history_for_export(state)?;
        let origin = history.map(|history| Origin { log_id: state.log_id, history });
        if origin.is_some() || restarts == RESTARTS_MAX {
            return Ok(Begun { log, kind, origin });
        }
        restarts += 1;
    }
}

fn header(
    found: &Recovery,
    origin: Option<&Origin>,
    is_marked: bool,
    consumers: Option<&ConsumerTable>,
    dir: &Path,
    shard: ShardId,
) -> Result<String, Failure> {
    let checkpoint = found.checkpoint.as_ref().map(|last| {
        json!({
            "seq": last.seq.get(),
            "time_nanos": last.time_nanos,
            "payload_b64": STANDARD.encode(&last.payload),
        })
    });
    let value = json!({
        "format_version": FORMAT_VERSION,
        "minor_version": MINOR_VERSION,
        "marked": is_marked,
        "log_id_b64": origin.map(|it| STANDARD.encode(it.log_id)),
        "history_b64": origin.map(|it| STANDARD.encode(it.history.to_bytes())),
        "first_seq": found.first_seq.get(),
        "consumers_b64": consumers.map(|table| STANDARD.encode(table.to_bytes())),
        "kind": found.kind.and_then(kind_name),
        "label_b64": found.label.map(|label| STANDARD.encode(label)),
        "shard": shard.get(),
        "next_seq": found.last_seq.next().get(),
        "checkpoint": checkpoint,
        "vote_b64": vote(dir, shard)?.map(|vote| STANDARD.encode(vote)),
    });
    Ok(exact(value).to_string())
}

/// The log's vote, if it has one. Reading the log reports a lost `state` file.
///
/// It is read after the view is taken. Raft can restart with a vote that is newer than its records,
/// but not with an older one.
fn vote(dir: &Path, shard: ShardId) -> Result<Option<Vec<u8>>, Failure> {
    let bytes = ringwal::cli_support::state_bytes(dir, shard)?.unwrap_or_default();
    Ok(newest(&bytes).ok().map(|(state, _)| state.vote).filter(|vote| !vote.is_empty()))
}

/// If standard output is a file, makes it no more accessible than the log.
#[cfg(unix)]
fn restrict_output(dir: &Path) {
    match Log::builder(dir).restrict_export(Path::new("/dev/stdout")) {
        Ok(false) => {}
        Ok(true) => say_also("mode:     made the output file as private as the log"),
        Err(error) => say_also(format_args!(
            "mode:     cannot make the output file as private as the log: {error}"
        )),
    }
}
