//! `ringwal tail`: prints the last records of a log, and optionally follows it.
//!
//! It prints only records that are proven durable, so it may withhold the last records of a log
//! that is in use or whose writer was killed.
//!
//! The records are its work, so it waits for their reader. A signal ends it at the end of a
//! record. A consumer commits only what that reader has taken ([`delivery`]).

mod delivery;
mod since;
mod source;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use ringwal::cli_support::parse::parse_time;
use ringwal::replication::ShardId;
use ringwal::{Builder, Error, Log, Record, Seq, TailFrom, Witness};

use crate::commands::tail::delivery::{Delivery, has_reader_gone, require_stream};
use crate::commands::tail::since::Since;
use crate::commands::tail::source::{Printed, Source};
use crate::options::format::{Format, StyleArgs};
use crate::options::log_dir::{is_incomplete_replica, log_dir, require_log};
use crate::options::range::parse_start;
use crate::output::advice::log_arguments;
use crate::output::exit::{FAILED, Failure};
use crate::output::records::write_formatted;
use crate::output::stdio::{say, say_also};
use crate::output::whole_records::{RecordWriter, delay_signals, end_between_records};
use crate::util::signal::STOP_TICK;

/// How long `--follow` waits before it explains why. An idle writer confirms its last sync within
/// a second.
const EXPLAIN_AFTER: Duration = Duration::from_secs(2);

/// The time between two attempts to continue after a lack of descriptors.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

const EXAMPLES: &str = "\
Examples:
  # The last ten records.
  ringwal tail /var/lib/app/log
  # The last hundred, with their times.
  ringwal tail /var/lib/app/log -n 100 --timestamps
  # The last 15 minutes, and what follows.
  ringwal tail /var/lib/app/log --since 15m --follow
  # What comes from now on.
  ringwal tail /var/lib/app/log --from end --follow
  # From record 4711 on.
  ringwal tail /var/lib/app/log --from 4711 --format jsonl | jq .text
  # What is new since the last such call.
  ringwal tail /var/lib/app/log --consumer audit

Only durable records are printed. A record appears once the writer has synced it and has then
written another batch, been idle for a second, or closed the log. By default, that takes about a
second at most. Standard error names the records that are withheld; `ringwal dump` prints them.

Without --follow, tail ends with the records that were written when it began. With --since, standard
error says if records of that time may have been freed.

If the writer overtakes the output and frees its next record, the exit code is 1. To keep those
records, use a consumer (see `ringwal help consumers`).

With --follow, the exit code is 1 if the log is deleted, moved, replaced or rolled back. A lack of
threads or descriptors only delays the records.

With --consumer, a record is committed once it is synced to a file, or has been read from a pipe or
a Unix socket. Before it exits, tail waits until all are read, the reader closes its end, or a
signal arrives. What a program such as `head` reads and discards is committed too. Outside Linux, so
is all that was written to a pipe or a socket. After a crash, or if the reader of a socket closes
first, some records may be printed again. A datagram socket is refused.

A consumer stops at a record that contains a newline, unless you pass --format or --framing.

SIGINT, SIGTERM or SIGHUP ends the output at the end of a record, unless its reader takes nothing
for 2 seconds or a second signal arrives over 50 ms later. A kill or a crash can tear the last
record.";

/// `ringwal tail`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct TailArgs {
    /// The log's directory, or the base directory of an event log.
    dir: PathBuf,
    /// Start at this record, at the first one, after the last checkpoint, or after the last record.
    #[arg(long, value_name = "SEQ|first|checkpoint|end", value_parser = parse_start)]
    from: Option<TailFrom>,
    /// Start at the last N records. Damage among them is reported and skipped.
    #[arg(long, short = 'n', value_name = "N", default_value_t = 10)]
    #[arg(conflicts_with_all = ["from", "consumer"])]
    last: u64,
    /// Only records written at or after this time: 2026-12-18, "2026-12-18 03:00",
    /// 2026-12-18T03:00:00+01:00, or an age such as 15m. A time without an offset is UTC.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    #[arg(conflicts_with_all = ["from", "last", "consumer"])]
    since: Option<u64>,
    /// Print the records that this consumer has not committed, and commit them. A missing consumer
    /// is created at the first record.
    #[arg(long, value_name = "NAME", conflicts_with = "from")]
    consumer: Option<String>,
    /// Keep running, and print each new record once it is durable.
    #[arg(long, short)]
    pub(crate) follow: bool,
    #[command(flatten)]
    style: StyleArgs,
    /// The shard, if the directory holds several logs.
    #[arg(long, value_name = "N", default_value_t = 0)]
    shard: u16,
}

impl TailArgs {
    /// Whether `--last` says where the output starts.
    fn starts_at_last(&self) -> bool {
        self.from.is_none() && self.since.is_none() && self.consumer.is_none()
    }
}

