//! Suggests log settings from the measurements. The thresholds are ringwal's own rules of thumb.

use crate::lab::probe::findings::{DurableWrites, Files, Findings, Method};
use crate::lab::probe::writes::{DEPTHS, SIZES};
use crate::lab::report::quantity::{Count, Micros};

/// The minimum speedup that justifies a change.
const SPEEDUP_MIN: f64 = 2.0;
/// The engine's default segment size, and the largest size to suggest.
const SEGMENT_MIB: f64 = 32.0;
const SEGMENT_MIB_MAX: f64 = 1024.0;
/// The minimum time to fill a segment. Each rotation costs a rename and two syncs.
const SEGMENT_SECONDS: f64 = 1.0;

/// A suggested setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Setting {
    /// A builder option, or `appenders`.
    pub(crate) option: &'static str,
    pub(crate) value: String,
    /// The measurement that supports it.
    pub(crate) reason: String,
}

pub(super) fn choose(findings: &Findings) -> Vec<Setting> {
    let all = [appenders(findings), strategy(findings), depth(findings), segment(findings)];
    all.into_iter().flatten().collect()
}

fn find(findings: &Findings, files: Files, method: Method, depth: usize) -> Option<&DurableWrites> {
    findings.writes.iter().find(|it| {
        it.files == files && it.method == method && it.depth == depth && it.size == SIZES[0]
    })
}

/// Concurrency affects throughput more than any option, so this suggestion comes first.
fn appenders(findings: &Findings) -> Option<Setting> {
    let one = findings.logs.first()?;
    let best = findings.logs.iter().max_by(|a, b| a.per_second.total_cmp(&b.per_second))?;
    let gain = best.per_second / one.per_second;
    (gain >= SPEEDUP_MIN).then(|| Setting {
        option: "appenders",
        value: "many at a time".to_owned(),
        reason: format!(
            "{} reach {} appends/s, {gain:.0} times the throughput of one, because they share \
             flushes",
            best.describe_appenders(),
            Count(best.per_second)
        ),
    })
}

fn strategy(findings: &Findings) -> Option<Setting> {
    let p50 = |method| Some(find(findings, Files::Prepared, method, 1)?.times.p50);
    let base = p50(Method::Direct).or_else(|| p50(Method::Cached))?;
    let others = [Method::Dsync, Method::Linked].into_iter().filter_map(|it| Some((it, p50(it)?)));
    let best = others.min_by(|a, b| a.1.total_cmp(&b.1));
    let reason = match best {
        Some((method, micros)) if micros * SPEEDUP_MIN < base => format!(
            "{} takes {}, compared with {} for a write and an fdatasync; the log does not choose \
             dsync itself, so compare with `ringwal bench --strategy`",
            method.name(),
            Micros(micros),
            Micros(base)
        ),
        Some((method, micros)) => format!(
            "no method is clearly faster: {} for a write and an fdatasync, {} by {}",
            Micros(base),
            Micros(micros),
            method.name()
        ),
        None => {
            format!("a write and an fdatasync take {}; no other method is available", Micros(base))
        }
    };
    Some(Setting { option: "strategy", value: "auto (default)".to_owned(), reason })
}

fn depth(findings: &Findings) -> Option<Setting> {
    let [one, many] = DEPTHS;
    let dsync = |depth| find(findings, Files::Prepared, Method::Dsync, depth);
    let (alone, together) = (dsync(one)?, dsync(many)?);
    let write_then_sync = find(findings, Files::Prepared, Method::Direct, one)?;
    let gain = together.per_second / alone.per_second;
    // A deeper queue helps only if a single dsync write is no slower than a write and a sync.
    let pays = gain >= SPEEDUP_MIN * 2.0
        && alone.times.p50 <= write_then_sync.times.p50
        && !together.is_merged();
    let (value, mut reason) = match pays {
        true => (
            format!("{many}, to try"),
            format!(
                "{many} direct writes in flight have {gain:.1} times the throughput of one; \
                 measure with `ringwal bench --strategy dsync --depth {many}`"
            ),
        ),
        false => (
            "unset (default)".to_owned(),
            format!(
                "{many} small writes in flight have {gain:.1} times the throughput of one; \
                 batching does the same with one flush"
            ),
        ),
    };
    if together.is_merged() {
        reason += "; the kernel merged some of these writes, which inflates their throughput";
    }
    Some(Setting { option: "queue_depth", value, reason })
}

fn segment(findings: &Findings) -> Option<Setting> {
    let fastest =
        findings.logs.iter().max_by(|a, b| a.mib_per_second.total_cmp(&b.mib_per_second))?;
    let rate = fastest.mib_per_second;
    let seconds = SEGMENT_MIB / rate.max(f64::MIN_POSITIVE);
    let (value, lasts) = if seconds >= SEGMENT_SECONDS {
        ("32 MiB (default)".to_owned(), "lasts")
    } else {
        let mib = ((rate * SEGMENT_SECONDS).min(SEGMENT_MIB_MAX) as u64).next_power_of_two();
        (format!("{mib} MiB for such a load"), "of 32 MiB lasts only")
    };
    let reason = format!(
        "{} wrote {rate:.0} MiB/s; at that rate a segment {lasts} {}",
        fastest.describe_appenders(),
        Micros(seconds * 1e6)
    );
    Some(Setting { option: "segment_bytes", value, reason })
}
