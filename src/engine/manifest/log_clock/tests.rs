//! Age limits under a wall clock that is wrong.

use std::time::Duration;

use crate::clock::SimClock;
use crate::{ConsumerOptions, Log, Retention, Seq, SimDisk};

const DAY: i64 = 86_400;
const WEEK: Duration = Duration::from_hours(7 * 24);

struct Machine {
    disk: SimDisk,
    clock: SimClock,
}

impl Machine {
    fn new(error_days: i64) -> Machine {
        let clock = SimClock { boot: Some(1), ..SimClock::default() };
        let mut machine = Machine { disk: SimDisk::new(1), clock };
        machine.set_error(error_days);
        machine
    }

    fn set_error(&mut self, days: i64) {
        self.clock.wall_seconds = days * DAY;
        self.clock.set();
    }

    fn pass(&mut self, hours: u64) {
        self.clock.uptime += Duration::from_hours(hours);
        self.clock.set();
    }

    fn reboot(&mut self) {
        self.clock.boot = self.clock.boot.map(|boot| boot + 1);
        self.clock.set();
    }

    fn open(&self) -> Log {
        let retention = Retention::new().age(WEEK).beyond_checkpoint(true);
        Log::builder("sim").retention(retention).open_sim(&self.disk).unwrap()
    }
}

/// Applies retention, and returns the first record that is left.
fn retained(log: &Log) -> u64 {
    log.apply_retention().unwrap().first_seq.get()
}

fn write_segment(log: &Log) {
    log.append("a record").unwrap();
    log.rotate().unwrap();
}

#[test]
fn a_record_lasts_for_the_limit_whichever_way_the_clock_is_set() {
    for (before, after) in [(-30, 0), (0, 30), (30, 0), (0, -20_000), (0, 0)] {
        for restarts in [false, true] {
            let mut machine = Machine::new(before);
            let mut log = machine.open();
            write_segment(&log);
            machine.set_error(after);
            for (hours, first_seq) in [(1, 1), (165, 1), (3, 2)] {
                machine.pass(hours);
                if restarts {
                    drop(log);
                    log = machine.open();
                }
                assert_eq!(retained(&log), first_seq, "{before} to {after}, {restarts}");
            }
        }
    }
}

#[test]
fn a_reboot_counts_as_an_eighth_of_the_limit_at_most() {
    let mut machine = Machine::new(0);
    write_segment(&machine.open());
    machine.set_error(400);
    machine.reboot();
    // A tool that opens the log without a limit keeps the last one.
    drop(Log::builder("sim").open_sim(&machine.disk).unwrap());
    let log = machine.open();
    machine.pass(146);
    assert_eq!(retained(&log), 1);
    machine.pass(2);
    assert_eq!(retained(&log), 2);
}

#[test]
fn an_idle_log_expires_on_a_machine_whose_clock_starts_again_at_each_boot() {
    let mut machine = Machine::new(0);
    write_segment(&machine.open());
    for boot in 1..=4 {
        let log = machine.open();
        machine.pass(48);
        assert_eq!(retained(&log), if boot < 4 { 1 } else { 2 });
        drop(log);
        machine.set_error(-2 * boot);
        machine.reboot();
    }
}

#[test]
fn a_correction_outlasts_the_epochs_and_a_cut() {
    let mut machine = Machine::new(-30);
    let log = machine.open();
    (0..3).for_each(|_| write_segment(&log));
    drop(log);
    machine.set_error(30);
    let log = machine.open();
    machine.pass(100);
    log.truncate_after(Seq::FIRST).unwrap();
    write_segment(&log);
    drop(log);
    for _ in 0..260 {
        machine.open().append("another epoch").unwrap();
    }
    let log = machine.open();
    for (hours, first_seq) in [(67, 1), (2, 2), (98, 2), (2, 263)] {
        machine.pass(hours);
        assert_eq!(retained(&log), first_seq);
    }
}

#[test]
fn a_consumer_is_idle_after_its_limit_whichever_way_the_clock_is_set() {
    for (before, after) in [(-30, 0), (0, 30), (400, 0)] {
        let mut machine = Machine::new(before);
        let open = |it: &Machine| Log::builder("sim").open_sim(&it.disk).unwrap();
        let log = open(&machine);
        drop(log.consumers().open_with("slow", ConsumerOptions::new().idle_max(Some(WEEK))));
        write_segment(&log);
        let time_nanos = log.reader().unwrap().next().unwrap().unwrap().time_nanos();
        drop(log);
        machine.set_error(after);
        let log = open(&machine);
        for (hours, percent, segments) in [(84, 50, 0), (85, 100, 1)] {
            machine.pass(hours);
            let age = log.consumers().history().unwrap().age_of(Seq::FIRST, time_nanos);
            assert_eq!(100 * age.as_secs() / WEEK.as_secs(), percent);
            assert_eq!((100.0 * log.consumers().list().unwrap()[0].limit_used) as u64, percent);
            assert_eq!(log.truncate_before(Seq::new(2)).unwrap().segments, segments);
        }
    }
}
