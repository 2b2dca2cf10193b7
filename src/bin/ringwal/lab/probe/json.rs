//! The findings and their verdict as one JSON object. What is not known is `null`, with the reason
//! in `unknown`.

use serde_json::{Map, Value, json};

use crate::lab::measure::machine::disk::Fact;
use crate::lab::probe::findings::{DurableWrites, Findings, LogLoad, Times};
use crate::lab::probe::logs::RECORD_BYTES;
use crate::lab::probe::verdict::Verdict;
use crate::lab::process::command_line;

/// The whole result.
pub(crate) fn to_json(findings: &Findings, verdict: &Verdict) -> Value {
    let Findings { host, disk, mount, io, strain, .. } = findings;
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
        "at": humantime::format_rfc3339_seconds(findings.at).to_string(),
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
            "refused": io.refused,
        },
        "wake_up": times(&findings.wake_up),
        "stolen_share": strain.stolen_share,
        "throttled": strain.throttled,
        "writes": findings.writes.iter().map(write).collect::<Vec<_>>(),
        "left_out": findings.left_out.iter()
            .map(|(method, reason)| json!({ "method": method, "reason": reason }))
            .collect::<Vec<_>>(),
        "log_record_bytes": RECORD_BYTES,
        "log": findings.logs.iter().map(log).collect::<Vec<_>>(),
        "verdict": {
            "summary": verdict.summary,
            "uses": verdict.uses.iter().map(|it| json!({
                "use": it.what,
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

fn facts(facts: &[(&str, &str, &Fact)]) -> Value {
    let mut object = Map::new();
    let mut unknown = Map::new();
    for (name, _, fact) in facts {
        object.insert((*name).to_owned(), json!(fact.as_ref().ok()));
        if let Err(why) = fact {
            unknown.insert((*name).to_owned(), json!(why));
        }
    }
    object.insert("unknown".to_owned(), Value::Object(unknown));
    Value::Object(object)
}

fn times(times: &Times) -> Map<String, Value> {
    let Times { count, mean, p50, p99, max } = times;
    let fields = [("mean_micros", mean), ("p50_micros", p50), ("p99_micros", p99)];
    let mut object: Map<String, Value> =
        fields.map(|(name, micros)| (name.to_owned(), json!(micros))).into_iter().collect();
    object.insert("max_micros".to_owned(), json!(max));
    object.insert("count".to_owned(), json!(count));
    object
}

fn write(row: &DurableWrites) -> Value {
    let mut object = times(&row.times);
    object.insert("files".to_owned(), json!(row.files.name()));
    object.insert("method".to_owned(), json!(row.method.name()));
    object.insert("bytes".to_owned(), json!(row.size));
    object.insert("at_once".to_owned(), json!(row.depth));
    object.insert("per_second".to_owned(), json!(row.per_second));
    object.insert("late_share".to_owned(), json!(row.late_share));
    object.insert("unexplained".to_owned(), json!(row.unexplained));
    Value::Object(object)
}

fn log(row: &LogLoad) -> Value {
    let mut object = times(&row.times);
    object.insert("appenders".to_owned(), json!(row.appenders));
    object.insert("tasks".to_owned(), json!(row.tasks));
    object.insert("acked_per_second".to_owned(), json!(row.per_second));
    object.insert("mib_per_second".to_owned(), json!(row.mib_per_second));
    object.insert("records_per_batch".to_owned(), json!(row.records_per_batch));
    object.insert("late_share".to_owned(), json!(row.late_share));
    object.insert("strategy".to_owned(), json!(row.strategy));
    object.insert("records_compared".to_owned(), json!(row.compared));
    Value::Object(object)
}
