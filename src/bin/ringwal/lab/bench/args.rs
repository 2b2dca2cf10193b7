//! The options of `ringwal bench`, and the cases that they select.

use std::num::NonZeroUsize;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use ringwal::cli_support::parse::{
    MICROSECOND, THREADS_MAX, parse_bytes, parse_secs, parse_size, parse_threads, parse_whole,
};

use crate::lab::measure::case::{Case, Mode};
use crate::lab::measure::ingest::{IngestCase, WIDE_WINDOW_BYTES};
use crate::options::engine::EngineArgs;
use crate::output::exit::Failure;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  ringwal bench /srv --threads 1,16,64 --size 100

With the defaults, a run has 12 cases and 3 rounds, and takes several minutes. The time grows with \
the cases, --rounds and --secs. For a quick look, give --threads 16 --size 100 --rounds 1.

Lists are comma-separated, and every combination is a case. Each round uses new files in a \
temporary directory, which is removed afterwards. A case has two logs on disk at once, three with \
--beside-std, and twice as many with --grow. Segments and baseline files are allocated in the same \
way before the measurement starts: zero-filled for threads and tasks, and preallocated and written \
once for ingest. On a virtual disk, the place of a file can change its speed by 30%.

The log is compared with raw I/O and with a baseline WAL, in interleaved time slices. A record \
that is due in a slice counts, however late it is acknowledged. For blocking threads the baseline \
WAL is leader-based group commit. For tickets and tasks it is a channel and a writer thread. It \
always waits for its write, even with --durability queued.

Columns (latencies are in microseconds):
  acked/s     acknowledged appends per second
  mean        mean latency, with --think-us or --mode arrivals
  cpu-us      CPU time per append
  batch       records per batch
  x-floor     throughput relative to one pwrite + fdatasync per record
  x-ideal     throughput relative to one direct write + fdatasync of all outstanding records
  x-hand      throughput relative to the baseline WAL
  x-hand-mean mean latency relative to the baseline WAL; lower is better
  x-std       throughput relative to the std backend (--beside-std)
  x-prepared  throughput of a growing log relative to a prepared one (--grow)
  x-first     latency of a growing log's first append, in units of one pwrite + fdatasync
  stolen      share of CPU time withheld by the hypervisor; latencies include those pauses
  write-outs  how often the device wrote out its cache, per append
  explained   whether the device wrote out its cache often enough to account for the throughput
  at-once     records or reads that a raw baseline has in flight

A percentile with a ~ is rough: in some round, fewer than ten samples lay beyond it. After a \
signal, the cases that had finished are reported as partial, and the exit code is 1.

Columns of --mode recovery and --mode age (times are in seconds):
  raw-s       a raw read of the log's files; x-raw is the speed of the open relative to it
  opened-s    from the start of the open until it returns
  reported-s  the recovery alone, as the log reports it; recovered-s in --mode age
  first-s     from the start of the open until the first record is read
  last-s      from the start of the open until all records are read and compared

--mode arrivals uses --rate, --size and --window, with one thread that submits and one that waits. \
Latency counts from the time at which a record was due, so it includes any backlog, and the time \
to wake the submitting thread. A record that was due in the measurement gets up to --secs more to \
be sent, and then counts with its age so far.

--mode ingest uses --size, --window and --bytes. Its baseline is a loop of 4 MiB direct writes, \
each with an fdatasync (x-raw). linked is the share of batches that were a linked write and sync.

