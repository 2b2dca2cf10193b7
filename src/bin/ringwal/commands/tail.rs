//! `ringwal tail`: prints the last records of a log, and those that become durable meanwhile.
//!
//! It prints only what no loss of power can take back, also beside a live writer. So the last
//! record of a log that is in use, or whose writer was killed, may be missing until something
//! proves it.

use std::iter::from_fn;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use ringwal::replication::ShardId;
use ringwal::{Error, Log, Seq, Tail, TailFrom, Witness};

use crate::options::format::{Format, Framing};
use crate::options::log_dir::{log_dir, require_log};
use crate::output::exit::{FAILED, Failure};
use crate::output::records::print_records;
use crate::output::stdio::say;

/// How many records are printed if none is named.
const LAST: u64 = 10;

const EXAMPLES: &str = "\
Examples:
  ringwal tail /var/lib/app/log                        # the last ten records
  ringwal tail /var/lib/app/log --from end --follow    # what comes from now on
  ringwal tail /var/lib/app/log --from 4711 --format jsonl | jq .text

A record is printed once nothing can take it back: when the writer's next batch is there, when the
writer has paused for a second, or when the log is closed.";

/// `ringwal tail`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct TailArgs {
    /// The log's directory, or that of an event log, which keeps its log in `wal/`.
    dir: PathBuf,
    /// Begin with this record, behind the last checkpoint, or behind the last record; without it,
    /// with the last ten, and damage is told and passed over.
    #[arg(long, value_name = "SEQ|checkpoint|end", value_parser = parse_from)]
    from: Option<TailFrom>,
    /// Go on: print every further record as soon as it is durable.
    #[arg(long, short)]
    follow: bool,
    /// How to print a record; the default is the one for the kind of the log, else raw, which
    /// --framing also selects.
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// How to frame raw records; the default is lines.
    #[arg(long, value_enum)]
    framing: Option<Framing>,
    /// Which log in the directory.
    #[arg(long, value_name = "N", default_value_t = 0)]
    shard: u16,
}

fn parse_from(text: &str) -> Result<TailFrom, String> {
    match text {
        "checkpoint" => Ok(TailFrom::Checkpoint),
        "end" => Ok(TailFrom::END),
        number => match number.parse() {
            Ok(seq) if seq > 0 => Ok(TailFrom::Seq(Seq::new(seq))),
            _ => Err("it is neither a sequence number from 1 on, nor checkpoint, nor end".into()),
        },
    }
}

/// Runs the command.
pub(crate) fn run(args: &TailArgs) -> Result<ExitCode, Failure> {
    let dir = log_dir(&args.dir);
    let shard = ShardId::new(args.shard);
    require_log(&dir, shard)?;
    let begin = |from| Log::builder(&dir).shard(shard).tail(from);
    let Some(from) = args.from else { return last_records(args, &dir, begin) };
    print_tail(args, &dir, &mut begin(from)?)?;
    Ok(ExitCode::SUCCESS)
}

/// Prints the last records that can be read. Damage does not hide those behind it, nor those before
/// it if there are none behind; but it is told, and decides the exit code.
fn last_records(
    args: &TailArgs,
    dir: &Path,
    begin: impl Fn(TailFrom) -> ringwal::Result<Tail>,
) -> Result<ExitCode, Failure> {
    let mut is_passed = false;
    let mut tail = begin(TailFrom::Last(LAST))?;
    loop {
        let first = tail.next_seq();
        let damage = match print_tail(args, dir, &mut tail) {
            Err(Failure::Log(Error::Corrupt(damage))) => damage,
            Ok(()) if is_passed => return Ok(ExitCode::from(FAILED)),
            shown => return shown.map(|()| ExitCode::SUCCESS),
        };
        if damage.witness == Witness::LaterSegment {
            let next = damage.last_seq.next();
            say(format_args!("ringwal: {damage}\nringwal: going on with record {next}"))?;
            is_passed = true;
            tail = begin(next.into())?;
            continue;
        }
        let lost = damage.last_seq.next().get().saturating_sub(damage.first_seq.get());
        if !is_passed && damage.first_seq <= first {
            // This time, the same damage comes behind records, if there are any before it.
            tail = begin(TailFrom::Last(LAST + lost))?;
        }
        if tail.next_seq() >= damage.first_seq {
            return Err(Error::Corrupt(damage).into());
        }
    }
}

/// Prints what there is, and with `--follow` what comes.
fn print_tail(args: &TailArgs, dir: &Path, tail: &mut Tail) -> Result<(), Failure> {
    let format = Format::chosen(args.format, args.framing, tail.kind());
    let framing = args.framing.unwrap_or(Framing::Lines);
    let mut first = None;
    loop {
        // What is there is printed at once; then the next one is waited for.
        let there = first.take().into_iter().chain(from_fn(|| next_there(tail)));
        let has_reader = print_records(there, dir, format, framing)?;
        if !args.follow || !has_reader {
            return Ok(());
        }
        first = tail.next();
        if first.is_none() {
            return Ok(());
        }
    }
}

fn next_there(tail: &mut Tail) -> Option<ringwal::Result<ringwal::Record>> {
    tail.next_timeout(Duration::ZERO).transpose()
}
