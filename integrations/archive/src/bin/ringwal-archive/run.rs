//! `run`: keeps an archiver running and reports what happens to it.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{BinaryBytes, ProgressBar};
use ringwal::ConsumerError::InUse;
use ringwal::cli_support::encryption_note;
use ringwal::{ConsumerOptions, Seq};
use ringwal_archive::{Archive, Archiver, ArchiverStatus, Error};
use serde_json::json;
use tokio::time::timeout;

use crate::cli::{Args, RunArgs};
use crate::exit::Failure;
use crate::metrics;
use crate::output::{self, Progress, count};
use crate::signals::Signals;
use crate::store::{self, Location};

/// How often the status is reported.
const TICK: Duration = Duration::from_secs(1);
/// How often `--once` checks whether it is done.
const ONCE_POLL: Duration = Duration::from_millis(10);
/// How long the last uploads may take after a signal.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long a store that has accepted uploads may refuse them. A change of its permissions can
/// cause that for a moment.
const REFUSED_MAX: Duration = Duration::from_secs(5);
/// How long `--once` waits for written records to become durable. By default, that takes a second.
const UNSYNCED_MAX: Duration = Duration::from_secs(5);

pub(crate) async fn run(args: &Args, run: &RunArgs, signals: &mut Signals) -> Result<(), Failure> {
    // Lines from another thread would run into the progress bar.
    let has_progress_bar = run.once && std::io::stderr().is_terminal();
    if !has_progress_bar {
        output::print_in_background()?;
    }
    let (archive, archiver, end) = signals.cancel(start(args, run)).await?;
    let mut reporter = Reporter::new(args.json, run);
    let status = archiver.status();
    let url = &run.url;
    let seq = status.archived_seq;
    let timeline = status.timeline;
    let verb = if status.is_waiting { "waiting to archive" } else { "archiving" };
    let text = format!("{verb} to {url} on timeline {timeline}, after record {seq}");
    reporter.event("started", &text, &status);
    reporter.update(&status);

    let is_done = tokio::select! {
        result = watch(&archiver, end, args.retry_for(), &mut reporter) => result.map(|()| true)?,
        () = signals.next() => {
            let text = "uploading the remaining records; a second signal exits at once";
            reporter.event("closing", text, &archiver.status());
            false
        }
    };
    let before = archiver.status();
    let closing = async {
        match timeout(PATIENCE, archiver.close()).await {
            Ok(closed) => Ok(closed?),
            // Only records that were appended after the start are left.
            Err(_) if end.is_some_and(|end| before.archived_seq >= end) => Ok(before),
            Err(_) => {
                let cause = before.failure.map(|it| format!(": {it}")).unwrap_or_default();
                Err(gave_up(format_args!("gave up after {PATIENCE:?}{cause}")))
            }
        }
    };
    let status = signals.cancel(closing).await?;
    reporter.update(&status);
    if is_done && status.is_waiting {
        signals.cancel(require_archived(&archive, run, status.archived_seq)).await?;
    } else if is_done && let Err(failure) = signals.cancel(archive.pack()).await {
        output::say(&format!("the next run continues packing: {}", failure.message));
    }
    let mut text = format!(
        "archived up to record {}; uploaded {}, {}",
        status.archived_seq,
        count(status.entries, "entry"),
        BinaryBytes(status.bytes)
    );
    if status.lag_records > 0 {
        text += &format!("; {} not archived yet", count(status.lag_records, "record"));
    }
    // If both streams go to one file, the result comes after the messages.
    output::flush_messages();
    output::report(args.json, to_json("closed", &text, &status), &text)?;
    if is_done {
        // A script needs the result of `--once`, even if it reads slowly.
        signals.cancel(output::deliver_results()).await?;
    }
    match end {
        Some(end) if status.archived_seq < end && status.lag_records > 0 => {
            Err(Failure::failed(format!(
                "the records after {} are written, but not known to be durable; flush the log and \
                 run again, or if its writer has crashed, first run \
                 `ringwal recover DIR --shard {}`",
                status.archived_seq,
                run.shard()
            )))
        }
        _ => Ok(()),
    }
}

/// `--once` on a replica uploads nothing, and succeeds only if it had nothing to upload.
async fn require_archived(
    archive: &Archive,
    run: &RunArgs,
    archived_seq: Seq,
) -> Result<(), Failure> {
    let log = store::consumers(&run.dir, run.shard())?;
    if let Some(divergence) = archive.divergence_of(&log).await? {
        return Err(Failure::failed(divergence));
    }
    match log.position(archived_seq.next().max(Seq::new(log.state()?.first_seq)))? {
        None => Ok(()),
        Some(_) => Err(Failure::failed(format!(
            "the archive lacks this replica's records after {archived_seq}; run the archiver on \
             the leader, or here after a promotion"
        ))),
    }
}

fn gave_up(why: impl std::fmt::Display) -> Failure {
    Failure::failed(format!("{why}; the log keeps the remaining records for the next run"))
}