--mode age uses --bytes, --ages, --size and --window. It appends fixed amounts instead of running \
for --secs. A cost that rises with age indicates a leak, and the row for age 1 shows the noise.")]
pub(crate) struct BenchArgs {
    /// A directory on the file system to measure [default: the current directory].
    pub(crate) dir: Option<PathBuf>,
    /// Number of appending threads, or of tasks in --mode tasks.
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "1,16,64,256",
          value_parser = parse_count::<TASKS_MAX>)]
    pub(crate) threads: Vec<NonZeroUsize>,
    /// Number of worker threads in --mode tasks [default: the number of CPUs].
    #[arg(long, value_name = "N", value_parser = parse_threads)]
    pub(crate) workers: Option<NonZeroUsize>,
    /// Record size, such as 100 or 16KiB.
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "100,1024,16384",
          value_parser = parse_record)]
    pub(crate) size: Vec<usize>,
    /// What to measure.
    #[arg(
        long,
        value_enum,
        value_name = "LIST",
        value_delimiter = ',',
        default_value = "blocking"
    )]
    pub(crate) mode: Vec<ModeArg>,
    /// Mean number of records per second in --mode arrivals, from 10 to 1000000 [default: 2000].
    #[arg(long, value_name = "LIST", value_delimiter = ',',
          value_parser = clap::value_parser!(u32).range(RATES))]
    rate: Option<Vec<u32>>,
    /// Outstanding records per thread in --mode async, ingest and age, and their limit in --mode
    /// arrivals; records per batch in --mode batch [default: 256; in --mode ingest and arrivals, 16
    /// MiB of records].
    #[arg(long, value_name = "N", value_parser = parse_count::<WINDOW_MAX>)]
    window: Option<NonZeroUsize>,
    /// Mean pause of a thread or task between bursts, such as 2ms, up to 1s; a bare number is in
    /// microseconds. Pauses are exponentially distributed.
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "0",
          value_parser = |text: &str| parse_whole(text, MICROSECOND, 0..=THINK_MICROS_MAX))]
    pub(crate) think_us: Vec<u64>,
    /// Number of appends between pauses; requires --think-us.
    #[arg(long, value_name = "N", default_value = "1",
          value_parser = clap::value_parser!(u64).range(1..=BURST_MAX))]
    pub(crate) burst: u64,
    /// Size of the log in --mode recovery [default: 512MiB], or its live bytes in --mode ingest
    /// [default: 256MiB] and --mode age [default: 32MiB].
    #[arg(long, value_name = "BYTES", value_parser = parse_log)]
    pub(crate) bytes: Option<u64>,
    /// Ages for --mode age: total bytes appended, as multiples of the live bytes.
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "1,4,16",
          value_parser = clap::value_parser!(u64).range(1..=AGE_MAX))]
    pub(crate) ages: Vec<u64>,
    /// Duration of each measurement, such as 500ms or 20s; a bare number is in seconds.
    /// Verification needs up to 100 bytes of memory per appended record.
    #[arg(long, value_name = "TIME", default_value = "1", value_parser = parse_secs)]
    pub(crate) secs: Duration,
    /// Length of a time slice; a bare number is in milliseconds. A log and its baselines alternate
    /// in slices until each has run for --secs, which evens out changes in disk speed. With
    /// --durability queued each gets a single slice, because its queue would drain during the
    /// others' slices.
    #[arg(long, value_name = "TIME", default_value = "20",
          value_parser = |text: &str| parse_whole(text, MILLISECOND, 1..=SLICE_MILLIS_MAX))]
    turn_ms: u64,
    /// Number of rounds; the tables show medians.
    #[arg(long, value_name = "N", default_value = "3",
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) rounds: u32,
    /// Measure the raw baselines: plain writes, syncs and reads on the same file system.
    #[arg(long = "floors", value_name = "BOOL", default_value = "true",
          action = clap::ArgAction::Set)]
    pub(crate) baselines: bool,
    /// Measure the baseline WAL, a simple group-commit log.
    #[arg(long, value_name = "BOOL", default_value = "true", action = clap::ArgAction::Set)]
    pub(crate) by_hand: bool,
    /// Prepare one segment of this size and no spares, and a file of this size for the baseline
    /// WAL, so that neither allocates space during the measurement. Warm-up writes need space too:
    /// allow for twice --secs, or four times with slow syncs or thousands of tasks. The column
    /// outgrown marks cases that needed more. Growing logs are not affected [default:
    /// --segment-bytes, plus --spare-segments].
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    pub(crate) prepare: Option<u64>,
    /// Also measure each case with a growing log, which starts without prepared segments. Its
    /// baseline WAL starts with an empty file.
    #[arg(long)]
    pub(crate) grow: bool,
    /// Also measure each case on the std backend.
    #[arg(long)]
    pub(crate) beside_std: bool,
    /// When running as root, drop the whole system's caches before each cold open. Otherwise only
    /// the log's files are dropped, with posix_fadvise.
    #[arg(long, value_name = "BOOL", default_value = "true", action = clap::ArgAction::Set)]
    pub(crate) drop_caches: bool,
    /// Number of CPU-bound threads to run during all measurements, to simulate a shared machine.
    #[arg(long = "hogs", value_name = "N", default_value = "0",
          value_parser = clap::value_parser!(u32).range(0..=256))]
    pub(crate) background: u32,
    /// Print all columns, for wide terminals. By default the tables fit in 120 columns.
    #[arg(long)]
    pub(crate) wide: bool,
    /// Write the results of every round to this file as JSON.
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Write an HTML report to this file.
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    /// Compare two files written by --json, of up to 64 MiB each, instead of measuring.
    #[arg(long, num_args = 2, value_names = ["FIRST", "SECOND"], conflicts_with_all = MEASURING)]
    pub(crate) compare: Option<Vec<PathBuf>>,
    /// Run as the child process of --mode age, with its log in this directory.
    #[arg(long = "life", value_name = "DIR", hide = true)]
    pub(crate) aged_log: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) engine: EngineArgs,
}

