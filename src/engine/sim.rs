//! Single steps of a simulated log, and what only this project's tests need: a wrapped I/O queue,
//! and calls between two simulated disks.
//!
//! Threading: one thread uses the log.

use std::sync::Arc;

use crate::engine::Log;
use crate::engine::commit::policy::long_runs::RunMode;
use crate::engine::copy::backup::{BackupReport, copy_on};
use crate::engine::copy::salvage::repair::Repair;
use crate::engine::housekeeping::showing::ShownWatermark;
use crate::engine::options::Builder;
use crate::engine::recovery::Skip;
use crate::engine::supply::busy::BusyMode;
use crate::error::Result;
use crate::io::{IoQueue, SimDisk, Storage, open_queue};

impl Builder {
    /// Opens the log like [`open`](Builder::open), on a real disk, and wraps its I/O queue with
    /// `wrap`: to make operations fail, or to leave the disk out of a measurement. Unstable.
    #[doc(hidden)]
    pub fn open_wrapped(
        self,
        wrap: impl FnOnce(Box<dyn IoQueue>) -> Box<dyn IoQueue> + Send + 'static,
    ) -> Result<Log> {
        self.skipping(Skip::Everything).open_with(
            &mut |_| Ok(()),
            move |storage, options, probe| {
                let (queue, backend) = open_queue(storage, options, probe)?;
                Ok((wrap(queue), backend))
            },
        )
    }

    /// Sets the segment size, and lets the log become busy at any rate. Unstable.
    #[doc(hidden)]
    pub fn always_busy(mut self, segment_bytes: u64) -> Builder {
        self.options.segment_bytes = segment_bytes;
        self.options.busy_mode = BusyMode::Forced;
        self
    }

    /// Writes long runs of zeros on any disk, whether they pay or not. Unstable.
    #[doc(hidden)]
    pub fn always_long_runs(mut self) -> Builder {
        self.options.run_mode = RunMode::Forced;
        self
    }

    /// [`backup_to`](Builder::backup_to) an empty simulated disk. Unstable.
    #[doc(hidden)]
    pub fn backup_to_disk(self, target: &SimDisk) -> Result<BackupReport> {
        target.sync_parent()?;
        copy_on(self.options.storage(), self.options.shard, target)
    }

    /// [`repair_from`](Builder::repair_from) a simulated disk. Unstable.
    #[doc(hidden)]
    pub fn repair_from_disk(self, copy: &SimDisk) -> Result<Repair> {
        self.begin_repair(false, &|_, _| ())?.finish_from(Arc::new(copy.clone()))
    }

    /// [`plan_repair_from`](Builder::plan_repair_from) a simulated disk. Unstable.
    #[doc(hidden)]
    pub fn plan_repair_from_disk(self, copy: &SimDisk) -> Result<Repair> {
        self.begin_repair(true, &|_, _| ())?.finish_from(Arc::new(copy.clone()))
    }

    /// Gives the closed log on `new` what it keeps when it replaces this one inside their
    /// directory, as in [`Log::restore`]. A simulated disk has no subdirectories, so the caller
    /// exchanges the disks. Unstable.
    #[doc(hidden)]
    pub fn replace_by_disk(self, new: &SimDisk) -> Result<()> {
        let old = self.clone().consumers().stored();
        self.disk(new).consumers().stored().keep_consumers_of(&old)?;
        new.sync_dir()
    }
}

impl Log {
    /// Steps a simulated log until `done` returns true or the log has closed or failed. Does
    /// nothing on a real disk.
    ///
    /// # Panics
    ///
    /// If a log with a thread of its own would wait for ever.
    pub fn run_until(&self, done: impl Fn() -> bool) {
        self.inner.run_until(|| done() || self.check().is_err());
        if !done() {
            self.inner.settle_if_ended();
        }
    }

    /// The part of the housekeeping that shows a simulated log's watermark, as if another process
    /// followed it. Unstable.
    #[doc(hidden)]
    pub fn showing(&self) -> impl FnMut() + use<> {
        let shared = Arc::clone(&self.inner.shared);
        let mut shown = ShownWatermark::new(&self.inner.storage, self.options().shard);
        move || shown.show(shared.shown_watermark())
    }

    /// Runs one step of the ring thread of a simulated log. Returns whether more work may remain,
    /// which is never the case on a real disk.
    ///
    /// A full log that has no work looks for space, as a real one does once a second. That updates
    /// its [`health`](Self::health).
    pub fn step(&self) -> bool {
        let shared = self.shared();
        if shared.stepper.step(None) {
            return true;
        }
        // The look ends within this call, or a loop of steps on a full disk never would.
        if self.is_simulated() && shared.look_for_space() {
            shared.stepper.run_until(|| !shared.stepper.step(None));
        }
        false
    }
}
