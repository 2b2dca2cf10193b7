//! Suggests how to get more from the disk.
//!
//! A suggestion must be one that the probe has measured on a log. Raw writes do not predict the
//! effect of `strategy`, `queue_depth` or `segment_bytes`, and a log that is given one of them no
//! longer adapts it to the load.

use crate::lab::probe::findings::Findings;
use crate::lab::report::quantity::Count;

/// The minimum speedup that justifies a change.
const SPEEDUP_MIN: f64 = 2.0;

/// The advice that accompanies every report.
pub(crate) const KEEP_DEFAULTS: &str =
    "Leave the log's options unset, unless `ringwal bench` shows a gain under your own load.";

/// A suggested setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Setting {
    pub(crate) option: &'static str,
    pub(crate) value: String,
    /// The measurement that supports it.
    pub(crate) reason: String,
}

/// Suggests concurrency, which affects throughput more than any option.
pub(super) fn appenders(findings: &Findings) -> Option<Setting> {
    let one = findings.logs.first()?;
    let best = findings.logs.iter().max_by(|a, b| a.per_second.total_cmp(&b.per_second))?;
    let gain = best.per_second / one.per_second;
    (gain >= SPEEDUP_MIN).then(|| Setting {
        option: "appenders",
        value: "many at a time".to_owned(),
        reason: format!(
            "{} reach {} appends/s, {gain:.0} times the throughput of one, because they share \
             syncs",
            best.describe_appenders(),
            Count(best.per_second)
        ),
    })
}