/// The options that conflict with `--compare`.
const MEASURING: [&str; 24] = [
    "dir",
    "threads",
    "workers",
    "size",
    "mode",
    "rate",
    "window",
    "think_us",
    "burst",
    "bytes",
    "ages",
    "secs",
    "turn_ms",
    "rounds",
    "baselines",
    "by_hand",
    "prepare",
    "grow",
    "beside_std",
    "drop_caches",
    "background",
    "wide",
    "json",
    "EngineArgs",
];

/// What to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ModeArg {
    /// Each thread appends a record and waits for the acknowledgement.
    Blocking,
    /// Each thread keeps --window records outstanding and waits for the oldest.
    Async,
    /// Each thread appends an atomic batch of --window records and waits for it.
    Batch,
    /// Each tokio task appends a record and awaits it, on --workers threads.
    Tasks,
    /// Records arrive independently at --rate, whether or not the earlier ones are acknowledged.
    Arrivals,
    /// One thread keeps --window records outstanding while the log is truncated to --bytes.
    Ingest,
    /// Open and read a log, compared with a raw read of its files.
    Recovery,
    /// Compare a log after long use with a young one: append cost, memory and open time.
    Age,
}

impl BenchArgs {
    /// The ways of appending that `mode` selects.
    fn appends(&self, mode: ModeArg) -> Vec<Mode> {
        match mode {
            ModeArg::Blocking => vec![Mode::Blocking],
            ModeArg::Async => vec![Mode::Async],
            ModeArg::Batch => vec![Mode::Batch],
            ModeArg::Tasks => vec![Mode::Tasks],
            ModeArg::Arrivals => {
                let rates = self.rate.as_deref().unwrap_or(&[RATE]);
                rates.iter().map(|&per_second| Mode::Arrivals { per_second }).collect()
            }
            ModeArg::Ingest | ModeArg::Recovery | ModeArg::Age => Vec::new(),
        }
    }

    /// The length of a time slice.
    pub(crate) fn slice(&self) -> Duration {
        if self.engine.is_written() { Duration::from_millis(self.turn_ms) } else { self.secs }
    }

    pub(crate) fn window(&self) -> usize {
        self.window.map_or(256, NonZeroUsize::get)
    }

    /// The window of a mode in which it should rarely be the limit.
    fn wide_window(&self, size: usize) -> usize {
        self.window.map_or((WIDE_WINDOW_BYTES / size).clamp(1, WINDOW_MAX), NonZeroUsize::get)
    }

    /// The cases of `--mode ingest`.
    pub(crate) fn ingests(&self) -> Result<Vec<IngestCase>, Failure> {
        let (mut cases, retained_bytes) = (Vec::new(), self.bytes.unwrap_or(INGEST_BYTES));
        for &size in self.size.iter().filter(|_| self.mode.contains(&ModeArg::Ingest)) {
            if retained_bytes < 2 * size as u64 {
                return Err(Failure::Request(format!(
                    "{retained_bytes} bytes hold fewer than two {size}-byte records: raise --bytes \
                     or lower --size"
                )));
            }
            let window = self.wide_window(size);
            let case = IngestCase { size, window, retained_bytes };
            if !cases.contains(&case) {
                cases.push(case);
            }
        }
        Ok(cases)
    }

    /// The bytes of records in the log to recover.
    pub(crate) fn recovered_bytes(&self) -> u64 {
        self.bytes.unwrap_or(RECOVERED_BYTES)
    }

