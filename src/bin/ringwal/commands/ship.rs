//! `ringwal ship`: serves a log to one follower on standard input and output.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use ringwal::cli_support::parse::parse_timeout;
use ringwal::replication::{ShardId, StreamTransport, WalShipper};
use ringwal::{ConsumerOptions, Log, TailFrom};

use crate::options::consumer_limits::{Limit, parse_idle, parse_lag};
use crate::options::log_dir::{log_dir, require_log, writer_of};
use crate::output::exit::Failure;
use crate::output::losses::{other_files, report_files};
use crate::output::stdio::{say_also, stdin, stdout, stdout_is_terminal};

/// The time between two searches for files that the follower does not get.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);

/// `ringwal ship`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example, on the standby:
  ringwal follow /srv/standby --name standby -- ssh -o BatchMode=yes db1 ringwal ship /srv/log

ship is started by `ringwal follow`, and ends with it. The log may be in use. The follower is a \
named consumer, so ship needs write access to DIR, and the log keeps the records that the follower \
still needs, up to the limits. The records that the log had when the follower first connected do \
not count against them. A follower whose replica has consumers has no default limits. Other files \
in DIR are not copied; ship names them on standard error.

ship reads the end of the log and the records that the follower lacks, which for a new replica are \
all of them. It does not check the earlier records; use `ringwal verify` for that.")]
pub(crate) struct ShipArgs {
    /// The log's directory, or the base directory of an event log.
    dir: PathBuf,
    /// The most bytes of the log that are kept for the follower [default for a new one: 1GiB]
    #[arg(long, value_name = "BYTES|none", value_parser = parse_lag)]
    lag_bytes_max: Option<Limit<u64>>,
    /// How long a record is kept for a follower that is away [default for a new one: 7d]
    #[arg(long, value_name = "DURATION|none", value_parser = parse_idle)]
    idle_max: Option<Limit<Duration>>,
    /// The longest time for one message, 1s to 24h. A bare number is in seconds.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_timeout)]
    timeout: Duration,
    /// The shard; required if the directory holds several. Give `follow` the same.
    #[arg(long, value_name = "N", default_value_t = 0)]
    shard: u16,
}

pub(crate) fn run(args: &ShipArgs) -> Result<ExitCode, Failure> {
    if stdout_is_terminal() {
        return Err(Failure::Request(
            "ship writes a binary protocol, and standard output is a terminal; let `ringwal \
             follow` start it, and do not give ssh the option -t"
                .to_owned(),
        ));
    }
    let options = ConsumerOptions::new();
    let options = args.lag_bytes_max.map_or(options, |it| options.lag_bytes_max(it.0));
    let options = args.idle_max.map_or(options, |it| options.idle_max(it.0));
    let dir = log_dir(&args.dir);
    let shard = ShardId::new(args.shard);
    let consumers = Log::builder(&dir).shard(shard).consumers();
    let shipper = WalShipper::new(consumers).options(options).timeout(args.timeout);
    warn_of_withheld_records(&dir, shard);
    // Otherwise every file of a wrong directory would be named before the error.
    if require_log(&dir, shard).is_ok() {
        watch_other_files(args.dir.clone(), shard);
    }
    let served = shipper.serve(StreamTransport::from_halves(StandardStreams, StandardStreams)?);
    // Checked after the session, which notifies the follower that there is no log.
    served.or_else(|error| require_log(&dir, shard).and(Err(error)))?;
    Ok(ExitCode::SUCCESS)
}

/// Names the files that the follower does not get, once, as soon as there are any.
fn watch_other_files(dir: PathBuf, shard: ShardId) {
    let log = log_dir(&dir);
    // The files next to an event log's `wal` count too.
    let base = if log.ends_with("wal") { log.join("..") } else { log.clone() };
    let modified =
        move || [&log, &base].map(|dir| dir.metadata().and_then(|it| it.modified()).ok());
    let report = move || {
        let others = other_files(&dir, shard);
        for (dir, names) in &others {
            let _said = report_files(dir, names);
        }
        !others.is_empty()
    };
    if report() {
        return;
    }
    // A standby usually starts before the service writes its first snapshot. The session does not
    // depend on this thread, which ends with the process.
    let _started = thread::Builder::new().name("other-files".to_owned()).spawn(move || {
        let mut last = None;
        let mut was_changed = true;
        loop {
            let times = Some(modified());
            let is_changed = times != last;
            // A search lists the files of all shards, so only a change causes one. It is repeated
            // once, because a second change can leave a directory's coarse time as it is.
            if (is_changed || was_changed) && report() {
                return;
            }
            last = times;
            was_changed = is_changed;
            thread::park_timeout(SEARCH_INTERVAL);
        }
    });
}

/// A killed writer leaves records that nothing proves durable, although it may have acknowledged
/// them. The follower only counts them as lag, without the remedy.
fn warn_of_withheld_records(dir: &Path, shard: ShardId) {
    if let Ok(tail) = Log::builder(dir).shard(shard).tail(TailFrom::END)
        && tail.next_seq() <= tail.written_seq()
        && writer_of(dir, shard).is_none()
    {
        say_also(format_args!(
            "ringwal: the leader is not closed, so its records {} to {} are withheld; unless it is \
             still running, as in another container, run `ringwal recover` on the leader \
             (`ringwal follow` if it is a replica) and follow once more before you promote",
            tail.next_seq(),
            tail.written_seq()
        ));
    }
}

/// Standard input and output as streams that other threads can own.
struct StandardStreams;

impl Read for StandardStreams {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        stdin().read(buffer)
    }
}

impl Write for StandardStreams {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        stdout().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        stdout().flush()
    }
}