/// Which records of a source are printed.
#[derive(Clone, Copy)]
struct Bounds<'a> {
    since: Option<&'a Since>,
    /// The last record to print, so that a busy writer cannot keep the command running.
    last: Seq,
    /// The last record that a message may name.
    written: Seq,
}

impl Bounds<'_> {
    /// `source` must not have printed anything.
    fn of(args: &TailArgs, source: &Source) -> Self {
        if args.follow {
            return Bounds { since: None, last: Seq::new(u64::MAX), written: Seq::new(u64::MAX) };
        }
        let written = source.written_at_open;
        if !args.starts_at_last() {
            return Bounds { since: None, last: written, written };
        }
        let last = Seq::new(source.next_seq().prev().get().saturating_add(args.last));
        Bounds { since: None, last: written.min(last), written }
    }
}

pub(crate) fn run(args: &TailArgs) -> Result<ExitCode, Failure> {
    args.style.check().map_err(Failure::Request)?;
    if args.consumer.is_some() {
        require_stream()?;
    }
    end_between_records(|| print_log(args))
}

fn print_log(args: &TailArgs) -> Result<ExitCode, Failure> {
    let dir = log_dir(&args.dir);
    let shard = ShardId::new(args.shard);
    require_log(&dir, shard)?;
    if is_incomplete_replica(&dir, shard)? {
        say(format_args!(
            "ringwal: warning: {} is an incomplete replica, so it may lack keys, entries or the \
             checkpoint of its leader; run `ringwal follow` until it has caught up",
            dir.display()
        ))?;
    }
    let log = Log::builder(&dir).shard(shard);
    let (source, since) = match (&args.consumer, args.from, args.since) {
        (Some(name), ..) => (Source::open_consumer(&log, name)?, None),
        (_, Some(from), _) => (Source::open_tail(&log, from)?, None),
        (.., Some(nanos)) => {
            Since::open(&dir, shard, nanos).map(|(it, since)| (it, Some(since)))?
        }
        (None, None, None) => return last_records(args, &dir, &log),
    };
    let bounds = Bounds { since: since.as_ref(), ..Bounds::of(args, &source) };
    print_tail(args, &dir, source, bounds)?;
    Ok(ExitCode::SUCCESS)
}

/// Replaces a source that began at `start` and has failed, without repeating what it has printed.
fn reopen(
    args: &TailArgs,
    dir: &Path,
    start: Seq,
    printed: &mut Printed,
) -> Result<Source, Failure> {
    let log = Log::builder(dir).shard(ShardId::new(args.shard));
    let Some(name) = &args.consumer else {
        let tail = match printed.last {
            Some(printed) => log.tail_after(printed)?,
            None => log.tail(start)?,
        };
        return Ok(Source::of_tail(tail));
    };
    let mut source = Source::open_consumer(&log, name)?;
    // Pass the records that are printed but not committed, unless a cut has replaced them since.
    if let Some(last) = printed.last
        && source.next_seq() <= last.seq()
        && log.consumers().position(last.seq())? == Some(last)
    {
        while let Some(record) = source.next_within(Duration::MAX) {
            if record?.seq() == last.seq() {
                break;
            }
        }
    } else {
        printed.delivery = Delivery::default();
    }
    Ok(source)
}

/// Prints the last readable records: those after any damage, or those before it if none follow.
/// Damage is reported, and makes the exit code 1.
fn last_records(args: &TailArgs, dir: &Path, log: &Builder) -> Result<ExitCode, Failure> {
    let mut is_passed = false;
    let mut tail = Source::open_tail(log, TailFrom::Last(args.last))?;
    let bounds = Bounds::of(args, &tail);
    loop {
        let first = tail.next_seq();
        let damage = match print_tail(args, dir, tail, bounds) {
            Err(Failure::Log(Error::Corrupt(damage))) => damage,
            Ok(()) if is_passed => return Ok(ExitCode::from(FAILED)),
            shown => return shown.map(|()| ExitCode::SUCCESS),
        };
        if damage.witness == Witness::LaterSegment {
            let next = damage.last_seq.next();
            say(format_args!("ringwal: {damage}\nringwal: continuing at record {next}"))?;
            is_passed = true;
            tail = Source::open_tail(log, next.into())?;
            continue;
        }
        let lost = damage.last_seq.next().get().saturating_sub(damage.first_seq.get());
        if is_passed || damage.first_seq > first {
            return Err(Error::Corrupt(damage).into());
        }
        // Start earlier, to print the records that precede the damage.
        tail = Source::open_tail(log, TailFrom::Last(args.last.saturating_add(lost)))?;
        if tail.next_seq() >= damage.first_seq {
            return Err(Error::Corrupt(damage).into());
        }
    }
}

