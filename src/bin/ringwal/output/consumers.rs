//! The status of a consumer in words.

use std::collections::BTreeSet;

use ringwal::{ConsumerError, ConsumerInfo, Error, Log};

use crate::output::stdio::say_also;

/// A consumer that has used more of a limit than this is near it. The sample alert agrees.
const NEAR_LIMIT: f64 = 0.75;

pub(crate) fn status(info: &ConsumerInfo) -> &'static str {
    match info.error {
        None if info.limit_used > 1.0 => "over_limit",
        None if info.limit_used > NEAR_LIMIT => "near_limit",
        None => "ok",
        Some(Error::Consumer(ConsumerError::Lost { .. })) => "lost",
        Some(Error::Diverged { .. } | Error::Unmatched { .. }) => "diverged",
        Some(Error::Consumer(ConsumerError::Damaged { .. })) => "damaged",
        Some(Error::Consumer(ConsumerError::Refused { .. })) => "refused",
        Some(Error::Corrupt(_)) => "corrupt",
        Some(_) => "unreadable",
    }
}

/// A consumer of a replica's leader has the status that it would have after a promotion.
pub(crate) fn status_of(info: &ConsumerInfo, is_of_leader: bool) -> &'static str {
    match info.error {
        // The replica may simply have yet to receive its records.
        Some(Error::Diverged { .. }) if is_of_leader && info.lag_records == 0 => "ahead",
        _ => status(info),
    }
}

/// The cause and the next step, unless the status is `ok`.
pub(crate) fn problem(info: &ConsumerInfo) -> Option<String> {
    let has_own_limit = info.lag_bytes_max.is_some() || info.idle_max.is_some();
    let risk = match &info.error {
        Some(error) => return Some(error.to_string()),
        None if info.limit_used > 1.0 => "the next truncation may free its records".to_owned(),
        None if info.limit_used > NEAR_LIMIT && info.is_limited_by_disk => {
            return Some(
                "it holds over three times the free disk space, and a full disk refuses appends; \
                 run it or add space, or if it can do without its records, remove it with \
                 `ringwal consumers DIR --remove NAME`"
                    .to_owned(),
            );
        }
        None if info.limit_used > NEAR_LIMIT && !has_own_limit => {
            return Some(format!(
                "it holds {:.0} % of the log's byte limit, and appends are refused from about \
                 90 %; run it, or open the log with a higher limit",
                100.0 * info.limit_used
            ));
        }
        None if info.limit_used > NEAR_LIMIT => {
            format!("it has used {:.0} % of a limit", 100.0 * info.limit_used)
        }
        None => return None,
    };
    Some(format!("{risk}; run it, or raise the limit with `ringwal consumers DIR --set NAME`"))
}

/// Warns of each consumer that retention may cut off, or that may hold too much. `said` has the
/// names and statuses of earlier warnings, which are not repeated.
pub(crate) fn warn_of_consumers(log: &Log, said: &mut BTreeSet<(String, &'static str)>) {
    for info in log.consumers().list().unwrap_or_default() {
        let Some(problem) = problem(&info) else { continue };
        if said.insert((info.name.clone(), status(&info))) {
            let held = match info.committed {
                None => "; the log keeps every record for it",
                Some(_) => "",
            };
            say_also(format_args!("ringwal: warning: consumer {}: {problem}{held}", info.name));
        }
    }
}
