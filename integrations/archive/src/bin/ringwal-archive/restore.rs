//! `restore`: creates a log from an archive.

use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, SystemTime};

use ringwal::cli_support::kept::kept_consumers;
use ringwal::cli_support::left_out::CREATE_CONSUMERS;
use ringwal::cli_support::private::ModeBefore;
use ringwal::cli_support::replaced::{after_restore, describe, old_dir};
use ringwal::cli_support::{Maker, Replacement, absolute_word, argument_word, is_harmless, time};
use ringwal::{Kind, Replaced, Seq};
use ringwal_archive::{Archive, Error, Plan, Target, has_excerpts};
use serde_json::json;

use crate::cli::{Args, RestoreArgs};
use crate::exit::Failure;
use crate::output::{self, Progress, count, one_line};
use crate::store;

pub(crate) async fn restore(args: &Args, options: &RestoreArgs) -> Result<(), Failure> {
    let archive = store::open(&options.url, args)?;
    let command = this_command(&options.dir);
    // This comes first, so that the log opens again even if the archive cannot be read.
    let replacement = if options.dry_run {
        None
    } else {
        Some(Replacement::new(&options.dir, None, Maker::Restore, command.clone())?)
    };
    if replacement.iter().flat_map(Replacement::finished).any(|done| !done.shards.is_empty()) {
        output::say("finished the interrupted restore");
    }
    let target = options.to_seq.map(|seq| Target::Seq(Seq::new(seq)));
    let target = target.or(options.to_time.map(Target::TimeNanos)).unwrap_or(Target::Latest);
    let mut restore = archive.restore().from(options.start()).to(target);
    if let Some(timeline) = options.timeline {
        restore = restore.timeline(timeline);
    }
    if let Some(entry) = options.last_entry {
        restore = restore.last_entry(entry);
    }
    let mut plan = restore.plan().await?;
    plan.set_command(command);
    let first = plan.first_seq;
    let last = plan.last_seq;
    let timeline = plan.timeline;
    let entries = plan.entries;
    let nanos = plan.last_time_nanos;
    if let Some(asked) = options.to_seq.filter(|asked| *asked != last.get()) {
        output::say(&format!("record {asked} is inside a batch, so the log ends at record {last}"));
    }
    let parent = options.dir.parent().filter(|parent| *parent != Path::new(""));
    if let Some(Err(error)) = parent.map(std::fs::metadata) {
        return Err(Failure::of_path("restore to", &options.dir, &error));
    }
    let mut replaced = None;
    if let Some(replacement) = &replacement {
        let progress = Progress::of("entries");
        let progress = |done, total| progress.set(done, total);
        let mode = ModeBefore::of(&options.dir);
        if let Some(done) = plan.done_by(replacement)? {
            replaced = Some(done);
        } else if options.replace {
            replaced = Some(plan.replace(&options.dir, progress).await?);
        } else {
            let made = plan.run(&options.dir, progress).await;
            made.map_err(|error| suggest_replace(error, options))?;
        }
        if let Some(note) = mode.note() {
            output::say(&note);
        }
    } else if !options.replace {
        require_empty(&options.dir)?;
    }
    let records = last.get().saturating_sub(first.get().saturating_sub(1));
    let json = json!({
        "dir": options.dir.to_string_lossy(),
        "dry_run": options.dry_run,
        "timeline": timeline,
        "first_seq": first.get(),
        "last_seq": last.get(),
        "last_time_nanos": nanos,
        "records": records,
        "entries": entries,
        "old_dir": old_dir(replaced.as_ref()),
    });
    let range = match records {
        0 => String::new(),
        // With all digits, so that --to-time selects the same batch again.
        _ => {
            let time = time::rfc3339(SystemTime::UNIX_EPOCH + Duration::from_nanos(nanos), 9);
            format!(" ({first} to {last}, until {time})")
        }
    };
    let text = format!(
        "{} {}{range} of timeline {timeline} to {}",
        if options.dry_run { "would restore" } else { "restored" },
        count(records, "record"),
        one_line(options.dir.display()),
    );
    output::report(args.json, json, &text)?;
    if options.is_excerpt() {
        output::say(&note_on_excerpt(&plan, &options.dir));
        return Ok(());
    }
    if let Some(note) = note_on_earlier_records(archive, &plan).await {
        output::say(&note);
    }
    if options.dry_run {
        return Ok(());
    }
    let kept = kept_consumers(&options.dir, &[plan.identity.shard]);
    if plan.consumers.is_none() && kept.is_none() {
        output::say(&format!("the restored log has no consumers; {CREATE_CONSUMERS}"));
    }
    match replaced {
        Some(done) => report_replaced(&done),
        None => kept.iter().flat_map(|kept| kept.lines()).for_each(output::say_plain),
    }
    Ok(())
}

