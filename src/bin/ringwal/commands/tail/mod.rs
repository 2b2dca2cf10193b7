//! `ringwal tail`: prints the last records of a log, and optionally follows it.
//!
//! It prints only records that are proven durable, so it may withhold the last records of a log
//! that is in use or whose writer was killed.
//!
//! The records are its work, so it waits for their reader. A signal ends it at the end of a
//! record. A consumer commits only what that reader has taken ([`delivery`]), or what is durable
//! in the file of `--output` ([`mod@file`]). With `--acks`, it commits what the reader has
//! acknowledged, and a signal waits for that ([`acks`]).

mod acks;
mod advice;
mod args;
mod bookmark;
mod delivery;
mod file;
mod silence;
mod since;
mod source;

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use ringwal::replication::ShardId;
use ringwal::{Builder, Error, Log, Record, Seq, TailFrom, Witness};

pub(crate) use crate::commands::tail::args::TailArgs;
use crate::commands::tail::delivery::{Delivery, has_reader_gone, note_file_name, require_stream};
use crate::commands::tail::file::OutputFile;
use crate::commands::tail::silence::{EXPLAIN_AFTER, Explainer};
use crate::commands::tail::since::Since;
use crate::commands::tail::source::{Printed, Source, is_new};
use crate::options::log_dir::{is_incomplete_replica, log_dir, require_log};
use crate::output::advice::log_arguments;
use crate::output::exit::{FAILED, Failure};
use crate::output::intake::set_file_sink;
use crate::output::pacing::{has_writeback_failed, pace_output};
use crate::output::records::{write_formatted, write_verbatim};
use crate::output::stdio::{say, say_also};
use crate::output::stopping::{delay_signals, end_between_records};
use crate::output::whole_records::RecordWriter;
use crate::util::signal::STOP_TICK;

/// The time between two attempts to continue after a lack of descriptors.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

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
    args.check().map_err(Failure::Request)?;
    if args.output.is_some() {
        set_file_sink();
    } else if args.consumer.is_some() {
        require_stream()?;
        note_file_name().map_err(Failure::Output)?;
    }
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
    pace_output(&dir, shard, args.follow);
    let log = Log::builder(&dir).shard(shard);
    match &args.consumer {
        Some(name) if args.has_acks() => {
            acks::serve(args, &dir, &log, name).map(|()| ExitCode::SUCCESS)
        }
        _ => end_between_records(|| print_log(args, &dir, &log)),
    }
}

fn print_log(args: &TailArgs, dir: &Path, log: &Builder) -> Result<ExitCode, Failure> {
    let mut printed = Printed::default();
    let (source, since) = match (&args.consumer, args.from, args.since) {
        (Some(name), ..) => (open_consumer(args, dir, log, name, &mut printed)?, None),
        (_, Some(from), _) => (Source::open_tail(log, from)?, None),
        (.., Some(nanos)) => Since::open(dir, ShardId::new(args.shard), nanos)
            .map(|(it, since)| (it, Some(since)))?,
        (None, None, None) => return last_records(args, dir, log),
    };
    let bounds = Bounds { since: since.as_ref(), ..Bounds::of(args, &source) };
    print_tail(args, dir, source, bounds, printed)?;
    Ok(ExitCode::SUCCESS)
}

/// Opens the consumer, and the file of `--output` if there is one.
fn open_consumer(
    args: &TailArgs,
    dir: &Path,
    log: &Builder,
    name: &str,
    printed: &mut Printed,
) -> Result<Source, Failure> {
    let Some(path) = &args.output else { return Source::open_consumer(log, name) };
    let file = printed.file.insert(OutputFile::open(args, dir, path)?);
    // A refused file must not leave a new consumer behind, which would keep every record.
    if is_new(log, name)? {
        file.begin(Seq::FIRST)?;
    }
    let source = Source::open_consumer(log, name)?;
    file.begin(source.next_seq())?;
    Ok(source)
}

/// Replaces a source that began at `start` and has ended, and continues after `printed.last`.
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
        let damage = match print_tail(args, dir, tail, bounds, Printed::default()) {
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
    mut printed: Printed,
) -> Result<(), Failure> {
    let start = source.next_seq();
    let mut reported_at = None;
    let mut opened = Ok(source);
    let is_temporary = |failure: &Failure| args.follow && failure.lacks_threads_or_descriptors();
    loop {
        let ended = opened.and_then(|mut source| {
            match print_source(args, dir, &mut source, start, bounds, &mut printed) {
                // A second sync of a file could succeed although its records are lost.
                Err(failure @ (Failure::Output(_) | Failure::OutputFile(..))) => {
                    if has_writeback_failed()
                        && let Some(file) = &printed.file
                    {
                        file.discard_unsynced();
                    }
                    Err(failure)
                }
                Err(failure) if is_temporary(&failure) => Err(failure),
                ended => ended.and(source.finish(&mut printed)),
            }
        });
        let must_repeat = std::mem::take(&mut printed.must_repeat);
        let failure = match ended {
            Ok(()) if must_repeat => {
                opened = reopen(args, dir, start, &mut printed);
                continue;
            }
            Err(failure) if is_temporary(&failure) => failure,
            // No consumer would have kept the records that a cut removes.
            Err(Failure::Log(error @ Error::Truncated { seq, first_seq })) if seq < first_seq => {
                return Err(overtaken(&error, &args.dir));
            }
            Ok(()) if args.consumer.is_some() && printed.delivery.is_over() => {
                warn_of_early_close(start, printed.committed);
                return Ok(());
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

/// The reader may be `head`, or a program that has failed with records in its own buffer.
fn warn_of_early_close(start: Seq, committed: Option<Seq>) {
    let records = match committed {
        None => "no record".to_owned(),
        Some(last) if last == start => format!("record {last}"),
        Some(last) => format!("records {start} to {last}"),
    };
    say_also(format_args!(
        "ringwal: the reader closed the output before its end, and this run has committed \
         {records}; a record counts once it is read, so to commit only what a program has \
         processed, use --acks"
    ));
}

/// Adds the next step to `error`.
fn overtaken(error: &Error, dir: &Path) -> Failure {
    let log = log_arguments(dir);
    let advice = format!(
        "run `ringwal consumers {log} --set NAME` to keep the records for a consumer, and read \
         them with `ringwal tail {log} --consumer NAME --output FILE`; a program passes \
         --acks instead of --output"
    );
    Failure::overtaken(error, &advice)
}

/// The failure for a record that its reader would take for several, and that is then committed.
fn would_split(args: &TailArgs, seq: Seq) -> Failure {
    let len32 = if args.output.is_some() { "" } else { "--framing len32 or " };
    Failure::Advised(format!(
        "record {seq} contains a newline, so its reader would get several records; pass \
         {len32}--format jsonl, or --framing lines to print it as it is"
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
        if args.consumer.is_some() && style.would_split(record.data()) {
            return Err(would_split(args, record.seq()));
        }
        match args.output {
            Some(_) => write_verbatim(out, record, dir, style),
            None => write_formatted(out, record, dir, style),
        }
    };
    let mut explainer = Explainer::new(start);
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
        explainer.explain(args, tail.next_seq(), tail.written_seq().min(bounds.written));
        if !args.follow || tail.is_over() {
            return Ok(());
        }
        if has_reader_gone() {
            printed.delivery.end();
            return Ok(());
        }
    }
}
