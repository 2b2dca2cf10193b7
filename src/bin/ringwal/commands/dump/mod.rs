//! `ringwal dump`: prints the records of a log, without modifying it.

mod decode;
mod stream;

use std::path::PathBuf;
use std::process::ExitCode;

use ringwal::replication::ShardId;
use ringwal::{Kind, Record};

use crate::commands::dump::stream::StreamArgs;
use crate::options::format::StyleArgs;
use crate::options::log_dir::{log_dir, require_log};
use crate::options::range::RangeArgs;
use crate::output::exit::Failure;
use crate::output::pacing::pace_output;
use crate::output::reading::Reading;
use crate::output::records::write_formatted;
use crate::output::selection::Order;
use crate::output::view::{View, warn_of_lost_history};

/// `ringwal dump`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  # The last 15 minutes.
  ringwal dump /srv/log --since 15m --timestamps
  # A range of times.
  ringwal dump /srv/log --since 2026-12-18 --until '2026-12-18 10:00+01:00'
  # One record.
  ringwal dump /srv/log --from 4711 --limit 1 --format jsonl
  # The 100 records before that one, newest first.
  ringwal dump /srv/log --reverse --to 4710 --limit 100
  # One record of a stream.
  ringwal dump /srv/log --stream 7 --index 0
  # One decoder process per record.
  ringwal dump /srv/log --decode 'protoc --decode_raw'
  # One process for all records.
  ringwal dump /srv/log --framing len32 | my-decoder

On a terminal, control characters are escaped unless --format raw or --framing selects raw output.
Pipes and files get the exact bytes.

--since and --until follow the wall clock. After it was set, or after a suspend, the printed times
differ from it until the log is reopened.

With a range, a limit or --reverse, dump reads only what it prints and the last segment. It stops
with exit code 1 at any damage that it meets; `ringwal verify` checks the whole log. Standard error
says if records from the time of --since on, or all records of the range, may have been freed.

dump takes no lock and can run while the log is being written. If the writer overtakes the output
and frees its next record, the exit code is 1: make a `ringwal backup`, and dump that copy.

JSON fields of --format jsonl: seq, bytes, text or hex. With --timestamps, every JSON format also
has time_nanos.

JSON fields of --format kv: seq, op (put, delete or copy), key or key_hex, value or value_hex.

JSON fields of --format streams: seq, stream, step (record, beginning, end, deletion, copy or
beginning_copy), index, bytes, text or hex.

JSON fields of --format machine: seq, type; for a command or a discarded one: number, version,
and command or hex; for a snapshot's chunk and end: covers, bytes, and offset or version. In a
command, byte strings and 128-bit integers are hex, and a map whose keys are not strings or
integers is an array of pairs.

An event's weight is the shortest decimal that parses to the same f32, or one of the strings
\"inf\", \"-inf\" and \"NaN\". A NaN with other bits includes them, as in \"NaN:0xffc00001\".")]
pub(crate) struct DumpArgs {
    /// The log directory. For an event log, this may also be the parent of `wal/`.
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) range: RangeArgs,
    /// Print the newest record first.
    ///
    /// The range is the same, so the output begins at --to or --until, and --limit counts from
    /// there.
    #[arg(long)]
    pub(crate) reverse: bool,
    #[command(flatten)]
    pub(crate) of: StreamArgs,
    #[command(flatten)]
    pub(crate) style: StyleArgs,
    /// Run this shell command for each record and print its output.
    ///
    /// The command gets the record on standard input and its sequence number in RINGWAL_SEQ. Its
    /// output is limited to 64 MiB plus 16 times the size of the record.
    #[arg(long, value_name = "CMD", conflicts_with_all = ["format", "framing", "timestamps"])]
    pub(crate) decode: Option<String>,
    /// The shard; required if the directory holds several.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) shard: u16,
}

pub(crate) fn run(args: &DumpArgs) -> Result<ExitCode, Failure> {
    args.style.check().map_err(Failure::Request)?;
    args.range.check().map_err(Failure::Request)?;
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.shard));
    require_log(&dir, shard)?;
    pace_output(&dir, shard, false);
    let view = View::open(&dir, shard, args.range.is_part() || args.reverse)?;
    warn_of_lost_history(&dir, shard);
    let kind = view.recovery().kind;
    if let Some(other) = kind.filter(|kind| *kind != Kind::Streams && args.of.stream.is_some()) {
        let dir = dir.display();
        return Err(Failure::Request(format!(
            "{dir} is {other} and has no streams: remove --stream"
        )));
    }
    let chooses = |record: &Record| args.of.chooses(record);
    let style = args.style.of(kind);
    let order = if args.reverse { Order::NewestFirst } else { Order::OldestFirst };
    let log =
        Reading::begin(view, &args.range, order, args.of.stream.is_some().then_some(&chooses))?;
    let mut is_empty = true;
    let code = log.print(|out, record| {
        is_empty = false;
        match &args.decode {
            Some(command) => decode::show(command, out, record),
            None => write_formatted(out, record, &dir, style),
        }
    })?;
    match args.of.unseen().filter(|_| is_empty && args.range.is_whole()) {
        Some(wanted) => Err(Failure::Request(format!(
            "{} has no {wanted}: `ringwal stat --streams` lists its streams",
            dir.display()
        ))),
        None => Ok(code),
    }
}
