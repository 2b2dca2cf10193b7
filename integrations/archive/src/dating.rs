//! Compares batches with the time of a restore, by the clocks that the log has recorded.
//!
//! The oldest batches may be *undated*: no recorded clock gave them their times, as in an import.
//! Those times can be in any order, so a bisection alone could end anywhere among them.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures_util::StreamExt;
use ringwal::replication::{Batches, History as LogHistory};
use ringwal::{Position, Seq};

use crate::clock::skew;
use crate::download::Dated;
use crate::error::{Error, Result};
use crate::history::History;
use crate::request::Archive;

/// The side of a restore that a time selects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bound {
    Start,
    End,
}

impl Bound {
    /// The option that selects this side without a clock.
    pub(crate) fn option_by_number(self) -> &'static str {
        match self {
            Bound::Start => "--from-seq",
            Bound::End => "--to-seq",
        }
    }
}

pub(crate) struct Dating {
    pub(crate) bound: Bound,
    /// The time at which the restore ends, or after which it begins.
    pub(crate) target_nanos: u64,
    /// A batch in doubt gets its earliest possible time.
    pub(crate) is_lenient: bool,
    /// Histories of the log, newest first.
    histories: Vec<LogHistory>,
    /// The undated batches from this record on count as later than the target. Until it is known,
    /// none does.
    late_from: Option<Seq>,
    /// The largest uncertainty of a batch that may be on either side of the target.
    doubt_nanos: AtomicU64,
}

impl Dating {
    pub(crate) async fn of(history: &History, target_nanos: u64, bound: Bound) -> Result<Dating> {
        let archive = &history.archive;
        let mut histories = vec![archive.log_history(&history.end).await?];
        // A log forgets the clocks of the records that it has freed. Earlier entries have them.
        let has = |it: &LogHistory, seq: Seq| it.wall_time_of(seq, 0).is_some();
        for span in history.spans.iter().rev() {
            while !histories.iter().any(|it| has(it, span.begin.after.seq().next())) {
                let is_known = |entry: &Dated| {
                    Ok(histories.iter().any(|it| has(it, entry.header.after.seq().next())))
                };
                let (unknown, _) = archive.bisect(span.entries.clone(), is_known).await?;
                let Some(Dated { header, .. }) = unknown else { break };
                let older = archive.log_history(&header).await?;
                if !has(&older, header.after.seq().next()) {
                    break;
                }
                histories.push(older);
            }
        }
        let doubt_nanos = AtomicU64::new(0);
        Ok(Dating {
            bound,
            target_nanos,
            is_lenient: true,
            histories,
            late_from: None,
            doubt_nanos,
        })
    }

    /// Whether the log has recorded the clock of record `seq`.
    pub(crate) fn has_clock(&self, seq: Seq) -> bool {
        self.histories.iter().any(|it| it.wall_time_of(seq, 0).is_some())
    }

    /// Whether the store had the entry well before the target. Whatever the log's clock says, a
    /// record existed before the store received it.
    pub(crate) fn was_stored(&self, entry: &Dated) -> bool {
        skew(entry.stored_nanos, self.target_nanos).is_some()
    }

    /// Reads the undated batches up to the first that is later than the target, so that a bisection
    /// ends before that one. Returns false if there are no undated batches.
    pub(crate) async fn order_undated(&mut self, history: &History) -> Result<bool> {
        if self.has_clock(history.spans[0].begin.after.seq().next()) {
            return Ok(false);
        }
        self.late_from = Some(self.first_late(history).await?.unwrap_or(Seq::new(u64::MAX)));
        Ok(true)
    }

    async fn first_late(&self, history: &History) -> Result<Option<Seq>> {
        let archive = &history.archive;
        for span in &history.spans {
            let is_open = |entry: &Dated| Ok(!self.was_stored(entry));
            let (_, first) = archive.bisect(span.entries.clone(), is_open).await?;
            let Some(first) = first else { continue };
            let mut entries = archive.entries(first.header.number..=*span.entries.end());
            while let Some((_, entry)) = entries.next().await {
                let entry = match entry {
                    // The restore fails later if it needs this entry.
                    Err(Error::Damaged { .. }) => continue,
                    entry => entry?,
                };
                let headers = entry.batches.iter().flat_map(Batches::iter).map(|it| *it.header());
                let late = headers
                    .filter(|it| it.time_nanos > self.target_nanos)
                    .map(|it| Seq::new(it.first_seq))
                    .find(|seq| *seq <= span.limit);
                let last = entry.header.last.seq();
                if late.is_some() || self.has_clock(last.min(span.limit)) {
                    return Ok(late);
                } else if last >= span.limit {
                    break;
                }
            }
        }
        Ok(None)
    }

    /// The wall-clock time of the batch that has record `seq` and `time_nanos`.
    pub(crate) fn time(&self, seq: Seq, time_nanos: u64) -> u64 {
        let known = self.histories.iter().find_map(|it| it.wall_time_of(seq, time_nanos));
        let Some((time, possible)) = known else {
            return match self.late_from {
                None => time_nanos.min(self.target_nanos),
                Some(late) if seq < late => time_nanos,
                Some(_) => time_nanos.max(self.target_nanos.saturating_add(1)),
            };
        };
        // The position before a timeline's first record may have no time.
        if time_nanos == 0 {
            return 0;
        }
        let (earliest, latest) = possible.into_inner();
        if (earliest..latest).contains(&self.target_nanos) {
            self.doubt_nanos.fetch_max(latest - earliest, Relaxed);
        }
        if self.is_lenient { earliest } else { time }
    }

    pub(crate) fn time_at(&self, position: Position) -> u64 {
        self.time(position.seq(), position.time_nanos())
    }

    /// Whether a batch was in doubt since the last call.
    pub(crate) fn take_doubt(&mut self) -> bool {
        std::mem::take(self.doubt_nanos.get_mut()) > 0
    }

    /// Says so if a batch whose time was asked for may be on either side of the target. The search
    /// asks for the two batches around its result, so without a warning that result is right.
    pub(crate) fn warn(&self, archive: &Archive) {
        let doubt = Duration::from_nanos(self.doubt_nanos.load(Relaxed));
        if !doubt.is_zero() {
            let verb = if self.bound == Bound::Start { "begin" } else { "end" };
            let option = self.bound.option_by_number();
            archive.notice(format_args!(
                "the log's times around that moment are uncertain by {doubt:.0?}, because its \
                 clock was set, or its machine was suspended or down, so the restore may {verb} \
                 too early or too late; {option} needs no clock"
            ));
        }
    }
}
