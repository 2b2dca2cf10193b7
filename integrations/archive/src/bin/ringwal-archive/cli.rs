//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use ringwal::Seq;
use ringwal::cli_support::parse::{SECOND, parse_bytes, parse_duration, parse_time};
use ringwal::replication::ShardId;
use ringwal_archive::{DEFAULT_NAME, Start};

use crate::credentials::Source;

const HOUR: Duration = Duration::from_hours(1);
const CENTURY: Duration = Duration::from_hours(36_500 * 24);

/// Archives a ringwal log to object storage, and restores it to any point in time.
#[derive(Debug, clap::Parser)]
#[command(
    name = "ringwal-archive",
    version,
    after_help = "\
Examples:
  ringwal-archive run /srv/log s3://backups/orders
  ringwal-archive status s3://backups/orders --log /srv/log
  ringwal-archive restore s3://backups/orders /srv/new --to-time '2026-12-18 03:00'
  ringwal-archive restore s3://backups/orders /srv/last-week --from-time 7d

A URL is file:///DIRECTORY, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX.

Environment variables:
  s3://  AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, and optionally AWS_SESSION_TOKEN.
         Settings: AWS_REGION, AWS_ENDPOINT_URL, AWS_ALLOW_HTTP, AWS_VIRTUAL_HOSTED_STYLE_REQUEST,
         AWS_SERVER_SIDE_ENCRYPTION, AWS_SSE_KMS_KEY_ID. For a server without checksums, set
         AWS_REQUEST_CHECKSUM_CALCULATION=when_required.
  gs://  GOOGLE_APPLICATION_CREDENTIALS or GOOGLE_SERVICE_ACCOUNT_KEY.
         Settings: GOOGLE_BASE_URL, GOOGLE_ALLOW_HTTP.
  az://  AZURE_STORAGE_ACCOUNT_NAME, with AZURE_STORAGE_ACCOUNT_KEY, or AZURE_STORAGE_SAS_TOKEN, or
         AZURE_CLIENT_ID, AZURE_CLIENT_SECRET and AZURE_TENANT_ID.
         Settings: AZURE_STORAGE_ENDPOINT, AZURE_ALLOW_HTTP, AZURE_AUTHORITY_HOST.
SSL_CERT_FILE names other root certificates; AWS_CA_BUNDLE is not read.

Exit codes:
  0  success
  1  the store, the archive or the log failed, or status or verify found a problem
  2  the request is invalid, and nothing was changed"
)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Print JSON: one object, or one per line from `run` and `restore --follow`.
    #[arg(long, global = true, display_order = 100)]
    pub(crate) json: bool,
    /// Where the credentials of a cloud store come from.
    #[arg(long, global = true, value_name = "SOURCE", default_value = "env", display_order = 101)]
    pub(crate) credentials: Source,
    /// How long to retry a transient failure of the store [default: no limit for `run` and
    /// `restore --follow`, 30s for `run --once` and `status`, otherwise 10m].
    #[arg(long, global = true, value_name = "DURATION|none", display_order = 102)]
    #[arg(value_parser = parse_time_limit)]
    retry_for: Option<Limit<Duration>>,
}

impl Args {
    pub(crate) fn retry_for(&self) -> Duration {
        let default = match &self.command {
            Command::Run(RunArgs { once: false, .. })
            | Command::Restore(RestoreArgs { follow: true, .. }) => None,
            // A scheduler starts these again, and monitoring waits for the answer.
            Command::Run(_) | Command::Status(_) => Some(Duration::from_secs(30)),
            _ => Some(Duration::from_mins(10)),
        };
        self.retry_for.map_or(default, |limit| limit.0).unwrap_or(Duration::MAX)
    }
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Upload a log's durable records until a signal arrives. The log may be in use.
    Run(RunArgs),
    /// Show what can be restored, and fail on a gap, a stopped archiver or too much lag.
    Status(StatusArgs),
    /// Download and check every entry.
    Verify {
        /// The archive.
        url: String,
    },
    /// Create a log from the archive, or replace one.
    Restore(RestoreArgs),
    /// Make the running archiver stop. Afterwards only `run --take-over` can start one.
    Fence {
        /// The archive.
        url: String,
    },
    /// Delete the entries that no restore to a recent time needs.
    Prune(PruneArgs),
}

#[derive(Debug, clap::Args)]
#[command(after_long_help = "\
To archive from a replica instead of the leader, run no archiver on the leader. An archiver on
a replica waits only if another machine has written the archive. So give it an empty archive,
or start it once with --take-over. While it runs, it accepts any leader that the replica
follows, even a restored one. If you later start an archiver on the leader, that one takes its
place. This can leave a gap, because the leader has held no records for the archive.")]
pub(crate) struct RunArgs {
    /// The log's directory, or the base directory of an event log.
    pub(crate) dir: PathBuf,
    /// The archive. It is created if the prefix is empty.
    pub(crate) url: String,
    /// Upload the records that are written now, and exit. Fails if some do not become durable.
    #[arg(long)]
    pub(crate) once: bool,
    /// How long records are collected for one upload, at most 1h.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_interval)]
    pub(crate) interval: Duration,
    /// The consumer that keeps records in the log until they are archived.
    #[arg(long, default_value = DEFAULT_NAME)]
    pub(crate) name: String,
    /// The shard. It must be given if the directory holds several logs [default: 0].
    #[arg(long, value_name = "N")]
    pub(crate) shard: Option<u16>,
    /// The most bytes that the log keeps for the archiver [default: as stored; at first, none].
    #[arg(long, value_name = "BYTES|none", value_parser = parse_lag)]
    pub(crate) lag_bytes_max: Option<Limit<u64>>,
    /// How long the log keeps a record for an archiver that uploads nothing [default: as stored; at
    /// first, none].
    #[arg(long, value_name = "DURATION|none", value_parser = parse_time_limit)]
    pub(crate) idle_max: Option<Limit<Duration>>,
    /// Continue a fenced archive, or that of the log from which this one was restored. Use it for
    /// one start only, never in a service definition.
    #[arg(long)]
    pub(crate) take_over: bool,
    /// Keep Prometheus metrics in this file. node_exporter reads it if its name ends in .prom.
    #[arg(long, value_name = "FILE")]
    pub(crate) metrics_file: Option<PathBuf>,
}

