//! The clocks of a simulated machine, and the log time that a log may derive from them.

use std::time::Duration;

use ringwal::io::sim::SimClock;
use ringwal::{Log, Seq, SimDisk};

use super::model::{Broken, ensure};
use support::rng::Rng;

/// Time passes, and clocks are wrong, by whole ticks. A run itself takes far less than one.
pub(super) const TICK: Duration = Duration::from_hours(1);

#[derive(Debug)]
pub(super) struct Clocks {
    clock: SimClock,
    /// Log time, in ticks.
    pub(super) now: u64,
    /// The log may not have stored the last step.
    pub(super) has_unstored_step: bool,
    /// What has happened since the log was last opened.
    was_set: bool,
    was_set_back: bool,
    has_rebooted: bool,
}

impl Clocks {
    pub(super) fn new() -> Clocks {
        let clock = SimClock { boot: Some(1), ..SimClock::default() };
        clock.set();
        let (has_unstored_step, was_set, was_set_back, has_rebooted) = Default::default();
        Clocks { clock, now: 0, has_unstored_step, was_set, was_set_back, has_rebooted }
    }

    pub(super) fn pass(&mut self, ticks: u32) {
        self.now += u64::from(ticks);
        self.clock.uptime += TICK * ticks;
        self.clock.set();
    }

    /// Sets the wall clock, or suspends the machine, which stops only the monotonic clock.
    pub(super) fn step(&mut self, rng: &mut Rng) -> i64 {
        let size = TICK.as_secs() as i64 * rng.pick(&[1, 3, 1000]);
        let seconds = rng.pick(&[size, size, -size, -self.clock.wall_seconds]);
        self.clock.wall_seconds += seconds;
        self.clock.set();
        (self.has_unstored_step, self.was_set) = (true, true);
        self.was_set_back |= seconds < 0;
        seconds
    }

    pub(super) fn reboot(&mut self) {
        self.clock.boot = self.clock.boot.map(|boot| boot + 1);
        self.clock.set();
        self.has_rebooted = true;
    }

    /// Checks the log time of a log that was just opened, and adopts it. `last` is its last record
    /// and the log time of that, if it has one.
    pub(super) fn opened(
        &mut self,
        disk: &SimDisk,
        last: Option<(u64, u64)>,
    ) -> Result<(), Broken> {
        let may_lose = self.was_set_back || self.was_set && self.has_rebooted;
        let may_gain = self.has_unstored_step && self.has_rebooted;
        (self.has_unstored_step, self.was_set, self.was_set_back, self.has_rebooted) =
            Default::default();
        let Some((seq, written)) = last.filter(|_| may_lose) else { return Ok(()) };
        let (log, seq) = (Log::builder("sim").disk(disk).consumers(), Seq::new(seq));
        let time_nanos = log.position(seq).unwrap().unwrap().time_nanos();
        let age = log.history().unwrap().age_of(seq, time_nanos);
        let now = written + (age + TICK / 2).as_secs() / TICK.as_secs();
        ensure!(now <= self.now || may_gain, "log time is {now}, not {}", self.now);
        self.now = now;
        Ok(())
    }
}

impl Drop for Clocks {
    fn drop(&mut self) {
        SimClock::default().set();
    }
}