    /// The record sizes of the logs to recover.
    pub(crate) fn recoveries(&self) -> Result<Vec<usize>, Failure> {
        let mut sizes = Vec::new();
        if self.mode.contains(&ModeArg::Recovery) {
            for &size in &self.size {
                if self.recovered_bytes().div_ceil(size as u64) > RECOVERED_RECORDS_MAX {
                    return Err(Failure::Request(format!(
                        "{} bytes of {size}-byte records are more than {RECOVERED_RECORDS_MAX} \
                         records: lower --bytes or raise --size",
                        self.recovered_bytes()
                    )));
                }
                if !sizes.contains(&size) {
                    sizes.push(size);
                }
            }
        }
        Ok(sizes)
    }

    /// Every combination of the lists for the append modes, in list order.
    pub(crate) fn cases(&self) -> Result<Vec<Case>, Failure> {
        if self.burst > 1 && self.think_us.iter().all(|&micros| micros == 0) {
            return Err(Failure::Request(
                "--burst needs a pause between bursts: add --think-us".to_owned(),
            ));
        }
        if self.rate.is_some() && !self.mode.contains(&ModeArg::Arrivals) {
            return Err(Failure::Request(
                "--rate applies only to independent arrivals: add --mode arrivals".to_owned(),
            ));
        }
        let mut cases = Vec::new();
        for mode in self.mode.iter().flat_map(|&mode| self.appends(mode)) {
            for &size in &self.size {
                for &think in &self.think_us {
                    for &threads in &self.threads {
                        let case = self.case(mode, size, think, threads.get())?;
                        let growing = self.grow.then_some(Case { grow: true, ..case });
                        for case in [case].into_iter().chain(growing) {
                            if !cases.contains(&case) {
                                cases.push(case);
                            }
                        }
                    }
                }
            }
        }
        Ok(cases)
    }

    fn case(&self, mode: Mode, size: usize, think: u64, threads: usize) -> Result<Case, Failure> {
        let is_arrivals = matches!(mode, Mode::Arrivals { .. });
        let threads = if is_arrivals { 1 } else { threads };
        if mode != Mode::Tasks && threads > THREADS_MAX {
            return Err(Failure::Request(format!(
                "--mode {mode} takes at most {THREADS_MAX} threads, not {threads}: lower \
                 --threads or use --mode tasks"
            )));
        }
        if is_arrivals && think > 0 {
            return Err(Failure::Request(
                "--mode arrivals has no pauses: remove --think-us, and use --rate".to_owned(),
            ));
        }
        let window = match mode {
            Mode::Blocking | Mode::Tasks => 1,
            Mode::Async | Mode::Batch => self.window(),
            Mode::Arrivals { .. } => self.wide_window(size),
        };
        let processors = || std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let workers = self.workers.map_or_else(processors, NonZeroUsize::get);
        let (think, burst) = match think {
            0 => (Duration::ZERO, 1),
            micros => (Duration::from_micros(micros), self.burst),
        };
        let case = Case { mode, threads, workers, size, window, think, burst, grow: false };
        let bytes = case.outstanding().saturating_mul(size);
        if bytes > OUTSTANDING_BYTES_MAX {
            let options = if threads > 1 { "--threads, --window" } else { "--window" };
            return Err(Failure::Request(format!(
                "--mode {mode} with {threads} threads, a window of {window} and {size}-byte \
                 records has {bytes} bytes outstanding, and the limit is {OUTSTANDING_BYTES_MAX}: \
                 lower {options} or --size"
            )));
        }
        Ok(case)
    }
}

/// The ideal-batch baseline writes all outstanding bytes at once, from one buffer to one file.
const OUTSTANDING_BYTES_MAX: usize = 256 << 20;
/// The engine's default record size limit.
const RECORD_BYTES_MAX: usize = 64 << 20;
/// Acknowledged sequence numbers are kept in memory for the comparison.
const RECOVERED_RECORDS_MAX: u64 = 1 << 25;
const INGEST_BYTES: u64 = 256 << 20;
const RATE: u32 = 2000;
/// A time slice needs a few records, and one thread must be able to submit them all.
const RATES: RangeInclusive<i64> = 10..=1_000_000;
const RECOVERED_BYTES: u64 = 512 << 20;
const RECOVERED_BYTES_MAX: u64 = 64 << 30;
const AGE_MAX: u64 = 1 << 20;
const WINDOW_MAX: usize = 1 << 20;
/// Each task holds a record and its acknowledged sequence numbers.
const TASKS_MAX: usize = 1 << 17;
/// A thread cannot exit during a pause.
const THINK_MICROS_MAX: u64 = 1_000_000;
const SLICE_MILLIS_MAX: u64 = 600_000;
const MILLISECOND: Duration = Duration::from_millis(1);
const BURST_MAX: u64 = 1 << 20;

