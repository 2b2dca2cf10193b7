//! `restore`: creates a log from an archive, or keeps a standby up to date.

use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, SystemTime};

use ringwal::ReplicationError::{Diverged, Superseded};
use ringwal::{Kind, Log, Seq};
use ringwal_archive::{Error, Target};
use serde_json::json;

use crate::cli::{Args, RestoreArgs};
use crate::exit::Failure;
use crate::output::{self, Progress, count, one_line};
use crate::signals::Signals;
use crate::store;
use crate::text::time;

/// How often a standby asks for new entries.
const POLL: Duration = Duration::from_secs(1);
/// How long a standby waits for disk space before it tries again.
const FULL_PAUSE: Duration = Duration::from_secs(10);
const REWIND_ADVICE: &str = "the standby may have the only copy of its last records; keep them with \
                             `ringwal backup` before `ringwal follow DIR --rewind-to SEQ`";

pub(crate) async fn restore(args: &Args, options: &RestoreArgs) -> Result<(), Failure> {
    let archive = store::open(&options.url, args)?;
    let target = options.to_seq.map(|seq| Target::Seq(Seq::new(seq)));
    let target = target.or(options.to_time.map(Target::TimeNanos)).unwrap_or(Target::Latest);
    let mut restore = archive.restore().to(target);
    if let Some(timeline) = options.timeline {
        restore = restore.timeline(timeline);
    }
    if let Some(entry) = options.last_entry {
        restore = restore.last_entry(entry);
    }
    let plan = restore.plan().await?;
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
    if options.dry_run {
        require_empty(&options.dir)?;
    } else {
        let progress = Progress::of("entries");
        plan.run(&options.dir, |done, total| progress.set(done, total)).await?;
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
    if !options.dry_run {
        output::say("an archive has no consumers, so each starts anew at the first record");
    }
    output::report(args.json, json, &text)
}

/// Fails as a restore would if `dir` is occupied.
fn require_empty(dir: &Path) -> Result<(), Failure> {
    let mut entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(|error| Failure::of_path("restore to", dir, &error))?.flatten(),
    };
    if entries.any(|entry| entry.file_name() != "lost+found") {
        let dir = dir.display();
        return Err(Failure::request(format!("{dir} is not empty; choose another directory")));
    }
    Ok(())
}

/// Keeps a standby up to date. A signal is the normal end.
pub(crate) async fn follow(
    args: &Args,
    options: &RestoreArgs,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let archive = store::open(&options.url, args)?;
    let identity = signals.cancel(archive.status()).await?.identity;
    let is_events = identity.kind == Some(Kind::Events);
    let dir = if is_events { options.dir.join("wal") } else { options.dir.clone() };
    if is_events && !dir.exists() {
        require_empty(&options.dir)?;
    }
    let mut standby = None;
    let mut shown = None;
    let following = async {
        loop {
            // A replica accepts nothing after a failed write, so it is kept only after a success.
            let caught_up = async {
                let open = || Log::builder(&dir).shard(identity.shard).replica();
                let mut it =
                    standby.take().map_or_else(|| open().map(|it| archive.standby(it)), Ok)?;
                it.catch_up().await.inspect(|_| standby = Some(it))
            };
            match caught_up.await {
                Err(Error::Log(full @ ringwal::Error::NoSpace { .. })) => {
                    output::say(&format!("{full}; the next try is in {FULL_PAUSE:?}"));
                    tokio::time::sleep(FULL_PAUSE).await;
                }
                Ok(seq) => {
                    if shown.replace(seq) != Some(seq) {
                        let json = json!({ "event": "caught_up", "last_seq": seq.get() });
                        output::report(args.json, json, &format!("caught up to record {seq}"))?;
                    }
                }
                Err(error) => {
                    if let Error::Log(ringwal::Error::Replication(
                        Diverged { .. } | Superseded { .. },
                    )) = error
                    {
                        output::say(REWIND_ADVICE);
                    }
                    return Err(error.into());
                }
            }
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::select! {
        result = following => result,
        () = signals.next() => Ok(()),
    }
}
