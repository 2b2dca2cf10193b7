//! `ringwal stat`: statistics from the first and last header of each segment, once or periodically.

mod show;
mod streams;
mod watch;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use ringwal::cli_support::parse::{SECOND, parse_duration};
use ringwal::replication::ShardId;
use ringwal::streams::StreamsStats;
use ringwal::{Error, Kind, Log, LogStats};

use crate::options::log_dir::{log_dir, require_log, writer_of};
use crate::output::exit::Failure;
use crate::output::health::Health;
use crate::output::json::exact;
use crate::output::machine::MachineStats;
use crate::output::stdio::print;

/// `ringwal stat`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  # Size, times, consumers, and free and reclaimable space.
  ringwal stat /srv/log
  # Throughput, once a second.
  ringwal stat /srv/log --watch
  # The number of the last record.
  ringwal stat /srv/log --json | jq .last_seq
  # Disk use by stream.
  ringwal stat /srv/log --streams

stat reads the first and the last batch header of each segment. So it finds a segment that is gone
or shortened, but damage inside one needs `ringwal verify`. Its times are those of the first and the
last batch, and an import's others can lie outside them. `ringwal inspect --stats` has the range of
times, the batches, the records' bytes and the padding. To find the last snapshot of a state
machine, stat reads the whole log. It takes no lock and can run while the log is being written.

--watch counts records by their sequence numbers, so it includes any that Log::restart_at skips. It
cannot see batches that are freed between two lines, and beyond 64 MiB a second it may skip some. It
then estimates the other columns from the batches that it has seen, and marks them with ~. After a
truncate_after, the records are an estimate too.

For a spool, \"in use\" counts what it cannot free yet: the segments that are still needed, with
their padding, and its other files except spares. Delivered segments that it could free do not
count, although they stay on the disk until the space is needed.

The command after \"to free\" is a dry run until you add --execute.

JSON fields: kind, writer_pid, records, first_seq, last_seq, first_time_nanos, last_time_nanos,
missing (first_seq, last_seq), checkpoint (seq, time_nanos), machine (commands, whole, snapshot:
covers, version, bytes, first_seq, last_seq, time_nanos; not with --watch), held_by (the consumer
that needs the oldest segment; not with --watch), replaced (path, bytes), closed, replica,
incomplete, state_lost, losses (a count), spares, spare_bytes, segments (path, records, bytes,
file_bytes, and the first and last fields). With --watch, for the batches since its start:
batch_records and batch_bytes (count, mean, p50, p99, max), and batches_estimated. With --streams:
live_bytes, log_bytes, streams (stream, first_index, next_index, live_bytes, oldest_segment).
\"Monitoring\" in the manual has the fields for free space and consumers.

missing lists records that no segment's headers reach. Batch sizes exclude padding, and their
percentiles are upper bounds within a factor of two. writer_pid can also be null for a writer in
another container or on another machine, and outside Linux. So closed: false without a writer
does not prove a crash.")]
pub(crate) struct StatArgs {
    /// The log directory. For an event log, this may also be the parent of `wal/`.
    pub(crate) dir: PathBuf,
    /// Print one JSON object, or one per interval with --watch.
    #[arg(long)]
    pub(crate) json: bool,
    /// Keep running and print the throughput at this interval, as in --watch=5 or --watch=500ms
    /// [default: 1s].
    #[arg(
        long,
        value_name = "INTERVAL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "1",
        value_parser = parse_seconds
    )]
    pub(crate) watch: Option<Duration>,
    /// List all segments, even if there are more than 12.
    #[arg(long)]
    pub(crate) segments: bool,
    /// Show the live bytes of each stream, largest first. This reads the whole log.
    ///
    /// A segment is deleted once no stream has live records in it. The table identifies each
    /// stream's oldest segment by that segment's first sequence number.
    #[arg(long, conflicts_with_all = ["watch", "segments"])]
    pub(crate) streams: bool,
    /// The shard; required if the directory holds several.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) shard: u16,
}

fn parse_seconds(text: &str) -> Result<Duration, String> {
    parse_duration(text, SECOND, Duration::from_millis(100)..=Duration::from_hours(24))
}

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
    let mut stats = Log::builder(&dir).shard(shard).outline()?;
    let writer = || writer_of(&dir, shard);
    let holder = |stats: &LogStats| {
        let segments = stats.segments.iter().filter(|it| it.records > 0);
        let segments = segments.map(|it| (it.first_seq..=it.last_seq, it.bytes));
        Log::builder(&dir).shard(shard).consumers().holder_of(segments)
    };
    let health = |stats: &LogStats| Health::of(&dir, shard, stats.is_replica);
    // A damaged log and an incomplete replica still have their other statistics.
    let is_machine = stats.kind == Some(Kind::Machine);
    let machine = || is_machine.then(|| MachineStats::of(&dir, shard));
    match (args.json, args.watch) {
        (true, None) => {
            let machine = machine().and_then(Result::ok);
            let (holder, health) = (holder(&stats)?, health(&stats));
            let report = show::to_json(&dir, &stats, writer(), machine, holder, &health);
            print(format_args!("{}\n", exact(report)))?;
        }
        (true, Some(every)) => {
            watch::each(&mut stats, every, |stats, figures| {
                let report = show::to_json(&dir, stats, writer(), None, None, &Health::default());
                watch::json_line(stats, figures, report)
            })?;
        }
        (false, watch) => {
            let writer = writer();
            let machine = machine();
            print(show::Page {
                stats: &stats,
                machine,
                holder: holder(&stats)?,
                health: health(&stats),
                writer,
                dir: &args.dir,
                all: args.segments,
            })?;
            if let Some(every) = watch {
                print(watch::HEADINGS)?;
                watch::each(&mut stats, every, watch::line)?;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}