impl RunArgs {
    pub(crate) fn shard(&self) -> ShardId {
        self.shard.map_or(ShardId::SINGLE, ShardId::new)
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct StatusArgs {
    /// The archive.
    pub(crate) url: String,
    /// Compare the archive with this log, and check that its archiver runs.
    #[arg(long, value_name = "DIR")]
    pub(crate) log: Option<PathBuf>,
    /// The archiver's consumer.
    #[arg(long, default_value = DEFAULT_NAME, requires = "log")]
    pub(crate) name: String,
    /// The archive's shard. It must be given if the directory of --log holds several logs.
    #[arg(long, value_name = "N", requires = "log")]
    pub(crate) shard: Option<u16>,
    /// How long a record may wait for its upload [default with --log: 60s]. Without --log, the
    /// greatest age of the newest entry.
    #[arg(long, value_name = "DURATION", value_parser = parse_age)]
    pub(crate) max_lag: Option<Duration>,
    /// Do not fail for the gaps that start this timeline and older ones.
    #[arg(long, value_name = "TIMELINE")]
    pub(crate) accept_gaps: Option<u64>,
    /// Write Prometheus metrics to this file, even if the check fails.
    #[arg(long, value_name = "FILE")]
    pub(crate) metrics_file: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArgs {
    /// The archive.
    pub(crate) url: String,
    /// The new log's directory. It must be missing or empty, unless you pass --replace, or --follow
    /// continues a standby in it.
    #[arg(value_name = "NEWDIR")]
    pub(crate) dir: PathBuf,
    /// Replace the archived shard in NEWDIR, and move its old files to a subdirectory. Other files
    /// and shards stay. If the command is interrupted, repeat it.
    #[arg(long, conflicts_with = "follow")]
    pub(crate) replace: bool,
    /// Begin at this record, even if the log had freed it. The result is an excerpt: it is only
    /// for reading, and has no checkpoint and no consumers. That of a key-value store or of streams
    /// is a raw log, and a state machine has none.
    #[arg(long, value_name = "SEQ", conflicts_with = "from_time")]
    pub(crate) from_seq: Option<u64>,
    /// Begin an excerpt with the first batch that is not earlier than this time.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(crate) from_time: Option<u64>,
    /// End before the first batch that is later than this time: 2026-12-18 03:00 (UTC),
    /// @1797562800, or an age such as 15m.
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "to_seq")]
    pub(crate) to_time: Option<u64>,
    /// End with the last batch that ends at or before this record. An excerpt ends at this very
    /// record.
    #[arg(long, value_name = "SEQ")]
    pub(crate) to_seq: Option<u64>,
    /// Restore this timeline instead of the newest; `status` lists them.
    #[arg(long, value_name = "N")]
    pub(crate) timeline: Option<u64>,
    /// Ignore all later entries, such as a damaged one that `verify` names.
    #[arg(long, value_name = "N")]
    pub(crate) last_entry: Option<u64>,
    /// Print what would be restored, and create nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Keep NEWDIR up to date as a standby until a signal arrives. `ringwal promote` makes a
    /// standby writable.
    #[arg(long, conflicts_with_all = ["to_time", "to_seq", "timeline", "last_entry", "dry_run"])]
    pub(crate) follow: bool,
    /// With --follow: if the standby cannot continue, replace it with a new one, and move its old
    /// files to a subdirectory. If the command is interrupted, repeat it.
    #[arg(long, requires = "follow")]
    pub(crate) start_anew: bool,
}

impl RestoreArgs {
    pub(crate) fn start(&self) -> Start {
        let start = self.from_seq.map(|seq| Start::Seq(Seq::new(seq)));
        start.or(self.from_time.map(Start::TimeNanos)).unwrap_or(Start::Retained)
    }

    pub(crate) fn is_excerpt(&self) -> bool {
        self.start() != Start::Retained
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct PruneArgs {
    /// The archive.
    pub(crate) url: String,
    /// How far back a restore must remain possible, at least 1h.
    #[arg(long, value_name = "DURATION", value_parser = parse_keep)]
    pub(crate) keep: Duration,
    /// Delete the entries. Without this option, the command only counts them.
    #[arg(long)]
    pub(crate) execute: bool,
}

/// A limit, or none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limit<T>(pub(crate) Option<T>);

fn parse_interval(text: &str) -> Result<Duration, String> {
    parse_duration(text, SECOND, Duration::ZERO..=HOUR)
}

fn parse_age(text: &str) -> Result<Duration, String> {
    parse_duration(text, SECOND, Duration::ZERO..=CENTURY)
}

fn parse_keep(text: &str) -> Result<Duration, String> {
    parse_duration(text, SECOND, HOUR..=CENTURY)
}

fn parse_lag(text: &str) -> Result<Limit<u64>, String> {
    (text != "none").then(|| parse_bytes(text)).transpose().map(Limit)
}

fn parse_time_limit(text: &str) -> Result<Limit<Duration>, String> {
    (text != "none").then(|| parse_age(text)).transpose().map(Limit)
}