/// Starts the archiver. With `--once`, also returns the log's last written record.
async fn start(args: &Args, run: &RunArgs) -> Result<(Archive, Archiver, Option<Seq>), Failure> {
    let location = Location::parse(&run.url)?;
    let log = store::log_dir(&run.dir)?;
    store::require_shard(&run.dir, run.shard)?;
    let consumers = store::consumers(&run.dir, run.shard())?;
    // Check the path, but keep the metrics of an archiver that may be running.
    if let Some(path) = run.metrics_file.as_ref().filter(|path| !path.is_file()) {
        metrics::write(path, &run.url, &[("ringwal_archive_running", 0.0)])?;
    }
    let created = location.create()?;
    let limits = ConsumerOptions::new();
    let limits = run.lag_bytes_max.as_ref().map_or(limits, |it| limits.lag_bytes_max(it.0));
    let limits = run.idle_max.as_ref().map_or(limits, |it| limits.idle_max(it.0));
    let interval = if run.once { Duration::ZERO } else { run.interval };
    let archive = location.open_for(args, Some(&log))?;
    location.keep_private(&archive, &log).await?;
    let builder = archive.archiver(consumers).name(&run.name).interval(interval);
    let archiver = builder.limits(limits).take_over(run.take_over).start().await;
    if let (Err(_), Some(dir)) = (&archiver, created) {
        // This fails if the directory is not empty, as it should.
        let _ = std::fs::remove_dir(dir);
    }
    if let Err(error @ Error::Log(ringwal::Error::Consumer(InUse { .. }))) = &archiver {
        return Err(Failure::failed(format!("{error}; a second archive needs its own --name")));
    }
    let archiver = archiver?;
    if let Location::Directory(dir) = &location
        && let Some(note) = encryption_note(&log, dir)
    {
        output::say(&note);
    }
    let ArchiverStatus { archived_seq, lag_records, .. } = archiver.status();
    let end = run.once.then(|| Seq::new(archived_seq.get().saturating_add(lag_records)));
    Ok((archive, archiver, end))
}

/// Reports until the archiver stops, or has uploaded what it can of its backlog up to `end`.
async fn watch(
    archiver: &Archiver,
    end: Option<Seq>,
    retry_for: Duration,
    reporter: &mut Reporter<'_>,
) -> Result<(), Failure> {
    let first = archiver.status().archived_seq.get();
    let started = Instant::now();
    let progress =
        if end.is_some() { Progress::of("records") } else { Progress(ProgressBar::hidden()) };
    let mut reported = started;
    // Since when uploads fail in one way, for a passing reason or not, without a success.
    let mut failing = None::<((bool, u64), Instant)>;
    loop {
        let stopped = timeout(end.map_or(TICK, |_| ONCE_POLL), archiver.stopped()).await.ok();
        let status = archiver.status();
        if stopped.is_some() || reported.elapsed() >= TICK {
            progress.0.suspend(|| reporter.update(&status));
            reported = Instant::now();
        }
        if let Some(error) = stopped {
            return Err(error.into());
        }
        if let Some(error) = &status.failure {
            // Any other failure that the archiver retries is an outage or a shortage.
            let is_refusal = matches!(error, Error::Store { .. }) && !error.is_transient();
            let way = (is_refusal, status.entries);
            let since = failing.filter(|it| it.0 == way).map_or_else(Instant::now, |it| it.1);
            failing = Some((way, since));
            let limit = if is_refusal { retry_for.min(REFUSED_MAX) } else { retry_for };
            if since.elapsed() >= limit {
                return Err(gave_up(error));
            }
        } else if status.lag_records == 0 {
            // An idle archiver recovers without an upload.
            failing = None;
        }
        let Some(end) = end else { continue };
        // A truncation may have removed `end`, and a writer that has crashed never syncs it.
        let is_withheld =
            status.unsynced_records == status.lag_records && started.elapsed() >= UNSYNCED_MAX;
        if status.archived_seq >= end || status.lag_records == 0 || is_withheld {
            return Ok(());
        }
        let [done, total] = [status.archived_seq, end].map(|it| it.get().saturating_sub(first));
        progress.set(done, total);
    }
}

/// Reports each change of an archiver's status once.
struct Reporter<'a> {
    is_json: bool,
    run: &'a RunArgs,
    notices: usize,
    is_failing: bool,
    metrics_fail: bool,
}

impl<'a> Reporter<'a> {
    fn new(is_json: bool, run: &'a RunArgs) -> Reporter<'a> {
        Reporter { is_json, run, notices: 0, is_failing: false, metrics_fail: false }
    }

    fn update(&mut self, status: &ArchiverStatus) {
        for notice in status.notices.iter().skip(self.notices) {
            self.event("notice", notice, status);
        }
        self.notices = status.notices.len();
        match (&status.failure, std::mem::replace(&mut self.is_failing, status.failure.is_some())) {
            (Some(error), false) => self.event("failing", &format!("retrying: {error}"), status),
            (None, true) => self.event("recovered", "archiving works again", status),
            _ => {}
        }
        // Without JSON, `main` prints the error.
        if let Some(error) = status.stopped.as_ref().filter(|it| !matches!(it, Error::Stopped))
            && self.is_json
        {
            self.event("stopped", &error.to_string(), status);
        }
        let Some(path) = &self.run.metrics_file else { return };
        let written = metrics::write(path, &self.run.url, &status.gauges());
        if let (Err(failure), false) = (&written, self.metrics_fail) {
            output::say(&failure.message);
        }
        self.metrics_fail = written.is_err();
    }

    /// Uploads continue if the event cannot be printed.
    fn event(&self, event: &str, text: &str, status: &ArchiverStatus) {
        if !self.is_json || output::report(true, to_json(event, text, status), text).is_err() {
            output::say(text);
        }
    }
}

fn to_json(event: &str, message: &str, status: &ArchiverStatus) -> serde_json::Value {
    json!({
        "event": event,
        "message": message,
        "archived_seq": status.archived_seq.get(),
        "lag_records": status.lag_records,
        "lag_seconds": status.lag.as_secs_f64(),
        "timeline": status.timeline,
        "entries": status.entries,
        "bytes": status.bytes,
        "failures": status.failures,
        "gaps": status.gaps,
    })
}
