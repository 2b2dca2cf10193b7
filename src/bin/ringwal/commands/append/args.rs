//! The options of `ringwal append`.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use ringwal::cli_support::parse::{parse_size, parse_threads};

use crate::options::engine::EngineArgs;
use crate::options::format::Framing;
use crate::options::retention::RetentionArgs;

/// `ringwal append`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringwal append /srv/log < lines.txt
  ringwal append /srv/log --generate 100000 --threads 8
  ringwal append /srv/log --retain-bytes 1GiB --retain-age 7d --beyond-checkpoint < lines.txt

Each line is stored byte for byte without its newline: a carriage return stays in the record, \
and a blank line is an empty record. A record over --record-bytes-max stops the command with exit \
code 1, after the records before it have been appended.

On SIGINT, SIGTERM or SIGHUP, append reads only to the end of a record that has begun, syncs and \
acknowledges every record that it has read, closes the log and exits 0. If that end does not come \
within 2 seconds, it says how many bytes it dropped. A second SIGINT or SIGTERM ends the process \
immediately. If --acks cannot be printed, append stops in the same way, stores what it has \
read and exits 1.")]
pub(crate) struct AppendArgs {
    /// The log directory, created if missing. Only raw logs are accepted.
    pub(crate) dir: PathBuf,
    /// How standard input is split into records.
    #[arg(long, value_enum, default_value_t = Framing::Lines)]
    pub(crate) framing: Framing,
    /// Append N deterministic records instead of reading standard input.
    #[arg(long, value_name = "N", conflicts_with = "framing")]
    pub(crate) generate: Option<u64>,
    /// Size of a generated record, such as 128 or 4KiB.
    #[arg(long, value_name = "BYTES", default_value = "128", value_parser = parse_generated,
          requires = "generate")]
    pub(crate) size: usize,
    /// Number of appending threads. With more than one, records may be appended out of input order.
    #[arg(long, value_name = "N", default_value = "1", value_parser = parse_threads)]
    pub(crate) threads: NonZeroUsize,
    /// Maximum number of unacknowledged appends per thread. With 1, a thread waits for each record
    /// before it appends the next. It does not apply after a signal.
    #[arg(long, value_name = "N", default_value = "1024")]
    pub(crate) window: NonZeroUsize,
    /// Print an unbuffered `SEQ DIGEST` line for each record as soon as it is acknowledged. With
    /// --durability queued, a crash may lose a record whose line was printed.
    #[arg(long)]
    pub(crate) acks: bool,
    /// Take a log that does not state its kind, as after the loss of `state`, for a raw log,
    /// whatever its records look like. No program can open it as another kind afterwards.
    #[arg(long)]
    pub(crate) assume_raw: bool,
    #[command(flatten)]
    pub(crate) engine: EngineArgs,
    #[command(flatten)]
    pub(crate) retention: RetentionArgs,
    /// Stop with exit code 1 instead of exceeding --retain-bytes, and never delete a record that a
    /// consumer has not committed.
    #[arg(long, requires = "retain_bytes")]
    pub(crate) refuse_when_full: bool,
}

const GENERATED_BYTES_MAX: usize = 1 << 30;

fn parse_generated(text: &str) -> Result<usize, String> {
    match parse_size(text)? {
        bytes if bytes <= GENERATED_BYTES_MAX => Ok(bytes),
        _ => Err(format!("expected at most {GENERATED_BYTES_MAX} bytes")),
    }
}
