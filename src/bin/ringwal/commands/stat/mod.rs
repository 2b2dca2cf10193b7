//! `ringwal stat`: what a log has, from the headers of its batches; once, or again and again.

mod show;
mod streams;
mod watch;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use ringwal::replication::ShardId;
use ringwal::streams::StreamsStats;
use ringwal::{Error, Log};

use crate::options::log_dir::{log_dir, require_log, writer_of};
use crate::options::parse::{SECOND, parse_duration};
use crate::output::exit::Failure;
use crate::output::stdio::print;

/// `ringwal stat`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringwal stat /srv/log                  # size, times, batches, and what could be freed
  ringwal stat /srv/log --watch          # a line a second, while a service appends
  ringwal stat /srv/log --json | jq .last_seq
  ringwal stat /srv/log --streams        # which stream holds the disk

Only headers are read, so this is quick on a large log, and nothing is verified: `ringwal verify`
does that. It takes no lock, changes nothing, and works beside a live writer.")]
pub(crate) struct StatArgs {
    /// The log's directory, or that of an event log, which keeps its log in `wal/`.
    pub(crate) dir: PathBuf,
    /// Print one JSON object on standard output; with --watch one each time.
    #[arg(long)]
    pub(crate) json: bool,
    /// Go on, and print what was appended since the last line, every so many seconds.
    #[arg(
        long,
        value_name = "SECONDS",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "1",
        value_parser = parse_seconds
    )]
    pub(crate) watch: Option<Duration>,
    /// List every segment, also if there are many.
    #[arg(long)]
    pub(crate) segments: bool,
    /// Of a log of streams: which one holds how much, the largest first. This reads the whole log.
    ///
    /// A segment goes once no stream has live records in it; the oldest one that a stream needs is
    /// named by its first record.
    #[arg(long, conflicts_with_all = ["watch", "segments"])]
    pub(crate) streams: bool,
    /// Which log in the directory.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) shard: u16,
}

/// An interval of at least a tenth of a second.
fn parse_seconds(text: &str) -> Result<Duration, String> {
    parse_duration(text, SECOND, Duration::from_millis(100)..=Duration::from_hours(24))
}

/// Runs the command.
pub(crate) fn run(args: &StatArgs) -> Result<ExitCode, Failure> {
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.shard));
    require_log(&dir, shard)?;
    if args.streams {
        let stats =
            StreamsStats::of(Log::builder(&dir).shard(shard)).map_err(|error| match error {
                Error::OtherKind { found, .. } => {
                    Failure::Request(format!("{} is {found}: it has no streams", dir.display()))
                }
                other => other.into(),
            })?;
        match args.json {
            true => print(streams::to_json(&stats))?,
            false => print(streams::Page(&stats))?,
        }
        return Ok(ExitCode::SUCCESS);
    }
    let mut stats = Log::builder(&dir).shard(shard).stats()?;
    let writer = || writer_of(&dir, shard);
    match (args.json, args.watch) {
        (true, None) => print(show::to_json(&stats, writer()))?,
        (true, Some(every)) => {
            watch::each(&mut stats, every, |stats, _| show::to_json(stats, writer()))?;
        }
        (false, watch) => {
            let writer = writer();
            print(show::Page { stats: &stats, writer, dir: &args.dir, all: args.segments })?;
            if let Some(every) = watch {
                print(watch::HEADINGS)?;
                watch::each(&mut stats, every, watch::line)?;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}
