//! A virtual clock, and the clients and the disk around a log. All times are in microseconds.

use std::collections::BTreeMap;

use super::Dice;
use super::disk::{Backlog, Disk};

/// The time that a woken thread needs before it runs.
pub(super) const WAKE: f64 = 10.0;

const FEED_BYTES: usize = 16_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Clients {
    /// The number of blocking threads, and their mean pause between appends, in syncs.
    Threads(u32, f64),
    /// The number of tasks, which never pause, and the size of their records.
    Tasks(u32, usize),
    /// The number of independent arrivals per sync.
    Arrivals(f64),
    /// This many MB/s, in independent arrivals of [`FEED_BYTES`].
    Feed(f64),
}

impl Clients {
    fn is_independent(self) -> bool {
        matches!(self, Clients::Arrivals(_) | Clients::Feed(_))
    }
}

/// A stretch of a run, with its length in syncs.
#[derive(Clone, Copy)]
pub(super) struct Phase<'a> {
    pub(super) disk: Disk,
    pub(super) load: &'a [Clients],
    pub(super) syncs: u32,
}

#[derive(Clone, Copy)]
pub(super) struct Append {
    client: Clients,
    at: f64,
}

impl Append {
    pub(super) fn bytes(&self) -> usize {
        match self.client {
            Clients::Tasks(_, bytes) => bytes,
            Clients::Feed(_) => FEED_BYTES,
            Clients::Threads(..) | Clients::Arrivals(_) => 100,
        }
    }

    pub(super) fn blocks(&self) -> bool {
        matches!(self.client, Clients::Threads(..))
    }
}

/// A log under test, with its threads.
pub(super) trait ModelLog {
    type Event;

    fn append(&mut self, append: Append, world: &mut World<Self::Event>);
    fn handle(&mut self, event: Self::Event, world: &mut World<Self::Event>);
}

enum Event<E> {
    Client(Clients),
    Log(E),
}

/// The results of a phase.
#[derive(Clone, Copy, Debug)]
pub(super) struct Figures {
    pub(super) mean: f64,
    pub(super) p99: f64,
    pub(super) writes: f64,
}

pub(super) struct World<E> {
    pub(super) now: f64,
    /// By the bits of the time, which sort as the time does, and then in order of insertion.
    events: BTreeMap<(u64, u64), Event<E>>,
    inserted: u64,
    disk: Disk,
    backlog: Backlog,
    /// Separate, so that each log meets the same arrivals.
    disk_dice: Dice,
    client_dice: Dice,
    /// Acknowledged clients resume one after another, on one CPU.
    cpu_free_at: f64,
    latencies: Vec<f64>,
    writes: u32,
}

impl<E> World<E> {
    pub(super) fn schedule(&mut self, at: f64, event: E) {
        self.insert(at, Event::Log(event));
    }

    fn insert(&mut self, at: f64, event: Event<E>) {
        self.inserted += 1;
        self.events.insert((at.max(self.now).to_bits(), self.inserted), event);
    }

    /// Starts a write and its sync, and returns when they complete.
    pub(super) fn flush(&mut self, bytes: usize) -> f64 {
        self.writes += 1;
        self.backlog.flush(&self.disk, bytes, self.now, &mut self.disk_dice)
    }

    /// Like [`flush`](Self::flush), followed by the file system's journal and its commit block.
    pub(super) fn flush_new_blocks(&mut self, bytes: usize) -> f64 {
        self.flush(bytes) + 2.0 * self.disk.sync()
    }

    pub(super) fn acknowledge(&mut self, append: Append) {
        let work = if append.blocks() { 3.0 } else { 0.4 + append.bytes() as f64 / 5000.0 };
        let resumed = self.cpu_free_at.max(self.now + WAKE) + work;
        self.cpu_free_at = resumed;
        self.latencies.push(resumed - append.at);
        if !append.client.is_independent() {
            self.pause(append.client, resumed);
        }
    }

    /// Schedules the next append of a client.
    fn pause(&mut self, client: Clients, since: f64) {
        let mean = match client {
            Clients::Threads(_, pause) => pause,
            Clients::Tasks(..) => 0.0,
            Clients::Arrivals(rate) => 1.0 / rate,
            Clients::Feed(rate) => FEED_BYTES as f64 / rate / self.disk.sync(),
        };
        let pause = -self.client_dice.uniform().ln() * mean * self.disk.sync();
        self.insert(since + pause, Event::Client(client));
    }

    fn run_phase(&mut self, log: &mut impl ModelLog<Event = E>, phase: &Phase<'_>) -> Figures {
        self.disk = phase.disk;
        let end = self.now + f64::from(phase.syncs) * phase.disk.sync();
        for &client in phase.load {
            let count = match client {
                Clients::Threads(count, _) | Clients::Tasks(count, _) => count,
                Clients::Arrivals(_) | Clients::Feed(_) => 1,
            };
            (0..count).for_each(|_| self.pause(client, self.now));
        }
        let mut appends = 0;
        while let Some(((time, _), event)) = self.events.pop_first() {
            assert!(self.inserted < 10_000_000, "the log's threads spin");
            self.now = f64::from_bits(time);
            match event {
                Event::Log(event) => log.handle(event, self),
                Event::Client(_) if self.now >= end => {}
                Event::Client(client) => {
                    appends += 1;
                    log.append(Append { client, at: self.now }, self);
                    if client.is_independent() {
                        self.pause(client, self.now);
                    }
                }
            }
        }
        let mut latencies = std::mem::take(&mut self.latencies);
        assert_eq!(latencies.len(), appends, "every append is acknowledged");
        Figures {
            mean: latencies.iter().sum::<f64>() / appends as f64,
            p99: *latencies.select_nth_unstable_by(appends * 99 / 100, f64::total_cmp).1,
            writes: f64::from(std::mem::take(&mut self.writes)),
        }
    }
}

/// Runs the phases in turn on one log, and returns the figures of the last.
pub(super) fn run(mut log: impl ModelLog, phases: &[Phase<'_>]) -> Figures {
    let (last, earlier) = phases.split_last().unwrap();
    let mut world = World {
        now: 0.0,
        events: BTreeMap::new(),
        inserted: 0,
        disk: last.disk,
        backlog: Backlog::default(),
        disk_dice: Dice(1),
        client_dice: Dice(2),
        cpu_free_at: 0.0,
        latencies: Vec::new(),
        writes: 0,
    };
    for phase in earlier {
        world.run_phase(&mut log, phase);
    }
    world.client_dice = Dice(3);
    world.run_phase(&mut log, last)
}
