//! `ringwal checkpoint`: shows the last checkpoint of a log, or sets one.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringwal::cli_support::time;
use ringwal::replication::ShardId;
use ringwal::{Checkpoint, Error, Log, Seq};
use serde_json::json;

use crate::options::log_dir::{knows_what_it_needs, log_dir, require_log};
use crate::options::old_kind::unstated_kind;
use crate::output::advice::refusal_of_kind;
use crate::output::damage::with_covered_hint;
use crate::output::exit::Failure;
use crate::output::json::exact;
use crate::output::stdio::print;

/// `ringwal checkpoint`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  # Show the last checkpoint, even while the log is in use.
  ringwal checkpoint /srv/log
  # Declare that everything up to record 4711 is safe elsewhere.
  ringwal checkpoint /srv/log --set 4711

A service sets its own checkpoints. Use --set only if you know which records the service has
applied, because it will not replay records up to SEQ. --set refuses a log that is in use. It
reads only the last segment, so use `ringwal verify` to check the others.

JSON fields: seq, time_nanos, payload (if it is text), payload_b64.")]
pub(crate) struct CheckpointArgs {
    /// The log's directory. For an event log, the directory that contains `wal/`.
    pub(crate) dir: PathBuf,
    /// Set a checkpoint: declare that every record up to SEQ is safe elsewhere.
    #[arg(long, value_name = "SEQ", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) set: Option<u64>,
    /// The payload of the new checkpoint, such as the name of a saved file [default: empty].
    #[arg(long, value_name = "TEXT", requires = "set", value_parser = parse_payload)]
    pub(crate) payload: Option<String>,
    /// Print one JSON object.
    #[arg(long)]
    pub(crate) json: bool,
    /// The shard; required if the directory holds several.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) shard: u16,
}

fn parse_payload(text: &str) -> Result<String, String> {
    let (bytes, limit) = (text.len(), Checkpoint::PAYLOAD_BYTES_MAX);
    if bytes > limit {
        return Err(format!("{bytes} bytes are over the limit of {limit}; shorten the payload"));
    }
    Ok(text.to_owned())
}

pub(crate) fn run(args: &CheckpointArgs) -> Result<ExitCode, Failure> {
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.shard));
    require_log(&dir, shard)?;
    if let Some(seq) = args.set {
        let payload = args.payload.as_deref();
        // Check before opening, because opening would cut off a torn tail.
        with_covered_hint(check(&dir, shard, seq, payload), &args.dir, shard)?;
        let log = Log::builder(&dir).shard(shard).kind(None).fast_open(true).open()?;
        log.checkpoint(Seq::new(seq), payload.unwrap_or_default())?;
        log.close()?;
    }
    let last = Checkpoint::read_shard(&dir, shard)?;
    print(if args.json { to_json(last.as_ref()) } else { show(last.as_ref()) })?;
    Ok(ExitCode::SUCCESS)
}

/// Fails if this checkpoint cannot be set.
fn check(dir: &Path, shard: ShardId, seq: u64, payload: Option<&str>) -> Result<(), Failure> {
    let reader = Log::builder(dir).shard(shard).fast_open(true).read_only()?;
    let found = reader.recovery().expect("a read-only open has a report");
    let kind = found.kind.or_else(|| unstated_kind(dir, shard));
    if let Some(kind) = kind.filter(|kind| knows_what_it_needs(*kind)) {
        let reason = ", which does not use checkpoints";
        return Err(Failure::Request(refusal_of_kind(dir, shard, kind, reason)));
    }
    if let Some(damage) = &found.corruption {
        return Err(Error::Corrupt(damage.clone()).into());
    }
    if seq > found.last_seq.get() {
        let told = match found.last_seq {
            Seq::NONE => "the log has no records yet".to_owned(),
            last => format!("there is no record {seq}: the last one is {last}"),
        };
        return Err(Failure::Request(told));
    }
    let last = Checkpoint::read_shard(dir, shard)?;
    if last.is_some_and(|last| !last.payload.is_empty()) && payload.is_none() {
        let told = "the last checkpoint has a payload, which belongs to its record: give the new \
                    one with --payload";
        return Err(Failure::Request(told.to_owned()));
    }
    Ok(())
}

fn show(last: Option<&Checkpoint>) -> String {
    let Some(last) = last else { return "checkpoint: none\n".to_owned() };
    let made = time::show(last.time_nanos);
    let payload = match last.payload.as_slice() {
        [] => String::new(),
        bytes => format!("payload:    \"{}\"\n", bytes.escape_ascii()),
    };
    format!("checkpoint: {}, set at {made}\n{payload}", last.seq)
}

fn to_json(last: Option<&Checkpoint>) -> String {
    let value = json!({
        "seq": last.map(|last| last.seq.get()),
        "time_nanos": last.map(|last| last.time_nanos),
        "payload": last.and_then(|last| std::str::from_utf8(&last.payload).ok()),
        "payload_b64": last.map(|last| STANDARD.encode(&last.payload)),
    });
    format!("{}\n", exact(value))
}
