//! `ringwal export`: the records of a log as JSON lines that `import` reads back.

use std::path::PathBuf;
use std::process::ExitCode;

use base64::Engine;
use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use ringwal::Recovery;
use serde_json::json;

use crate::options::range::RangeArgs;
use crate::output::exit::Failure;
use crate::output::json::{Integer, exact, kind_name};
use crate::output::reading::Reading;

/// `ringwal export`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringwal export /srv/log > log.jsonl
  ringwal export /srv/log --since 1h | zstd > last-hour.jsonl.zst
  ringwal import --from jsonl log.jsonl /srv/copy         # the same log again
  ringwal export /srv/log | jq -r 'select(.seq).data_b64'

The first line is about the log: its kind, its label, its last checkpoint, and the number that the
next record will get. Each other line is a record, such as
{\"seq\":1,\"time_nanos\":\"1766026800000000000\",\"data_b64\":\"b25l\"}. An integer over 2^53 is a
string, because many readers would round it. For a backup take `ringwal backup`: it copies files,
which is faster, and the vote of a Raft node.

Damage is always told, with exit code 1. It takes no lock, changes nothing, and works beside a live
writer.")]
pub(crate) struct ExportArgs {
    /// The log's directory, or that of an event log, which keeps its log in `wal/`.
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) range: RangeArgs,
    /// Which log in the directory.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) shard: u16,
}

/// Runs the command.
pub(crate) fn run(args: &ExportArgs) -> Result<ExitCode, Failure> {
    let log = Reading::open(&args.dir, args.shard)?;
    let about = log.recovery().map(about).unwrap_or_default();
    log.print(
        &about,
        &args.range,
        |_| true,
        |out, record| {
            let (seq, time) = (Integer(record.seq().get()), Integer(record.time_nanos()));
            let data = Base64Display::new(record.data(), &STANDARD);
            Ok(writeln!(out, r#"{{"seq":{seq},"time_nanos":{time},"data_b64":"{data}"}}"#))
        },
    )
}

/// The line about the log.
fn about(found: &Recovery) -> String {
    let checkpoint = found.checkpoint.as_ref().map(|last| {
        json!({
            "seq": last.seq.get(),
            "time_nanos": last.time_nanos,
            "payload_b64": STANDARD.encode(&last.payload),
        })
    });
    let value = json!({
        "kind": found.kind.and_then(kind_name),
        "label_b64": found.label.map(|label| STANDARD.encode(label)),
        "next_seq": found.last_seq.next().get(),
        "checkpoint": checkpoint,
    });
    format!("{}\n", exact(value))
}
