//! `ringwal dump`: prints the records of a log in order, without changing it.
//!
//! Records are printed according to the kind of the log, unless another format was requested.

mod decode;
mod stream;

use std::path::PathBuf;
use std::process::ExitCode;

use ringwal::{Kind, Record};

use crate::commands::dump::stream::StreamArgs;
use crate::options::format::{Format, Framing};
use crate::options::range::RangeArgs;
use crate::output::exit::Failure;
use crate::output::reading::Reading;
use crate::output::records::write_formatted;

/// `ringwal dump`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringwal dump /srv/log --since 15m                       # what was written in the last 15 minutes
  ringwal dump /srv/log --from 4711 --limit 1 --format jsonl
  ringwal dump /srv/log --stream 7 --index 0              # in a log of streams
  ringwal dump /srv/log --decode 'protoc --decode_raw'    # records of your own kind
  ringwal dump /srv/log --framing len32 | my-decoder      # the same for millions of records

Damage is always told, with exit code 1, whatever was asked for. It takes no lock, changes nothing,
and works beside a live writer.")]
pub(crate) struct DumpArgs {
    /// The log's directory, or that of an event log, which keeps its log in `wal/`.
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) range: RangeArgs,
    #[command(flatten)]
    pub(crate) of: StreamArgs,
    /// How to print a record; the default is the one for the kind of the log, else raw, which
    /// --framing also selects.
    #[arg(long, value_enum)]
    pub(crate) format: Option<Format>,
    /// How to frame raw records; the default is lines.
    #[arg(long, value_enum)]
    pub(crate) framing: Option<Framing>,
    /// Run this shell command for each record, with the record on its standard input, and print its
    /// output. It finds the number in RINGWAL_SEQ.
    #[arg(long, value_name = "CMD", conflicts_with_all = ["format", "framing"])]
    pub(crate) decode: Option<String>,
    /// Which log in the directory.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) shard: u16,
}

/// Runs the command.
pub(crate) fn run(args: &DumpArgs) -> Result<ExitCode, Failure> {
    let log = Reading::open(&args.dir, args.shard)?;
    let kind = log.recovery().and_then(|found| found.kind);
    if let Some(other) = kind.filter(|kind| *kind != Kind::Streams && args.of.stream.is_some()) {
        let dir = log.dir.display();
        return Err(Failure::Request(format!(
            "{dir} is {other} and has no streams: leave out --stream"
        )));
    }
    let chooses = |record: &Record| args.of.chooses(record);
    let format = Format::chosen(args.format, args.framing, kind);
    let framing = args.framing.unwrap_or(Framing::Lines);
    let dir = log.dir.clone();
    let code = log.print("", &args.range, chooses, |out, record| match &args.decode {
        Some(command) => decode::show(command, out, record),
        None => write_formatted(out, record, &dir, format, framing),
    })?;
    match args.of.unseen().filter(|_| args.range.is_whole()) {
        Some(wanted) => Err(Failure::Request(format!(
            "{} has no {wanted}: `ringwal stat --streams` lists those that it has",
            dir.display()
        ))),
        None => Ok(code),
    }
}
