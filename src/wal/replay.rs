//! Replay at open: fills the deduplication window and collects the events after the checkpoint,
//! while recovery verifies the log.
//!
//! 1. One pass: each record enters the window with the log time of its batch. Records after the
//!    last checkpoint are also returned to the caller. Without a window, earlier ones are skipped.
//! 2. The result is used only if opening succeeds.
//! 3. Memory: the returned events, and the window, which has its own bound.

use std::path::PathBuf;

use crate::wal::SignalEvent;
use crate::wal::dedup::DedupWindow;
use crate::wal::format::{EventRecord, event_bytes};
use crate::{Replayed, Result};

#[derive(Debug)]
pub(crate) struct EventReplay {
    dir: PathBuf,
    /// The present log time, as far as the records so far show it.
    now_nanos: Option<u64>,
    pub(crate) window: Option<DedupWindow>,
    pub(crate) events: Vec<SignalEvent>,
}

impl EventReplay {
    /// `dir` is used in error messages.
    pub(crate) fn new(dir: PathBuf, window: Option<DedupWindow>) -> EventReplay {
        EventReplay { dir, now_nanos: None, window, events: Vec::new() }
    }

    pub(crate) fn take(&mut self, record: Replayed<'_>) -> Result<()> {
        if record.is_checkpointed() && self.window.is_none() {
            return Ok(());
        }
        let bytes = event_bytes(record.seq(), record.data(), &self.dir)?;
        if let Some(window) = &self.window {
            let time = record.log_time;
            let now_nanos = self.now_nanos.get_or_insert_with(|| {
                let present = time.present();
                present.current(present.noted.wall_nanos)
            });
            let log_nanos = time.of(record.seq(), record.time_nanos());
            // If the wall clock was set back across a reboot, only the batches show how much time
            // has passed. Without a history, nothing vouches for their times.
            if time.gap_max().is_some() {
                *now_nanos = log_nanos.max(*now_nanos);
            }
            window.restore(record.seq(), bytes, log_nanos, *now_nanos);
        }
        if !record.is_checkpointed() {
            self.events.push(EventRecord::from_bytes(*bytes).into());
        }
        Ok(())
    }
}
