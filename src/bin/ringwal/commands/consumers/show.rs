//! Formats the consumers as text and as JSON.

use std::fmt;
use std::path::Path;

use indicatif::{BinaryBytes, HumanDuration};
use ringwal::cli_support::time;
use ringwal::{ConsumerInfo, Error};
use serde_json::{Value, json};

use crate::output::consumers::{problem, status_of};
use crate::output::health::{Consumer, Health};
use crate::util::text::count;

/// The text of the whole list. What can be freed without a loss comes before the `entries`, whose
/// advice may give up records.
pub(super) fn page(mut entries: Vec<String>, health: &Health, dir: &Path) -> String {
    if entries.is_empty() {
        entries.push("the log has no consumers\n".to_owned());
    } else {
        entries.push(format!("disk:      {}\n", health.show_disk()));
    }
    let spool = health.show_spool().map(|it| format!("spool:     {it}\n"));
    let freeable = health.show_freeable(dir).map(|it| format!("to free:   {it}\n"));
    if spool.is_some() || freeable.is_some() {
        entries.insert(0, spool.into_iter().chain(freeable).collect());
    }
    entries.join("\n")
}

/// One consumer of the list.
pub(super) struct Entry<'a> {
    info: &'a ConsumerInfo,
    seen: Consumer,
    is_of_leader: bool,
}

impl<'a> Entry<'a> {
    pub(super) fn new(info: &'a ConsumerInfo, health: &Health, is_of_leader: bool) -> Entry<'a> {
        let all = if is_of_leader { &health.of_leader } else { &health.consumers };
        let seen = all.iter().flatten().find(|it| it.activity.name == info.name);
        let mut seen = seen.cloned().unwrap_or_default();
        // The lag comes from a batch header, and only `info` has verified the batch.
        if matches!(info.error, Some(Error::Corrupt(_))) {
            seen.activity.lag = None;
        }
        Entry { info, seen, is_of_leader }
    }

    fn status(&self) -> &'static str {
        status_of(self.info, self.is_of_leader)
    }

    pub(super) fn to_json(&self) -> Value {
        let info = self.info;
        let mut object = json!({
            "name": info.name,
            "status": self.status(),
            "error": info.error.as_ref().map(Error::to_string),
            "committed_seq": info.committed.map(|position| position.seq().get()),
            "committed_nanos": info.committed_nanos,
            "lag_records": info.lag_records,
            "lag_bytes": info.lag_bytes,
            "lag_bytes_max": info.lag_bytes_max,
            "limit_used": info.limit_used,
            "idle_seconds_max": info.idle_max.map(|idle| idle.as_secs_f64()),
        });
        self.seen.add_to(&mut object);
        object
    }
}

impl fmt::Display for Entry<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let info = self.info;
        let whose = if self.is_of_leader { " (of the leader)" } else { "" };
        write!(f, "consumer:  {}{whose}\nstatus:    {}", info.name, self.status())?;
        match problem(info) {
            // Only the leader can run or reset its consumers, so a replica gives no advice.
            Some(problem) if !self.is_of_leader => writeln!(f, ": {problem}")?,
            _ => writeln!(f)?,
        }
        writeln!(f, "owner:     {}", self.seen.show_owner())?;
        let (Some(position), Some(nanos)) = (info.committed, info.committed_nanos) else {
            return Ok(());
        };
        writeln!(f, "next:      record {}, since {}", position.seq().next(), time::show(nanos))?;
        let records = count(info.lag_records, "record");
        let bytes = BinaryBytes(info.lag_bytes);
        match self.seen.show_lag(self.is_of_leader) {
            Some(age) => writeln!(f, "lag:       {records}, {bytes}, {age}")?,
            None => writeln!(f, "lag:       {records}, {bytes}")?,
        }
        let lag = info.lag_bytes_max.map_or("none".to_owned(), |it| BinaryBytes(it).to_string());
        let idle = info.idle_max.map_or("none".to_owned(), |it| HumanDuration(it).to_string());
        writeln!(f, "limits:    lag {lag}, idle {idle}")
    }
}
