//! Exports each consumer's lag. The writer's process does this, so the gauges keep moving when a
//! consumer is dead.

use std::collections::BTreeMap;

use ::metrics::{describe_gauge, gauge};

use crate::engine::Log;
use crate::engine::consumer::listing::ConsumerInfo;
use crate::engine::consumer::view::View;
use crate::engine::metrics::export::CONSUMER_GAUGES;
use crate::error::{Error, Result};
use crate::format::Cursor;
use crate::wakers::run_callback;

/// The result of comparing a cursor with the log, and the log's cuts and epoch at that time.
struct Checked {
    cursor: Cursor,
    cuts: u64,
    epoch: u64,
    result: Result<()>,
}

/// The consumer gauges of one log. They become 0 when this is dropped: the next open would not
/// know the names of the consumers that are removed meanwhile, so their alerts would never end.
pub(crate) struct ConsumerGauges {
    dir: String,
    shard: String,
    /// The consumers of the last report.
    reported: BTreeMap<String, Option<Checked>>,
}

impl ConsumerGauges {
    pub(crate) fn new(log: &Log) -> ConsumerGauges {
        let dir = log.dir().display().to_string();
        let shard = log.options().shard.to_string();
        ConsumerGauges { dir, shard, reported: BTreeMap::new() }
    }

    /// Reads the cursors and sets the gauges. Those of a removed consumer become 0.
    pub(crate) fn report(&mut self, log: &Log) {
        let consumers = log.consumers().recent();
        if let Ok(listed) = consumers.list_checking(|view, name, it| self.check(view, name, it)) {
            self.show(&listed);
        }
    }

    /// Sets the gauges of `listed`, and those of all other consumers to 0.
    fn show(&mut self, listed: &[ConsumerInfo]) {
        let set = |name: &str, values: [f64; 4]| {
            let dir = self.dir.clone();
            let shard = self.shard.clone();
            let labels = [("log", dir), ("shard", shard), ("consumer", name.to_owned())];
            for ((gauge, meaning), value) in CONSUMER_GAUGES.into_iter().zip(values) {
                describe_gauge!(gauge, meaning);
                gauge!(gauge, &labels).set(value);
            }
        };
        let is_removed = |name: &String, _: &mut _| !listed.iter().any(|it| it.name == *name);
        run_callback(|| {
            self.reported.extract_if(.., is_removed).for_each(|(name, _)| set(&name, [0.0; 4]));
            for ConsumerInfo { name, lag_records, lag_bytes, limit_used, error, .. } in listed {
                self.reported.entry(name.clone()).or_default();
                let is_lost = f64::from(error.is_some());
                set(name, [*lag_records as f64, *lag_bytes as f64, *limit_used, is_lost]);
            }
        });
    }

    /// Like [`View::check`], but reads the consumer's record only if the result may have changed.
    fn check(&mut self, view: &View, name: Option<&str>, cursor: &Cursor) -> Result<()> {
        let last = self.reported.entry(name.unwrap_or_default().to_owned()).or_default();
        let cuts = view.state.cuts.count();
        let epoch = view.state.epoch();
        let is_live = cursor.seq >= view.state.first_seq;
        match last {
            Some(last)
                if is_live
                    && (last.cursor, last.cuts, last.epoch) == (*cursor, cuts, epoch)
                    && !matches!(last.result, Err(Error::Io { .. })) =>
            {
                last.result.clone()
            }
            _ => {
                let result = view.check(name, cursor);
                last.insert(Checked { cursor: *cursor, cuts, epoch, result }).result.clone()
            }
        }
    }
}

impl Drop for ConsumerGauges {
    fn drop(&mut self) {
        self.show(&[]);
    }
}
