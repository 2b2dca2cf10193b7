//! The options of `ringwal soak`, each with an environment variable, and their checks.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use clap::builder::BoolishValueParser;
use ringwal::cli_support::parse::{SECOND, parse_bytes, parse_duration, parse_whole};

use crate::options::engine::BackendArg;
use crate::output::exit::Failure;

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  ringwal soak --duration 1h --kill --work-dir /srv/soak --log-dir /srv/soak

SIGINT, SIGTERM and SIGHUP end the run early, with the usual final checks. After a failure the \
store is kept. Each run overwrites soak.csv and soak.svg. If standard output fails, the run \
continues and exits with code 1 at the end.

The store is synced every 1,000 operations. The second half of the run may exceed the first \
half's peak by 25% plus 16 MiB of memory, 50% plus 16 descriptors, and 50% plus 4 segments. That \
check needs at least two compactions in the first half.

soak.csv has a row every --progress-secs. resident_kib, descriptors and segments are peaks since \
the previous row, and the columns that end in _us are latencies since then. elapsed_s and \
live_keys are current values, and the others are totals. A field is empty if there was no such \
call, or if the system has no /proc.

An input file must be seekable and have at most 50,000,000 lines, with keys of up to 64 KiB and \
payloads of up to 64 MiB.")]
pub(crate) struct SoakArgs {
    /// Duration of the run, such as 20m or 1h; a bare number is in seconds.
    #[arg(long, env = "RINGWAL_SOAK_DURATION", value_name = "TIME", default_value = "1h",
          value_parser = |text: &str| parse_duration(text, SECOND, SECOND..=DURATION_MAX))]
    pub(crate) duration: Duration,
    /// Stop after this many puts, deletes and reads [default: no limit].
    #[arg(long, env = "RINGWAL_SOAK_OPERATIONS", value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) operations: Option<u64>,
    /// Source of the records.
    #[arg(long, env = "RINGWAL_SOAK_MODE", value_enum, default_value_t = RecordSource::Synthetic)]
    pub(crate) mode: RecordSource,
    /// File of small records for --mode real. Each line is {"key": "<base64>", "payload":
    /// "<base64>"}.
    #[arg(long, env = "RINGWAL_SOAK_SMALL", value_name = "FILE")]
    pub(crate) small: Option<PathBuf>,
    /// File of medium records, in the same format.
    #[arg(long, env = "RINGWAL_SOAK_MEDIUM", value_name = "FILE")]
    pub(crate) medium: Option<PathBuf>,
    /// File of large records, in the same format.
    #[arg(long, env = "RINGWAL_SOAK_LARGE", value_name = "FILE")]
    pub(crate) large: Option<PathBuf>,
    /// Seed of the workload; the same seed gives the same operations [default: random, and
    /// printed].
    #[arg(long, env = "RINGWAL_SOAK_SEED", value_name = "N")]
    pub(crate) seed: Option<u64>,
    /// Parent directory of the store. Its subdirectory `store` is removed after a clean run.
    #[arg(long, env = "RINGWAL_SOAK_WORK_DIR", value_name = "DIR", default_value = "ringwal-soak")]
    pub(crate) work_dir: PathBuf,
    /// Directory for the time series (soak.csv) and its plot (soak.svg).
    #[arg(long, env = "RINGWAL_SOAK_LOG_DIR", value_name = "DIR", default_value = "ringwal-soak")]
    pub(crate) log_dir: PathBuf,
    /// Also write an HTML report to this file.
    #[arg(long, env = "RINGWAL_SOAK_HTML", value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    /// Interval of progress lines and time series rows, such as 5m; a bare number is in seconds.
    #[arg(long, env = "RINGWAL_SOAK_PROGRESS_SECS", value_name = "TIME", default_value = "60",
          value_parser = |text: &str| parse_whole(text, SECOND, 1..=86_400))]
    pub(crate) progress_secs: u64,
    /// Number of operations between compactions.
    #[arg(long, env = "RINGWAL_SOAK_COMPACT_EVERY", value_name = "N", default_value = "20000",
          value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) compact_every: u64,
    /// Maximum number of operations between restarts of the store; the minimum is half of this.
    #[arg(long, env = "RINGWAL_SOAK_RESTART_EVERY", value_name = "N", default_value = "100000",
          value_parser = clap::value_parser!(u64).range(2..))]
    pub(crate) restart_every: u64,
    /// Run every other cycle of the store in a child process, and end it with SIGKILL.
    #[arg(long, env = "RINGWAL_SOAK_KILL", value_parser = BoolishValueParser::new())]
    pub(crate) kill: bool,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// How the store is opened, by this process and by a writer process.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct StoreArgs {
    /// The I/O backend: auto uses io_uring where it is available.
    #[arg(long, env = "RINGWAL_SOAK_BACKEND", value_enum, default_value_t = BackendArg::Auto)]
    pub(crate) backend: BackendArg,
    /// Segment size, such as 32MiB.
    #[arg(long, env = "RINGWAL_SOAK_SEGMENT_BYTES", value_name = "BYTES",
          default_value = "32MiB", value_parser = parse_bytes)]
    pub(crate) segment_bytes: u64,
}

/// `ringwal soak-writer`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct WriterArgs {
    /// The store's directory.
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// The source of the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum RecordSource {
    /// Generated records.
    Synthetic,
    /// Records from three files.
    Real,
}

impl SoakArgs {
    /// The three record files of --mode real.
    pub(crate) fn files(&self) -> Result<Option<[PathBuf; 3]>, Failure> {
        let given =
            [("--small", &self.small), ("--medium", &self.medium), ("--large", &self.large)];
        match (self.mode, &self.small, &self.medium, &self.large) {
            (RecordSource::Real, Some(small), Some(medium), Some(large)) => {
                Ok(Some([small.clone(), medium.clone(), large.clone()]))
            }
            (RecordSource::Synthetic, None, None, None) => Ok(None),
            (RecordSource::Real, ..) => {
                let missing = given.iter().filter(|(_, file)| file.is_none());
                let missing: Vec<_> = missing.map(|(name, _)| *name).collect();
                Err(Failure::Request(format!(
                    "--mode real needs three input files: {} missing",
                    missing.join(" and ")
                )))
            }
            (RecordSource::Synthetic, ..) => Err(Failure::Request(
                "--small, --medium and --large are for --mode real".to_owned(),
            )),
        }
    }

    /// Returns an error unless the time series fits into memory.
    pub(crate) fn check_rows(&self) -> Result<(), Failure> {
        let rows = self.duration.as_secs() / self.progress_secs;
        if rows <= ROWS_MAX {
            return Ok(());
        }
        Err(Failure::Request(format!(
            "a row every {} s would be {rows} rows, more than {ROWS_MAX}: raise --progress-secs",
            self.progress_secs
        )))
    }
}

/// The maximum number of rows in the time series, which stays in memory for the plot.
const ROWS_MAX: u64 = 100_000;
const DURATION_MAX: Duration = Duration::from_hours(366 * 24);

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct SoakOnly {
        #[command(flatten)]
        args: SoakArgs,
    }

    #[test]
    fn durations_and_sizes_take_the_units_of_all_commands() {
        for line in [
            "soak --duration 1.5d --progress-secs 2m --segment-bytes 1MB",
            "soak --duration 129600 --progress-secs 120 --segment-bytes 1048576",
        ] {
            let args = SoakOnly::try_parse_from(line.split(' ')).unwrap().args;
            assert_eq!(args.duration, Duration::from_hours(36));
            assert_eq!(args.progress_secs, 120);
            assert_eq!(args.store.segment_bytes, 1 << 20);
        }
    }
}
