//! Stores the leader's cursors and applies its retention points, without holding up records.
//!
//! Each cursor that has moved costs a sync, so a second thread stores them. A retention point waits
//! for the cursors that arrived with it or before it. Otherwise the replica could free records that
//! its copy of a cursor needs.
//!
//! Threading: one owner, and at most one thread that writes only the leader's cursors.

use std::thread::{self, JoinHandle};

use crate::engine::consumer::cursor_file::Cursors;
use crate::engine::consumer::handover::Handover;
use crate::engine::copy::replica::Replica;
use crate::engine::manifest::summary::RetentionPoint;
use crate::error::{Error, Result};
use crate::replication::follower::cursors::CursorFilter;
use crate::seq::Seq;

#[derive(Debug, Default)]
pub(super) struct Retention {
    filter: CursorFilter,
    /// The thread, and the point that waits for it.
    running: Option<(JoinHandle<Result<()>>, Option<RetentionPoint>)>,
    /// The newest of each that has arrived since the thread started.
    cursors: Option<Cursors>,
    point: Option<RetentionPoint>,
    /// Whether an update has arrived in this session.
    has_begun: bool,
}

impl Retention {
    /// Takes the cursors and the point of an update, before its batches are written to a replica
    /// that ends at `last`. Returns the point if the caller is to apply it after them.
    pub(super) fn defer<'a>(
        &mut self,
        replica: &mut Replica,
        cursors: Option<Cursors>,
        point: Option<&'a RetentionPoint>,
        last: Seq,
    ) -> Result<Option<&'a RetentionPoint>> {
        if self.running.as_ref().is_some_and(|(thread, _)| thread.is_finished()) {
            self.join(replica)?;
        }
        if let Some(selected) = self.filter.select(replica, cursors, point) {
            self.cursors = Some(selected);
        }
        if !self.has_begun {
            Handover::of(&replica.consumers()).settle_leader_cursors()?;
        }
        // A full disk ends the session, and the first update of the next one has the point again.
        let may_defer = self.has_begun && replica.is_complete();
        self.has_begun = true;
        if self.running.is_some() {
            self.point = point.cloned().or(self.point.take());
            return Ok(None);
        } else if may_defer && let Some(thread) = self.start(replica) {
            self.running = Some((thread, point.cloned().or(self.point.take())));
            self.cursors = None;
            self.point = None;
            return Ok(None);
        }
        // On a full disk, only a retention point frees space, so it must not wait for anything that
        // needs space: the batches, the name, or the cursor of a new consumer.
        if replica.is_complete() && point.is_some_and(|point| point.valid_from <= last) {
            self.point = point.cloned();
        }
        self.store_now(replica)?;
        Ok(point)
    }

    /// Starts to store the cursors, if there are any and a thread can do it.
    fn start(&self, replica: &Replica) -> Option<JoinHandle<Result<()>>> {
        let cursors = self.cursors.clone()?;
        let consumers = replica.consumers();
        if consumers.stored().is_simulated() {
            return None;
        }
        let thread = thread::Builder::new().name("ringwal-cursors".to_owned());
        thread.spawn(move || Handover::of(&consumers).store_leader_cursors(&cursors)).ok()
    }

    /// Stores and applies everything that has arrived.
    pub(super) fn finish(&mut self, replica: &mut Replica) -> Result<()> {
        if let Some(newest) = self.filter.rest() {
            self.cursors = Some(newest);
        }
        self.store_now(replica)
    }

    fn store_now(&mut self, replica: &mut Replica) -> Result<()> {
        // After a failure the point is dropped, so that no later call applies it without cursors.
        let joined = self.join(replica);
        let cursors = self.cursors.take();
        let point = self.point.take();
        joined?;
        let stored = match cursors {
            Some(cursors) => Handover::of(&replica.consumers()).store_leader_cursors(&cursors),
            None => Ok(()),
        };
        apply(replica, stored, point)
    }

    fn join(&mut self, replica: &mut Replica) -> Result<()> {
        let Some((thread, point)) = self.running.take() else { return Ok(()) };
        let stored = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        apply(replica, stored, point)
    }
}

/// Applies a point after its cursors. If the disk is full, only new consumers are missing.
fn apply(replica: &mut Replica, stored: Result<()>, point: Option<RetentionPoint>) -> Result<()> {
    if let (Ok(()) | Err(Error::NoSpace { .. }), Some(point)) = (&stored, point) {
        replica.retain(&point)?;
    }
    stored.map_err(|error| error.or_no_space(replica.dir().to_path_buf(), 0))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::io::{SimDisk, SimFault};
    use crate::{ConsumerOptions, Log};

    #[test]
    fn a_session_stores_a_cursor_again_that_is_only_in_the_cache() {
        let builder = || Log::builder("sim").segment_bytes(64 << 10);
        let log = builder().disk(&SimDisk::new(0)).open().unwrap();
        log.append("one").unwrap();
        let mut consumer = log.consumer("billing").unwrap();
        let old = log.consumers().cursors_for("copy").unwrap();
        let record = consumer.next_timeout(Duration::ZERO).unwrap().unwrap();
        consumer.commit(record.position()).unwrap();
        let new = log.consumers().cursors_for("copy").unwrap();
        let session = |replica: &mut Replica, cursors: &Cursors| {
            Retention::default().defer(replica, Some(cursors.clone()), None, Seq::NONE)
        };
        for seed in 0..400 {
            let disk = SimDisk::new(seed);
            let mut replica = builder().disk(&disk).replica().unwrap();
            replica.create(log.consumers().identity().unwrap(), Seq::FIRST).unwrap();
            session(&mut replica, &old).unwrap();
            disk.fail_at(seed % 50, SimFault::Errno(5));
            let _may_fail = session(&mut replica, &new);
            disk.heal();
            session(&mut replica, &new).unwrap();
            let stored = builder().disk(&disk.crash()).consumers().cursors_for("other").unwrap();
            assert_eq!(stored["billing"].unwrap().seq, 1, "seed {seed}");
        }
    }

    #[test]
    fn a_point_waits_for_the_cursors_before_it_and_an_update_does_not() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path().join("log")).unwrap();
        let last = log.append("one").unwrap();
        log.checkpoint(last, "").unwrap();
        drop(log.consumer("billing").unwrap());
        let mut feed = log.consumers().feed("copy", ConsumerOptions::new(), None).unwrap();
        let update = feed.next(Duration::ZERO).unwrap();
        let mut replica = Log::builder(dir.path().join("copy")).replica().unwrap();
        replica.create(log.consumers().identity().unwrap(), Seq::FIRST).unwrap();
        replica.append(&update.batches.unwrap()).unwrap();
        let cursors = || log.consumers().cursors_for("copy").ok();
        let has_point = |it: &Replica| it.consumers().state().unwrap().checkpoint.is_some();

        let mut retention = Retention { has_begun: true, ..Retention::default() };
        retention.defer(&mut replica, cursors(), None, last).unwrap();
        let (stores, _) = retention.running.take().expect("a thread stores the cursors");
        let (release, held) = crossbeam_channel::bounded::<()>(0);
        let slow = thread::spawn(move || held.recv().map_or_else(|_| stores.join().unwrap(), Ok));
        retention.running = Some((slow, None));
        let point = retention.defer(&mut replica, cursors(), update.point.as_ref(), last).unwrap();
        assert!(point.is_none() && !has_point(&replica));
        drop(release);
        retention.finish(&mut replica).unwrap();
        assert!(has_point(&replica));
        assert!(replica.consumers().cursors_for("copy").unwrap().contains_key("billing"));
    }
}