/// Says what the excerpt in `dir` lacks, and how to read it if it has lost its kind.
fn note_on_excerpt(plan: &Plan, dir: &Path) -> String {
    let note = "an excerpt is only for reading: it has no checkpoint and no consumers";
    let format = match plan.identity.kind {
        Some(Kind::Kv) => "kv",
        Some(Kind::Streams) => "streams",
        _ => return note.to_owned(),
    };
    let dir = absolute_word(dir);
    let shard = plan.identity.shard;
    format!(
        "{note}; it is a raw log, so read it with `ringwal dump {dir} --shard {shard} --format \
         {format}`"
    )
}

/// The refusal of an excerpt with --follow or --replace.
pub(crate) fn only_for_reading(options: &RestoreArgs) -> Failure {
    let option = if options.follow { "--follow" } else { "--replace" };
    let start = if options.from_seq.is_some() { "--from-seq" } else { "--from-time" };
    Failure::request(format!(
        "{start} makes an excerpt, which is only for reading and cannot take the log's place; \
         leave out {option} and name a new directory, one for each shard, or leave out {start}"
    ))
}

/// Says how to reach the archived records before those of `plan`, if there are any.
async fn note_on_earlier_records(archive: Archive, plan: &Plan) -> Option<String> {
    let first = plan.first_seq;
    if first == Seq::FIRST || !has_excerpts(plan.identity.kind) {
        return None;
    }
    // The restore is complete, so it must neither wait for the store nor fail with it.
    let Ok(status) = archive.retry_for(Duration::ZERO).status().await else {
        return Some(format!(
            "the archive may have records before {first}; `status` lists them, and --from-seq \
             restores them for reading"
        ));
    };
    let mut timelines = status.timelines.iter().filter(|it| it.number <= plan.timeline);
    let timeline = timelines.rfind(|it| it.first_seq < first && it.first_seq <= it.last_seq)?;
    let from = timeline.first_seq;
    let to = timeline.last_seq.min(first.prev());
    Some(format!(
        "the archive also has records {from} to {to}, which the log had freed; to read them, \
         restore to another directory with --timeline {} --from-seq {from}",
        timeline.number
    ))
}

/// The command line of this process, in a form that can be run in any directory.
pub(crate) fn this_command(dir: &Path) -> String {
    let mut command = "ringwal-archive".to_owned();
    for argument in std::env::args_os().skip(1) {
        let word = if argument == dir { absolute_word(dir) } else { argument_word(&argument) };
        command += &format!(" {word}");
    }
    command
}

/// Says where the new files and the old ones are, and which consumers the new log has.
fn report_replaced(done: &Replaced) {
    let kept = kept_consumers(&done.dir, &done.shards).unwrap_or_default();
    describe(done)
        .lines()
        .chain(kept.lines())
        .chain(after_restore(done).lines())
        .for_each(output::say_plain);
}

fn suggest_replace(error: Error, options: &RestoreArgs) -> Failure {
    match error {
        Error::Log(ringwal::Error::NotEmpty { .. }) if !options.is_excerpt() => {
            Failure::request(format!("{error}, or replace the log in it with --replace"))
        }
        error => error.into(),
    }
}

/// Fails as a restore would if `dir` is occupied.
pub(crate) fn require_empty(dir: &Path) -> Result<(), Failure> {
    let entries = match std::fs::read_dir(dir).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(|error| Failure::of_path("restore to", dir, &error))?,
    };
    if entries.iter().any(|entry| !is_harmless(entry.file_name())) {
        let dir = dir.display();
        return Err(Failure::request(format!("{dir} is not empty; choose another directory")));
    }
    Ok(())
}
