//! Poisons the log soon after another program has deleted, replaced or emptied its files, or a
//! second writer has opened them.
//!
//! Writes and syncs of such a file succeed, so the commit path never notices. This looks at the
//! files on a timer instead, and opens none for writing. On the same timer, a full log looks for
//! space.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::commit::committer::Shared;
use crate::engine::for_readers::truncations::CutMark;
use crate::engine::manifest::state_file::StateFile;
use crate::error::Result;
use crate::io::Storage;
use crate::segment::sample::{SAMPLED_SEGMENTS_MAX, Sample, SampleCheck};
use crate::sync::Mutex;

/// The time between the starts of two checks of all files.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A long log is checked in steps of about half a millisecond, because an install or a
/// requested proof waits meanwhile. That covers 10,000 segments a second.
const STEP_SEGMENTS: usize = 500;
const STEP_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct FileCheck {
    storage: Arc<dyn Storage>,
    state: Arc<Mutex<StateFile>>,
    batches: BatchCheck,
    /// When the next check of all files begins.
    pass_at: Instant,
    /// When the next step is due; `None` once the log has ended.
    due_at: Option<Instant>,
}

impl FileCheck {
    pub(super) fn new(
        storage: Arc<dyn Storage>,
        state: Arc<Mutex<StateFile>>,
        batches: BatchCheck,
    ) -> FileCheck {
        let pass_at = Instant::now() + CHECK_INTERVAL;
        FileCheck { storage, state, batches, pass_at, due_at: Some(pass_at) }
    }

    /// Returns when to call again, if ever. The caller must hold no lock.
    pub(super) fn run_if_due(&mut self, shared: &Shared) -> Option<Instant> {
        let now = Instant::now();
        if self.due_at.take_if(|due_at| *due_at <= now).is_none() || shared.check().is_err() {
            return self.due_at;
        }
        // A second writer also trims and removes files, so this comes first to name the cause.
        let mut checked =
            self.require_sole_writer().and_then(|()| self.storage.check_present(STEP_SEGMENTS));
        if self.pass_at <= now && checked.is_ok() {
            checked = self.batches.run(shared, &*self.storage).and(checked);
            self.pass_at = now + CHECK_INTERVAL;
            if shared.emergency.lack_one(&*self.storage) {
                shared.queue().supply.request_emergency_segments();
                shared.wake_ring();
            }
            self.give_up_linked_spares(shared);
            shared.look_for_space();
        }
        let checked = shared.or_poison(checked);
        let next = |is_over| if is_over { self.pass_at } else { Instant::now() + STEP_INTERVAL };
        self.due_at = checked.ok().map(next);
        self.due_at
    }

    fn require_sole_writer(&self) -> Result<()> {
        match self.state.try_lock() {
            Some(file) => file.require_sole_writer(),
            // The thread that has the lock makes the same check before it writes.
            None => Ok(()),
        }
    }

    /// An install replaces a linked spare too, but that frees no disk space, and its records have
    /// their numbers by then. A full disk would poison the log instead of refusing an append.
    fn give_up_linked_spares(&self, shared: &Shared) {
        let files = shared.queue().supply.ready_files();
        for file in files {
            let name = shared.queue().supply.name(file);
            if !self.storage.is_shared(&name) {
                continue;
            }
            let mut queue = shared.queue();
            // A permit may rely on the spare.
            if !queue.has_permits() {
                queue.supply.give_up(file);
                drop(queue);
                shared.wake_ring();
            }
        }
    }
}

/// Reads back batches of a log that other threads append to and truncate meanwhile.
#[derive(Clone)]
pub(crate) struct BatchCheck {
    samples: SampleCheck,
    /// The newest batch at the last run, which may have been in flight then.
    last_taken: Option<Sample>,
    /// The cuts before the last run.
    cuts: CutMark,
}

impl BatchCheck {
    pub(crate) fn new(samples: SampleCheck) -> BatchCheck {
        BatchCheck { samples, last_taken: None, cuts: CutMark::default() }
    }

    /// The caller may hold no lock but that of `state`.
    pub(crate) fn run(&mut self, shared: &Shared, storage: &dyn Storage) -> Result<()> {
        let cuts = shared.truncations.mark();
        if let Some(seq) = shared.truncations.left_since(self.cuts) {
            self.samples.cut(seq);
            self.last_taken = None;
        }
        self.cuts = cuts;
        let earlier = std::mem::replace(&mut self.last_taken, shared.queue().last_taken);
        // Under steady appends, the newest batch is always in flight.
        let is_written = |sample: &Sample| sample.first_seq <= shared.watermarks.written();
        let Some(newest) = self.last_taken.into_iter().chain(earlier).find(is_written) else {
            return Ok(());
        };
        let listed = shared.segments();
        let segments = listed.iter().rev().map(|segment| segment.first_seq.get());
        let segments = segments.skip_while(|&segment| segment > newest.segment);
        let segments: Vec<_> = segments.take(SAMPLED_SEGMENTS_MAX).collect();
        drop(listed);
        // A cut is counted, and a freed segment leaves the list, before any file changes.
        let is_live = |sample: Sample| {
            let first_seq = shared.segments().first().map(|first| first.first_seq.get());
            first_seq.is_some_and(|first_seq| first_seq <= sample.segment)
                && shared.truncations.left_since(cuts).is_none_or(|seq| sample.first_seq <= seq)
        };
        self.samples.is_direct = !shared.is_cached();
        self.samples.run(storage, newest, segments, is_live)
    }
}
