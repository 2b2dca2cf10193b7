//! The two logs of the model: the real queue with its threads imitated, and the reference.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::world::{Append, ModelLog, WAKE, World};
use crate::engine::commit::owner::{Role, Taker};
use crate::engine::commit::policy::SHORT_FLUSH;
use crate::engine::commit::policy::long_runs::{LongRuns, Run, RunMode};
use crate::engine::commit::queue::batch::{Arrival, Finished, QueuedBatch};
use crate::engine::commit::queue::limits::Limits;
use crate::engine::commit::queue::{Next, WriteQueue};
use crate::engine::commit::tests::{finished, of_a_task, queue_with, segments_of};
use crate::engine::supply::SupplyConfig;
use crate::format::layout::Layout;

/// A writer thread that writes all waiting records, syncs, and repeats.
#[derive(Default)]
pub(super) struct Reference {
    waiting: Vec<Append>,
    is_awake: bool,
}

impl ModelLog for Reference {
    /// The writer runs, and has made these appends durable.
    type Event = Vec<Append>;

    fn append(&mut self, append: Append, world: &mut World<Vec<Append>>) {
        self.waiting.push(append);
        if !std::mem::replace(&mut self.is_awake, true) {
            world.schedule(world.now + WAKE, Vec::new());
        }
    }

    fn handle(&mut self, durable: Vec<Append>, world: &mut World<Vec<Append>>) {
        durable.into_iter().for_each(|append| world.acknowledge(append));
        self.is_awake = !self.waiting.is_empty();
        if self.is_awake {
            let done = world.flush(self.waiting.iter().map(Append::bytes).sum());
            world.schedule(done, std::mem::take(&mut self.waiting));
        }
    }
}

/// The pipeline's limit of writes in flight.
const SLOTS: usize = 4;

pub(super) enum Event {
    Ring,
    /// The ring thread's timer with this number. Only the latest one counts.
    Timer(u64),
    /// An appender looks at the batch that begins with this record.
    Leader(u64),
    Flushed {
        batches: Vec<QueuedBatch>,
        started: Instant,
        /// Set if the write has reached new blocks.
        run: Option<Run>,
    },
}

pub(super) struct Ringwal {
    queue: WriteQueue,
    epoch: Instant,
    /// The appends that wait for capacity.
    blocked: VecDeque<Append>,
    /// The appends after `durable_seq`, and whether each is synced.
    pending: VecDeque<(Append, bool)>,
    durable_seq: u64,
    writes: usize,
    /// A leader is writing, and holds the committer's lock.
    is_led: bool,
    timer: u64,
    is_disk_slow: bool,
    layout: Layout,
    long_runs: LongRuns,
    /// A write with zeros is in flight, so no other may start (Z1).
    writes_zeros: bool,
}

impl Ringwal {
    pub(super) fn new(limits: Limits) -> Ringwal {
        let endless = SupplyConfig { first_segment_bytes: 1 << 40, ..segments_of(1 << 40) };
        let mut queue = queue_with(limits, endless);
        let epoch = Instant::now();
        assert!(matches!(queue.take(epoch, Taker::Ring), Next::Nothing));
        Ringwal {
            queue,
            epoch,
            blocked: VecDeque::new(),
            pending: VecDeque::new(),
            durable_seq: 0,
            writes: 0,
            is_led: false,
            timer: 0,
            is_disk_slow: true,
            layout: Layout::new(4096, false),
            long_runs: LongRuns::new(RunMode::Never),
            writes_zeros: false,
        }
    }

    /// A log that never reuses a block.
    pub(super) fn growing(limits: Limits, mode: RunMode) -> Ringwal {
        let mut log = Ringwal { long_runs: LongRuns::new(mode), ..Ringwal::new(limits) };
        log.layout.set_never_written(0..u64::MAX);
        log
    }

    fn now(&self, world: &World<Event>) -> Instant {
        self.epoch + Duration::from_nanos((world.now * 1e3) as u64)
    }

    fn wake_at(&self, time: Instant, event: Event, world: &mut World<Event>) {
        world.schedule((time - self.epoch).as_secs_f64() * 1e6 + WAKE, event);
    }

    fn oldest_seq(&self) -> Option<u64> {
        self.queue.oldest().map(|batch| batch.first_seq)
    }

