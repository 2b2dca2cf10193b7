//! `status`: what an archive can restore, and whether it is healthy.

use std::time::Duration;

use ringwal::cli_support::time;
use ringwal::{Kind, Seq};
use ringwal_archive::{Lag, Status, Timeline, has_excerpts};
use serde_json::{Value, json};

use crate::cli::{Args, StatusArgs};
use crate::exit::Failure;
use crate::output::{self, count, one_line};
use crate::{metrics, store};

const MAX_LAG_DEFAULT: Duration = Duration::from_secs(60);
const HEALTHY: &str = "ringwal_archive_status_healthy";

pub(crate) async fn status(args: &Args, options: &StatusArgs) -> Result<(), Failure> {
    let inspected = inspect(args, options).await;
    let (status, lag, needs_archiver) =
        inspected.inspect_err(|cause| report_unreadable(args, options, cause))?;
    let lag = lag.as_ref();
    let problems = problems(options, &status, lag, needs_archiver);
    output::report(args.json, to_json(&status, lag, &problems), &show(&status, lag, &problems))?;
    if let Some(path) = &options.metrics_file {
        metrics::write(path, &options.url, &gauges(&status, lag, problems.is_empty()))?;
    }
    match problems.len() as u64 {
        0 => Ok(()),
        found => Err(Failure::failed(format!("the archive has {}", count(found, "problem")))),
    }
}

/// Reports a failed check to monitoring. The metrics of an earlier check must not hide that.
fn report_unreadable(args: &Args, options: &StatusArgs, cause: &Failure) {
    let json = json!({ "ok": false, "problems": [cause.message] });
    let printed = args.json.then(|| output::report(true, json, ""));
    let written =
        options.metrics_file.as_ref().map(|it| metrics::write(it, &options.url, &[(HEALTHY, 0.0)]));
    for failure in [printed, written].into_iter().flatten().filter_map(Result::err) {
        output::say(&failure.message);
    }
}

/// The archive's status, its lag, and whether an archiver should have the log's consumer.
async fn inspect(
    args: &Args,
    options: &StatusArgs,
) -> Result<(Status, Option<Lag>, bool), Failure> {
    let archive = store::open(&options.url, args)?;
    let status = archive.status().await?;
    let Some(dir) = &options.log else { return Ok((status, None, false)) };
    store::require_shard(dir, options.shard)?;
    let shard = status.identity.shard;
    if let Some(given) = options.shard.filter(|given| *given != shard.get()) {
        return Err(Failure::request(format!(
            "this is the archive of shard {shard}, not of shard {given}; each shard needs its own \
             URL"
        )));
    }
    let log = store::consumers(dir, shard)?;
    let mut lag = status.lag_of(&log, &options.name)?;
    if lag.problem.is_none() && log.is_replica()? {
        lag.problem = archive.divergence_of(&log).await?;
    }
    let is_waiting = log.is_replica()? && log.list()?.iter().all(|it| it.name != options.name);
    Ok((status, Some(lag), !is_waiting))
}

fn problems(
    options: &StatusArgs,
    status: &Status,
    lag: Option<&Lag>,
    needs_archiver: bool,
) -> Vec<String> {
    let mut problems = Vec::new();
    for timeline in &status.timelines {
        let number = timeline.number;
        if let Some(missing) = &timeline.missing
            && options.accept_gaps.is_none_or(|accepted| number > accepted)
        {
            problems.push(format!(
                "gap: records {} to {} were never archived; --accept-gaps {number} accepts this",
                missing.start(),
                missing.end()
            ));
        }
    }
    if status.is_fenced {
        problems.push("the archive is fenced; `run --take-over --once` continues it".to_owned());
    }
    if let Some(newest) = status.timelines.last().filter(|it| it.restorable_from.is_none()) {
        let number = newest.number;
        problems.push(format!("timeline {number} cannot be restored yet; let the archiver run"));
    }
    let Some(lag) = lag else {
        if status.last.seq() == Seq::NONE {
            problems
                .push("no record is archived; if the log is empty, check with --log".to_owned());
        }
        let age = output::age(status.written_nanos);
        if let Some(max) = options.max_lag.filter(|max| age > *max) {
            problems.push(format!("the newest entry is {age:.1?} old; --max-lag is {max:?}"));
        }
        return problems;
    };
    problems.extend(lag.problem.clone());
    if needs_archiver && !lag.is_running {
        problems.push(format!(
            "no archiver runs as consumer {}; start one, or pass the --name of the one that runs",
            options.name
        ));
    }
    let max = options.max_lag.unwrap_or(MAX_LAG_DEFAULT);
    if lag.age > max {
        problems.push(format!(
            "a record has waited {:.1?} for its upload; --max-lag is {max:?}",
            lag.age
        ));
    }
    problems
}