fn parse_record(text: &str) -> Result<usize, String> {
    match parse_size(text)? {
        bytes @ 1..=RECORD_BYTES_MAX => Ok(bytes),
        _ => Err(format!("expected 1 to {RECORD_BYTES_MAX} bytes")),
    }
}

fn parse_log(text: &str) -> Result<u64, String> {
    match parse_bytes(text)? {
        bytes @ 1..=RECOVERED_BYTES_MAX => Ok(bytes),
        _ => Err(format!("expected 1 to {RECOVERED_BYTES_MAX} bytes")),
    }
}

/// Parses a number from 1 to `MAX`.
fn parse_count<const MAX: usize>(text: &str) -> Result<NonZeroUsize, String> {
    text.parse()
        .ok()
        .filter(|count: &NonZeroUsize| count.get() <= MAX)
        .ok_or_else(|| format!("expected a number from 1 to {MAX}"))
}

#[cfg(test)]
pub(crate) mod tests {
    use std::assert_matches;

    use super::*;

    use clap::Parser;

    /// `ringwal bench` without the rest of the command line.
    #[derive(Debug, Parser)]
    struct BenchOnly {
        #[command(flatten)]
        args: BenchArgs,
    }

    pub(crate) fn parse(args: &[&str]) -> BenchArgs {
        BenchOnly::try_parse_from([&["bench"], args].concat()).unwrap().args
    }

    fn cases(args: &[&str]) -> Result<Vec<Case>, Failure> {
        parse(args).cases()
    }

    #[test]
    fn recovery_is_no_case_and_takes_the_sizes_once() {
        let args = parse(&["--mode", "recovery,blocking", "--size", "100,200,100"]);
        assert_eq!(args.recoveries().unwrap(), [100, 200]);
        assert!(args.cases().unwrap().iter().all(|case| case.mode == Mode::Blocking));
        assert!(parse(&["--size", "1"]).recoveries().unwrap().is_empty());
        let many = parse(&["--mode", "recovery", "--size", "1"]).recoveries();
        assert_matches!(many, Err(Failure::Request(_)));
    }

    #[test]
    fn the_help_states_the_length_of_a_default_run() {
        let args = parse(&[]);
        let run = format!("{} cases and {} rounds", args.cases().unwrap().len(), args.rounds);
        let command = <BenchOnly as clap::CommandFactory>::command();
        assert!(command.get_after_help().unwrap().to_string().contains(&run), "{run}");
        assert_eq!(args.secs, Duration::from_secs(1), "the stated time is for this duration");
    }

    #[test]
    fn every_combination_is_a_case_once() {
        let found =
            cases(&["--threads", "1,2,2", "--size", "100,1KiB", "--mode", "blocking,async"]);
        let found = found.unwrap();
        assert_eq!(found.len(), 8);
        let (think, burst) = (Duration::ZERO, 1);
        let (mode, threads, workers) = (Mode::Async, 2, found[0].workers);
        let (size, window, grow) = (1024, 256, false);
        let last = Case { mode, threads, workers, size, window, think, burst, grow };
        assert_eq!(found.last(), Some(&last));
        assert_eq!((found[0].window, last.outstanding()), (1, 512));
    }

    #[test]
    fn bursts_are_those_of_the_cases_with_time_to_think() {
        let found = cases(&["--threads", "1", "--size", "1", "--think-us", "0,70", "--burst", "8"]);
        let found = found.unwrap();
        let offered: Vec<_> =
            found.iter().map(|case| (case.think.as_micros(), case.burst)).collect();
        assert_eq!(offered, [(0, 1), (70, 8)]);
        let never = cases(&["--burst", "8"]);
        assert_matches!(never, Err(Failure::Request(_)));
    }

    #[test]
    fn queued_durability_uses_a_single_time_slice() {
        let slice =
            |level| parse(&["--durability", level, "--turn-ms", "5", "--secs", "2"]).slice();
        assert_eq!(["written", "queued"].map(|level| slice(level).as_millis()), [5, 2000]);
    }

    #[test]
    fn too_many_outstanding_bytes_are_refused() {
        let huge = cases(&["--mode", "batch", "--threads", "1024", "--size", "1MiB"]);
        assert_matches!(huge, Err(Failure::Request(_)));
    }

