//! Logs for tests: on a simulated disk without a ring thread, or on a real disk with a wrapped I/O
//! queue.
//!
//! On a simulated disk, a blocking call runs the ring thread's steps itself until its wait is over.
//! It panics where a real log would deadlock or spin for ever.
//!
//! Threading: one thread uses the log.

use std::sync::Arc;

use crate::engine::Log;
use crate::engine::commit::policy::long_runs::RunMode;
use crate::engine::consumer::registry::Consumers;
use crate::engine::copy::backup::{BackupReport, copy_on};
use crate::engine::copy::rebuild::Rebuild;
use crate::engine::copy::replica::Replica;
use crate::engine::copy::salvage::Salvage;
use crate::engine::housekeeping::showing::ShownWatermark;
use crate::engine::options::Builder;
use crate::engine::read::replay::{OnRecord, Replayed, Restore, after_checkpoint, records_only};
use crate::engine::read::tail::{Tail, TailFrom};
use crate::engine::record::RecordRef;
use crate::engine::recovery::{Recovery, Skip};
use crate::engine::stepped::Stepped;
use crate::engine::supply::busy::BusyMode;
use crate::error::Result;
use crate::io::{IoQueue, SimDisk, Storage, open_queue};
use crate::seq::Seq;

impl Builder {
    /// Opens the log on a simulated disk, or creates it there. The log's directory is ignored.
    /// The log has no thread of its own: [`Log::step`] runs it, and so do calls that wait. Before
    /// you wait for a [`Commit`](crate::Commit), run the log until it is done
    /// ([`Log::run_until`]).
    ///
    /// # Errors
    ///
    /// As [`open`](Builder::open).
    pub fn open_sim(self, disk: &SimDisk) -> Result<Log> {
        self.skipping(Skip::Everything).open_stepped(disk, &mut |_| Ok(()))
    }

    /// [`open_replaying`](Builder::open_replaying) on a simulated disk.
    ///
    /// # Errors
    ///
    /// As [`open_replaying`](Builder::open_replaying).
    pub fn open_sim_replaying(
        self,
        disk: &SimDisk,
        mut replay: impl FnMut(RecordRef, &[u8]) -> Result<()>,
    ) -> Result<Log> {
        let replay = &mut |record: Replayed<'_>| replay(record.record_ref(), record.data());
        self.open_stepped_replaying(disk, replay)
    }

    pub(crate) fn open_stepped_replaying(
        self,
        disk: &SimDisk,
        replay: &mut OnRecord<'_>,
    ) -> Result<Log> {
        self.open_stepped(disk, &mut records_only(replay))
    }