fn kind(status: &Status) -> &'static str {
    match status.identity.kind {
        Some(Kind::Raw) => "raw",
        Some(Kind::Events) => "events",
        Some(Kind::Kv) => "kv",
        Some(Kind::Streams) => "streams",
        Some(Kind::Machine) => "machine",
        _ => "unknown",
    }
}

fn log_id(status: &Status) -> String {
    status.identity.id.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn restorable_range(timeline: &Timeline) -> String {
    let Some(from) = timeline.restorable_from else { return "cannot be restored".to_owned() };
    let from = from.max(Seq::FIRST);
    let last = timeline.last_seq;
    if last == Seq::NONE {
        "has no records".to_owned()
    } else if from == last {
        format!("can be restored to record {last}")
    } else {
        format!("can be restored to any record from {from} to {last}")
    }
}

fn show(status: &Status, lag: Option<&Lag>, problems: &[String]) -> String {
    let first = status.first_entry;
    let last = status.last_entry;
    let shard = status.identity.shard;
    let mut lines = vec![
        format!("log:       {} ({}, shard {shard})", log_id(status), kind(status)),
        format!("entries:   {first} to {last}, written until {}", time::show(status.written_nanos)),
        format!("archived:  up to record {}", status.last.seq()),
    ];
    for it in &status.timelines {
        let range = restorable_range(it);
        let number = it.number;
        let reason = it.reason.name();
        let after = it.after;
        lines.push(format!("timeline:  {number} ({reason}, after record {after}), {range}"));
        if has_excerpts(status.identity.kind) && it.first_seq <= it.last_seq {
            lines.push(format!(
                "           has records {} to {}, and --from-seq can begin at any of them",
                it.first_seq, it.last_seq
            ));
        }
    }
    lines.push(match lag {
        Some(lag) if lag.records == 0 => "lag:       0 records".into(),
        Some(lag) => format!("lag:       {}, {:.1?}", count(lag.records, "record"), lag.age),
        None => {
            "lag:       unknown; without --log, a stopped archiver looks like an idle log".into()
        }
    });
    lines.extend(problems.iter().map(|problem| format!("problem:   {}", one_line(problem))));
    lines.push(format!("status:    {}", if problems.is_empty() { "ok" } else { "failed" }));
    lines.join("\n")
}

fn to_json(status: &Status, lag: Option<&Lag>, problems: &[String]) -> Value {
    let timeline = |it: &Timeline| {
        json!({
            "number": it.number,
            "reason": it.reason.name(),
            "after_seq": it.after.get(),
            "first_seq": it.first_seq.get(),
            "last_seq": it.last_seq.get(),
            "restorable_from_seq": it.restorable_from.map(|seq| seq.get()),
            "missing": it.missing.as_ref().map(|missing| {
                json!({ "first_seq": missing.start().get(), "last_seq": missing.end().get() })
            }),
        })
    };
    json!({
        "ok": problems.is_empty(),
        "problems": problems,
        "log_id": log_id(status),
        "kind": kind(status),
        "shard": status.identity.shard.0,
        "first_entry": status.first_entry,
        "last_entry": status.last_entry,
        "archived_seq": status.last.seq().get(),
        "written_nanos": status.written_nanos,
        "fenced": status.is_fenced,
        "timelines": status.timelines.iter().map(timeline).collect::<Value>(),
        "running": lag.map(|lag| lag.is_running),
        "lag_records": lag.map(|lag| lag.records),
        "lag_seconds": lag.map(|lag| lag.age.as_secs_f64()),
    })
}

fn gauges(status: &Status, lag: Option<&Lag>, is_healthy: bool) -> Vec<(&'static str, f64)> {
    let gaps = status.timelines.iter().filter(|it| it.missing.is_some()).count();
    let mut metrics = vec![
        (HEALTHY, f64::from(is_healthy)),
        ("ringwal_archive_status_archived_seq", status.last.seq().get() as f64),
        ("ringwal_archive_status_written_timestamp_seconds", status.written_nanos as f64 / 1e9),
        ("ringwal_archive_status_gaps", gaps as f64),
        ("ringwal_archive_status_fenced", f64::from(status.is_fenced)),
    ];
    if let Some(lag) = lag {
        metrics.extend([
            ("ringwal_archive_status_running", f64::from(lag.is_running)),
            ("ringwal_archive_status_lag_records", lag.records as f64),
            ("ringwal_archive_status_lag_seconds", lag.age.as_secs_f64()),
        ]);
    }
    metrics
}