    /// Pushes the blocked appends, as far as the queue has capacity.
    fn admit(&mut self, world: &mut World<Event>) {
        let now = self.now(world);
        while let Some(&append) = self.blocked.front() {
            let arrival = Arrival { waits: append.blocks(), ..of_a_task(append.bytes()) };
            let Ok(placed) = self.queue.push(arrival, || now, |_| ()) else { return };
            self.blocked.pop_front();
            self.pending.push_back((append, false));
            let first_seq = self.oldest_seq().unwrap();
            match placed.role {
                Role::Follow => {}
                Role::WakeRing => self.wake_at(now, Event::Ring, world),
                Role::Lead => world.schedule(world.now, Event::Leader(first_seq)),
                Role::LeadAt(time) => self.wake_at(time, Event::Leader(first_seq), world),
            }
        }
    }

    /// As `Committer::dispatch`.
    fn dispatch(&mut self, world: &mut World<Event>) {
        if self.is_led || self.writes_zeros {
            return;
        }
        self.timer += 1;
        let now = self.now(world);
        let mut open = None;
        let mut writes: Vec<Vec<QueuedBatch>> = Vec::new();
        loop {
            match self.queue.take_or_join(&mut open, self.writes + writes.len() < SLOTS, now) {
                Next::Batch(batch) if batch.load.flushes > 0 => writes.push(vec![batch]),
                Next::Batch(batch) => writes.last_mut().unwrap().push(batch),
                Next::NotBefore(time) => break self.wake_at(time, Event::Timer(self.timer), world),
                Next::Nothing => break,
            }
        }
        writes.into_iter().for_each(|batches| self.write(batches, world));
    }

    /// As `Shared::lead`.
    fn lead(&mut self, first_seq: u64, world: &mut World<Event>) {
        if self.oldest_seq() != Some(first_seq) {
            return;
        }
        match self.queue.take(self.now(world), Taker::Leader) {
            Next::Batch(batch) => {
                self.is_led = true;
                self.write(vec![batch], world);
            }
            Next::NotBefore(time) => self.wake_at(time, Event::Leader(first_seq), world),
            Next::Nothing => panic!("a leader was chosen during a flush"),
        }
    }

    fn write(&mut self, batches: Vec<QueuedBatch>, world: &mut World<Event>) {
        self.writes += 1;
        let bytes = batches.iter().map(|batch| batch.end).sum();
        let (offset, run_bytes) = (self.layout.end(), self.long_runs.run_bytes(self.is_disk_slow));
        let buffer_bytes = batches.iter().map(|batch| batch.buf.len()).sum();
        let parts = self.layout.write(offset..offset + bytes as u64, true, run_bytes, buffer_bytes);
        let run = Run { batch_bytes: parts.taken_bytes, zero_bytes: parts.zeros.len() };
        let (done, run) = if parts.has_new_blocks {
            self.writes_zeros |= parts.overlaps_next();
            (world.flush_new_blocks(parts.len()), Some(run))
        } else {
            (world.flush(bytes), None)
        };
        world.schedule(done, Event::Flushed { batches, started: self.now(world), run });
    }

    fn complete(&mut self, batches: Vec<QueuedBatch>, started: Instant, world: &mut World<Event>) {
        self.writes -= 1;
        let now = self.now(world);
        let (mut offers_lead, is_disk_slow) = (false, self.is_disk_slow);
        for batch in batches {
            for seq in batch.first_seq..=batch.last_seq() {
                self.pending[(seq - self.durable_seq - 1) as usize].1 = true;
            }
            let finished = Finished { is_disk_slow, ..finished(batch, now - started) };
            offers_lead = self.queue.finish(finished, now).is_some();
        }
        self.is_disk_slow &= now - started >= SHORT_FLUSH;
        while let Some(&(append, true)) = self.pending.front() {
            self.pending.pop_front();
            self.durable_seq += 1;
            world.acknowledge(append);
        }
        if !std::mem::take(&mut self.is_led) {
            self.dispatch(world);
        } else if let Some(first_seq) = self.oldest_seq() {
            let next = if offers_lead { Event::Leader(first_seq) } else { Event::Ring };
            self.wake_at(now, next, world);
        }
        self.admit(world);
    }
}

impl ModelLog for Ringwal {
    type Event = Event;

    fn append(&mut self, append: Append, world: &mut World<Event>) {
        self.blocked.push_back(append);
        self.admit(world);
    }

    fn handle(&mut self, event: Event, world: &mut World<Event>) {
        match event {
            Event::Timer(number) if number != self.timer => {}
            Event::Ring | Event::Timer(_) => self.dispatch(world),
            Event::Leader(first_seq) => self.lead(first_seq, world),
            Event::Flushed { batches, started, run } => {
                if let Some(run) = run {
                    let now = self.now(world);
                    self.writes_zeros &= run.zero_bytes == 0;
                    self.long_runs.completed(run, now - started, now);
                }
                self.complete(batches, started, world);
            }
        }
    }
}