    #[test]
    fn a_log_that_grows_follows_the_same_log_prepared() {
        let found = cases(&["--threads", "1,2", "--size", "1", "--grow"]).unwrap();
        let found: Vec<_> = found.iter().map(|case| (case.threads, case.segments())).collect();
        assert_eq!(found, [(1, "prepared"), (1, "growing"), (2, "prepared"), (2, "growing")],);
    }

    #[test]
    fn only_tasks_may_exceed_the_thread_limit() {
        let many = ["--threads", "16000", "--size", "100"];
        let tasks = cases(&[&many[..], &["--mode", "tasks", "--workers", "3"]].concat()).unwrap();
        assert_eq!((tasks[0].outstanding(), tasks[0].workers), (16_000, 3));
        let refused = cases(&many);
        assert_matches!(refused, Err(Failure::Request(_)));
    }

    #[test]
    fn arrivals_have_one_case_per_rate_and_no_pauses() {
        let found = cases(&["--mode", "arrivals", "--rate", "10,1000000", "--size", "1KiB"]);
        let found: Vec<_> = found.unwrap().iter().map(|it| (it.rate(), it.outstanding())).collect();
        assert_eq!(found, [(Some(10), 16_384), (Some(1_000_000), 16_384)]);
        for refused in [&["--rate", "100"][..], &["--mode", "arrivals", "--think-us", "5"]] {
            assert!(matches!(cases(refused), Err(Failure::Request(_))), "{refused:?}");
        }
    }

    #[test]
    fn compare_conflicts_with_every_measurement_option() {
        let compare = ["bench", "--compare", "a", "b"];
        let parsed = |more: &[&str]| BenchOnly::try_parse_from([&compare, more].concat());
        assert_eq!(parsed(&["--html", "c"]).unwrap().args.compare.unwrap().len(), 2);
        let command = <BenchOnly as clap::CommandFactory>::command();
        for arg in command.get_arguments().filter(|arg| arg.get_long().is_some()) {
            let name = arg.get_long().unwrap();
            if ["compare", "html", "life", "help"].contains(&name) {
                continue;
            }
            let flag = format!("--{name}");
            let default = arg.get_default_values().first().and_then(|it| it.to_str());
            let possible = arg.get_possible_values();
            let value = default.or(possible.first().map(|it| it.get_name())).unwrap_or("16");
            let given = match arg.get_action().takes_values() {
                true => vec![&*flag, value],
                false => vec![&*flag],
            };
            let refused = parsed(&given).unwrap_err();
            assert_eq!(refused.kind(), clap::error::ErrorKind::ArgumentConflict, "{flag}");
        }
    }

    #[test]
    fn durations_and_sizes_take_units_and_bare_numbers_keep_theirs() {
        for line in [
            "--secs 20s --turn-ms 1s --think-us 2ms,5us --size 1.5KB --bytes 64MB",
            "--secs 20 --turn-ms 1000 --think-us 2000,5 --size 1536 --bytes 67108864",
        ] {
            let args = parse(&line.split(' ').collect::<Vec<_>>());
            assert_eq!((args.secs.as_secs(), args.slice().as_millis()), (20, 1000));
            assert_eq!((args.think_us, args.size), (vec![2000, 5], vec![1536]));
            assert_eq!(args.bytes, Some(64 << 20));
        }
    }

    #[test]
    fn wrong_values_are_refused() {
        for args in [
            ["--threads", "1,x"],
            ["--threads", "1,,2"],
            ["--threads", "0"],
            ["--threads", "200000"],
            ["--workers", "0"],
            ["--by-hand", "no"],
            ["--size", "0"],
            ["--size", "65MiB"],
            ["--mode", "fast"],
            ["--secs", "0"],
            ["--secs", "nan"],
            ["--turn-ms", "0"],
            ["--think-us", "1,x"],
            ["--think-us", "1000001"],
            ["--burst", "0"],
            ["--rate", "9"],
            ["--rate", "1000001"],
            ["--floors", "no"],
            ["--rounds", "0"],
            ["--bytes", "0"],
            ["--ages", "0"],
            ["--ages", "1,,4"],
            ["--ages", "2000000"],
        ] {
            let parsed = BenchOnly::try_parse_from([&["bench"], &args[..]].concat());
            assert!(parsed.is_err(), "{args:?}");
        }
    }
}
