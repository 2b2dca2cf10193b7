//! Compares batches with the time of a restore, by the clocks that the log has recorded.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use ringwal::replication::History as LogHistory;
use ringwal::{Position, Seq};

use crate::download::Dated;
use crate::error::Result;
use crate::history::History;
use crate::request::Archive;

pub(crate) struct Dating {
    /// The time at which the restore ends.
    pub(crate) target_nanos: u64,
    /// A batch in doubt gets its earliest possible time.
    pub(crate) is_lenient: bool,
    /// Histories of the log, newest first.
    histories: Vec<LogHistory>,
    /// The largest uncertainty of a batch that may be on either side of the target.
    doubt_nanos: AtomicU64,
}

impl Dating {
    pub(crate) async fn of(history: &History, target_nanos: u64) -> Result<Dating> {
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
        Ok(Dating { target_nanos, is_lenient: true, histories, doubt_nanos: AtomicU64::new(0) })
    }

    /// The wall-clock time of the batch that has record `seq` and `time_nanos`.
    pub(crate) fn time(&self, seq: Seq, time_nanos: u64) -> u64 {
        let known = self.histories.iter().find_map(|it| it.wall_time_of(seq, time_nanos));
        // The position before a timeline's first record may have no time.
        let Some((time, possible)) = known.filter(|_| time_nanos != 0) else { return time_nanos };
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
            archive.notice(format_args!(
                "the log's times around that moment are uncertain by {doubt:.0?}, because its \
                 clock was set, or its machine was suspended or down, so the restore may end too \
                 early or too late; --to-seq needs no clock"
            ));
        }
    }
}