/// Prints the available records. With `--follow`, it prints all later ones too, and waits out a
/// lack of descriptors.
fn print_tail(
    args: &TailArgs,
    dir: &Path,
    source: Source,
    bounds: Bounds<'_>,
) -> Result<(), Failure> {
    let start = source.next_seq();
    let mut printed = Printed::default();
    let mut reported_at = None;
    let mut opened = Ok(source);
    let is_temporary = |failure: &Failure| args.follow && failure.lacks_threads_or_descriptors();
    loop {
        let ended = opened.and_then(|mut source| {
            match print_source(args, dir, &mut source, start, bounds, &mut printed) {
                // A second sync of a file could succeed although its records are lost.
                Err(failure @ Failure::Output(_)) => Err(failure),
                Err(failure) if is_temporary(&failure) => Err(failure),
                ended => ended.and(source.finish(&mut printed.delivery)),
            }
        });
        let failure = match ended {
            Err(failure) if is_temporary(&failure) => failure,
            // No consumer would have kept the records that a cut removes.
            Err(Failure::Log(error @ Error::Truncated { seq, first_seq })) if seq < first_seq => {
                return Err(overtaken(&error, &args.dir));
            }
            ended => return ended,
        };
        if reported_at != Some(printed.last) {
            say_also(format_args!("ringwal: {failure}; trying again until it succeeds"));
            reported_at = Some(printed.last);
        }
        // Without its consumer, a stop has nothing to commit with.
        delay_signals(false);
        std::thread::park_timeout(RETRY_INTERVAL);
        opened = reopen(args, dir, start, &mut printed);
    }
}

/// Adds the next step to `error`.
fn overtaken(error: &Error, dir: &Path) -> Failure {
    let log = log_arguments(dir);
    let advice = format!(
        "run `ringwal consumers {log} --set NAME` to keep the records for a consumer, and read \
         them with `ringwal tail {log} --consumer NAME`"
    );
    Failure::overtaken(error, &advice)
}

/// The failure for a record that its reader would take for several, and that is then committed.
fn would_split(seq: Seq) -> Failure {
    Failure::Advised(format!(
        "record {seq} contains a newline, so its reader would get several records; pass --framing \
         len32 or --format jsonl, or --framing lines to print it as it is"
    ))
}

/// Prints records until the first failure. Explains on standard error why records are withheld, or
/// why there are none.
fn print_source(
    args: &TailArgs,
    dir: &Path,
    tail: &mut Source,
    start: Seq,
    bounds: Bounds<'_>,
    printed: &mut Printed,
) -> Result<(), Failure> {
    let style = args.style.of(tail.kind());
    let show = |out: &mut RecordWriter, record: &Record| {
        if bounds.since.is_some_and(|since| !since.includes(record)) {
            return Ok(Ok(()));
        }
        if args.consumer.is_some() && style.format == Format::Text && record.data().contains(&b'\n')
        {
            return Err(would_split(record.seq()));
        }
        write_formatted(out, record, dir, style)
    };
    let mut has_explained = None;
    loop {
        if !tail.print_available(bounds.last, printed, show)? {
            return Ok(());
        }
        if args.follow && printed.delivery.is_awaited() && !tail.is_over() {
            // The next round commits what the reader has taken by then.
            tail.wait(STOP_TICK);
            continue;
        }
        if args.follow && tail.wait(EXPLAIN_AFTER) {
            continue;
        }
        let next = tail.next_seq();
        let written = tail.written_seq().min(bounds.written);
        // Each reason is given once, so a long run does not fill standard error.
        if let Some(reason) = Silence::of(start, next, written)
            && Some(reason) > has_explained
        {
            say_also(format_args!("ringwal: {}", reason.explain(args, next, written)));
            has_explained = Some(reason);
        }
        if !args.follow || tail.is_over() || has_reader_gone() {
            return Ok(());
        }
    }
}

/// Why nothing is printed, in the order in which the reasons can arise.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Silence {
    /// The log ends before the first requested record.
    NoRecords,
    /// The next record is written, but not known to be durable.
    NotDurable,
}

impl Silence {
    fn of(start: Seq, next: Seq, written: Seq) -> Option<Silence> {
        if next <= written {
            return Some(Silence::NotDurable);
        }
        (next == start).then_some(Silence::NoRecords)
    }

    fn explain(self, args: &TailArgs, next: Seq, last: Seq) -> String {
        if self == Silence::NotDurable {
            let records = match next == last {
                true => format!("record {next} is"),
                false => format!("records {next} to {last} are"),
            };
            return format!(
                "{records} written but not known to be durable yet; `ringwal dump` prints such \
                 records, tail waits until the writer confirms a sync, by default within about a \
                 second. If the writer has crashed, open the log again"
            );
        }
        let action = if args.follow { "waiting for" } else { "nothing to print from" };
        match last == Seq::NONE || args.starts_at_last() && args.last > 0 {
            true => format!("{action} record {next}: the log has no records"),
            false => format!("{action} record {next}: the log ends at record {last}"),
        }
    }
}