    /// [`open_restoring`](Builder::open_restoring) on a simulated disk.
    ///
    /// # Errors
    ///
    /// As [`open_restoring`](Builder::open_restoring).
    pub fn open_sim_restoring(
        self,
        disk: &SimDisk,
        mut restore: impl FnMut(Restore<'_>) -> Result<()>,
    ) -> Result<Log> {
        self.restoring().open_stepped(disk, &mut after_checkpoint(&mut restore))
    }

    /// Opens the log like [`open`](Builder::open), on a real disk, and wraps its I/O queue with
    /// `wrap`: to make operations fail, or to leave the disk out of a measurement.
    ///
    /// # Errors
    ///
    /// As [`open`](Builder::open).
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

    /// [`tail`](Builder::tail) on a simulated disk. Nothing wakes this tail, so poll it with
    /// [`Tail::next_timeout`] and a zero timeout.
    ///
    /// # Errors
    ///
    /// As [`tail`](Builder::tail).
    pub fn tail_sim(self, disk: &SimDisk, from: impl Into<TailFrom>) -> Result<Tail> {
        Tail::of_files(Arc::new(disk.clone()), self.options.shard, from.into())
    }

    /// [`consumers`](Builder::consumers) on a simulated disk. Poll them with a zero timeout.
    pub fn consumers_sim(self, disk: &SimDisk) -> Consumers {
        Consumers::of_files(Arc::new(disk.clone()), self.options.shard)
    }

    /// [`replica`](Builder::replica) on a simulated disk.
    ///
    /// # Errors
    ///
    /// As [`replica`](Builder::replica).
    pub fn replica_sim(self, disk: &SimDisk) -> Result<Replica> {
        Replica::open(self, Arc::new(disk.clone()), false)
    }

    /// [`demote`](Builder::demote) on a simulated disk.
    ///
    /// # Errors
    ///
    /// As [`demote`](Builder::demote).
    pub fn demote_sim(self, disk: &SimDisk) -> Result<Replica> {
        Replica::demote(self, Arc::new(disk.clone()), false)
    }

    /// [`verify`](Builder::verify) on a simulated disk.
    ///
    /// # Errors
    ///
    /// As [`verify`](Builder::verify).
    pub fn verify_sim(self, disk: &SimDisk) -> Result<Recovery> {
        self.verify_on(disk, &mut |_| ())
    }

    /// [`salvage`](Builder::salvage) of a log on a simulated disk.
    ///
    /// # Errors
    ///
    /// As [`salvage`](Builder::salvage).
    pub fn salvage_sim(self, disk: &SimDisk) -> Result<Salvage> {
        self.salvage_on(Arc::new(disk.clone()))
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

    /// [`backup_to`](Builder::backup_to) from one simulated disk to an empty one. Unstable.
    #[doc(hidden)]
    pub fn backup_sim(self, disk: &SimDisk, target: &SimDisk) -> Result<BackupReport> {
        target.sync_parent()?;
        copy_on(Arc::new(disk.clone()), self.options.shard, target)
    }

    /// Gives the closed log on `new` what it keeps when it replaces the log on `old` inside their
    /// directory, as in [`Log::restore`]. A simulated disk has no subdirectories, so the caller
    /// exchanges the disks. Unstable.
    #[doc(hidden)]
    pub fn replace_sim(self, old: &SimDisk, new: &SimDisk) -> Result<()> {
        let stored = |disk: &SimDisk| self.clone().consumers_sim(disk).stored();
        stored(new).keep_consumers_of(&stored(old))?;
        crate::io::Storage::sync_dir(new)
    }

    /// [`rebuild`](Builder::rebuild) on an empty simulated disk. Unstable.
    #[doc(hidden)]
    pub fn rebuild_sim(self, first_seq: Seq, disk: &SimDisk) -> Result<Rebuild> {
        disk.sync_parent()?;
        Rebuild::new(Box::new(disk.clone()), &self.options, first_seq)
    }
}

impl Salvage {
    /// [`write_to`](Salvage::write_to) an empty simulated disk.
    ///
    /// # Errors
    ///
    /// As [`write_to`](Salvage::write_to).
    pub fn write_sim(&self, disk: &SimDisk) -> Result<BackupReport> {
        self.write_on(Box::new(disk.clone()))
    }
}

impl Log {
    /// Steps a simulated log until `done` returns true or the log has closed or failed. Does
    /// nothing on a real disk.
    ///
    /// ```
    /// use ringwal::{Log, SimDisk};
    ///
    /// let log = Log::builder("sim").segment_bytes(65_536).open_sim(&SimDisk::new(1))?;
    /// let commit = log.submit("one")?;
    /// log.run_until(|| commit.is_done());
    /// assert_eq!(commit.wait()?, commit.seq());
    /// # Ok::<(), ringwal::Error>(())
    /// ```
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
    pub fn showing_sim(&self) -> impl FnMut() + use<> {
        let shared = Arc::clone(&self.inner.shared);
        let mut shown = ShownWatermark::new(&self.inner.storage, self.options().shard);
        move || shown.show(shared.shown_watermark())
    }

    /// Runs one step of the ring thread of a simulated log. Returns whether more work may remain,
    /// which is never the case on a real disk.
    pub fn step(&self) -> bool {
        self.inner.stepped.as_ref().is_some_and(Stepped::step)
    }
}
