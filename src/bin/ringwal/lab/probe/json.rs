//! The JSON report of `probe`. Unknown values are `null`. The objects `machine` and `disk` give the
//! reasons in `unknown`.

use ringwal::cli_support::time::rfc3339;
use serde_json::{Map, Value, json};

use crate::lab::measure::machine::disk::Fact;
use crate::lab::probe::bandwidth::LARGE_RECORD_BYTES;
use crate::lab::probe::findings::{DurableWrites, Findings, LogLoad, Times};
use crate::lab::probe::logs::RECORD_BYTES;
use crate::lab::probe::verdict::Report;
use crate::lab::process::command_line;

pub(crate) fn to_json(Report { findings, verdict }: &Report) -> Value {
    let Findings { host, disk, mount, io, steal, .. } = findings;
    let mount = mount.as_ref().map(|mount| {
        json!({
            "filesystem": mount.filesystem,
            "point": mount.point.display().to_string(),
            "source": mount.source,
            "options": mount.options,
        })
    });
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "command": command_line(),
        "at": rfc3339(findings.at, 0),
        "dir": findings.dir,
        "machine": facts(&host.facts()),
        "disk": facts(&disk.facts()),
        "disk_made_of": disk.made_of,
        "mount": mount.ok(),
        "io": {
            "backend": io.backend,
            "filesystem": io.filesystem,
            "direct_io": io.direct_io,
            "direct_unit_bytes": io.direct_unit_bytes.as_ref().ok(),
            "uring": io.uring.as_ref().ok(),
            "pinning": io.pinning,
            "refused": io.refused,
        },
        "wake_up": with_times(&findings.wake_up, json!({})),
        "stolen_share": steal.stolen_share,
        "throttled": steal.throttled,
        "writes": findings.writes.iter().map(write).collect::<Vec<_>>(),
        "left_out": findings.left_out.iter()
            .map(|(method, reason)| json!({ "method": method, "reason": reason }))
            .collect::<Vec<_>>(),
        "log_record_bytes": RECORD_BYTES,
        "log": findings.logs.iter().map(log).collect::<Vec<_>>(),
        "ingest": {
            "record_bytes": LARGE_RECORD_BYTES,
            "mib_per_second": findings.bandwidth.mib_per_second,
            "records_compared": findings.bandwidth.compared,
        },
        "verdict": {
            "summary": verdict.summary,
            "uses": verdict.uses.iter().map(|it| json!({
                "name": it.name,
                "use": it.what,
                "about": it.about,
                "grade": it.grade.to_string(),
                "reason": it.reason,
                "source": it.source,
            })).collect::<Vec<_>>(),
            "settings": verdict.settings.iter().map(|it| json!({
                "option": it.option,
                "value": it.value,
                "reason": it.reason,
            })).collect::<Vec<_>>(),
            "warnings": verdict.warnings,
        },
    })
}

fn facts(facts: &[(&str, &Fact)]) -> Value {
    let mut object = Map::new();
    let mut unknown = Map::new();
    for (name, fact) in facts {
        object.insert((*name).to_owned(), json!(fact.as_ref().ok()));
        if let Err(why) = fact {
            unknown.insert((*name).to_owned(), json!(why));
        }
    }
    object.insert("unknown".to_owned(), Value::Object(unknown));
    Value::Object(object)
}

/// An object with the fields of `times` added.
fn with_times(times: &Times, mut object: Value) -> Value {
    object["mean_micros"] = json!(times.mean);
    object["p50_micros"] = json!(times.p50);
    object["p99_micros"] = json!(times.p99);
    object["max_micros"] = json!(times.max);
    object["count"] = json!(times.count);
    object["few_samples"] = json!(times.has_few_samples());
    object
}

fn write(row: &DurableWrites) -> Value {
    let object = json!({
        "files": row.job.files.name(),
        "method": row.job.method.name(),
        "bytes": row.job.size,
        "at_once": row.job.depth,
        "per_second": row.per_second,
        "late_share": row.late_share,
        "unexplained": row.unexplained,
        "merged_share": row.merged_share,
        "sync": row.sync.map(|sync| with_times(&sync, json!({}))),
    });
    with_times(&row.times, object)
}

fn log(row: &LogLoad) -> Value {
    let object = json!({
        "appenders": row.appenders,
        "tasks": row.tasks,
        "acked_per_second": row.per_second,
        "mib_per_second": row.mib_per_second,
        "records_per_batch": row.records_per_batch,
        "late_share": row.late_share,
        "strategy": row.strategy,
        "records_compared": row.compared,
    });
    with_times(&row.times, object)
}
