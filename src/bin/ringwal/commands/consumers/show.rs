//! Formats a consumer as text and as JSON.

use std::fmt;

use indicatif::{BinaryBytes, HumanDuration};
use ringwal::cli_support::time;
use ringwal::{ConsumerInfo, Error};
use serde_json::{Value, json};

use crate::output::consumers::{problem, status};
use crate::output::health::{Consumer, Health};
use crate::util::text::count;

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
        Entry { info, seen: seen.cloned().unwrap_or_default(), is_of_leader }
    }

    /// A consumer of the leader has the status that it would have after a promotion.
    fn status(&self) -> &'static str {
        match self.info.error {
            // The replica may simply have yet to receive its records.
            Some(Error::Diverged { .. }) if self.is_of_leader && self.info.lag_records == 0 => {
                "ahead"
            }
            _ => status(self.info),
        }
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
