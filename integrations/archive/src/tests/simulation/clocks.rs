//! Time that passes, wall clocks that are set wrongly, and the age limit.

use std::time::Duration;

use ringwal::io::sim::SimClock;
use ringwal::{Log, Result};

use super::machine::Open;
use super::{Event, STANDBY, World};

/// The age limit of a history whose clocks jump.
pub(super) const AGE: Duration = Duration::from_hours(24);

/// A moment in a history.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Moment {
    /// The real time since the history began.
    time: Duration,
    /// The number of opens so far that had to rely on a wall clock which may have been set.
    doubts: u32,
}

/// A machine's clock.
#[derive(Clone, Copy, Default)]
pub(super) struct Clock {
    pub(super) error_seconds: i64,
    /// The id of the boot; 0 while the machine is off.
    pub(super) boot: u64,
    /// The boot and the error with which this machine last opened its log for writing.
    pub(super) opened: Option<(u64, i64)>,
}

#[derive(Default)]
pub(super) struct Time {
    pub(super) now: Moment,
    /// The machine whose clock the thread shows.
    pub(super) shown: usize,
    has_jumped: bool,
}

impl World {
    /// Makes the thread see the clock of machine `at`.
    pub(super) fn show_clock(&mut self, at: usize) {
        let Clock { error_seconds, boot, .. } = self.machines[at].clock;
        let uptime = self.time.now.time;
        SimClock { uptime, wall_seconds: error_seconds, wall_millis: 0, boot: Some(boot) }.set();
        self.time.shown = at;
    }

    /// Lets time pass, or sets the clock of machine `at`, which may be up or down.
    pub(super) fn disturb_clock(&mut self, at: usize) {
        if self.rng.percent(50) {
            self.time.now.time += AGE * self.rng.pick(&[1, 4, 7, 12]) / 10;
        } else {
            let seconds = self.rng.pick(&[0, 5, 3600, 2 * 86_400, 90 * 86_400]);
            self.machines[at].clock.error_seconds = seconds * self.rng.pick(&[1, -1]);
            self.time.has_jumped = true;
            self.count(Event::ClockSet);
        }
        let error_seconds = self.machines[at].clock.error_seconds;
        note!(self, "at {:?}, the clock of {at} is off by {error_seconds} s", self.time.now);
        self.show_clock(self.time.shown);
    }

    /// Call this before machine `at` opens its log for writing.
    pub(super) fn note_open(&mut self, at: usize) {
        let clock = &mut self.machines[at].clock;
        let before = clock.opened.replace((clock.boot, clock.error_seconds));
        let is_sure = before.is_some_and(|it| it.0 == clock.boot || it.1 == clock.error_seconds);
        self.time.now.doubts += u32::from(self.time.has_jumped && !is_sure);
    }

    /// Applies the age limit, and checks the age of the records that it frees.
    pub(super) fn expire(&mut self, at: usize, log: &Log) -> Option<Result<()>> {
        let (first, now) = (self.machines[at].first, self.time.now);
        let outcome = self.run(at, |_| log.apply_retention().map(drop));
        let machine = &self.machines[at];
        // Only the history shows that a log's older records have wrong times.
        if !self.faults.clocks || self.faults.forgets || machine.first == first {
            return outcome;
        }
        let freed = self.tree.path(self.tree.at(machine.tip, machine.first - 1));
        for record in freed.map(|id| &self.tree[id]).take_while(|it| it.seq >= first) {
            let Moment { time, doubts } = record.written;
            // The history itself takes some time, and a log ignores an error below one second.
            let doubt = AGE / 8 * (now.doubts - doubts) + Duration::from_mins(10);
            assert!(
                now.time - time + doubt >= AGE,
                "7: record {} of {:?} expires at {now:?}",
                record.seq,
                record.written
            );
        }
        self.count(Event::Expired);
        outcome
    }

    /// Whatever the clocks have done, every record expires once no consumer holds it.
    pub(super) fn assert_records_expire(&mut self) {
        let at = self.rng.below(STANDBY as u64) as usize;
        let at = if self.machines[at].is_writer() { at } else { self.leader };
        self.machines[at].stop(false);
        self.boot(at);
        let Open::Raw(log) = &self.service(at).open else { return };
        let (log, consumers) = (log.clone(), log.consumers());
        consumers.list().unwrap().iter().for_each(|it| consumers.remove(&it.name).unwrap());
        self.time.now.time += AGE + Duration::from_mins(10);
        self.show_clock(at);
        let first_seq = log.apply_retention().unwrap().first_seq;
        assert!(first_seq > log.written_seq(), "7: a record outlives the age limit");
    }
}
