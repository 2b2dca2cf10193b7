//! Ages and times under a wall clock that is wrong.

use std::time::Duration;

use crate::clock::SimClock;
use crate::io::{SimFault, Storage};
use crate::replication::History;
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

    /// Cuts the power under `log`.
    fn crash(&mut self, log: Log) {
        self.disk = self.disk.crash();
        drop(log);
        self.reboot();
    }

    fn open(&self) -> Log {
        let retention = Retention::new().age(WEEK).beyond_checkpoint(true);
        Log::builder("sim").retention(retention).disk(&self.disk).open().unwrap()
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
    drop(Log::builder("sim").disk(&machine.disk).open().unwrap());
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
        let open = |it: &Machine| Log::builder("sim").disk(&it.disk).open().unwrap();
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

#[test]
fn a_consumer_that_has_just_committed_is_not_idle_whichever_way_the_clock_is_set() {
    for (error_days, restarts) in [(-30, false), (-30, true), (30, false), (30, true)] {
        let mut machine = Machine::new(0);
        let open = |it: &Machine| Log::builder("sim").disk(&it.disk).open().unwrap();
        let mut log = open(&machine);
        let mut consumer = log.consumer("active").unwrap();
        (0..2).for_each(|_| write_segment(&log));
        machine.pass(200);
        let position = consumer.next().unwrap().unwrap().position();
        consumer.commit(position).unwrap();
        drop(consumer);
        machine.set_error(error_days);
        if restarts {
            drop(log);
            log = open(&machine);
        }
        assert_eq!(log.truncate_before(Seq::new(3)).unwrap().first_seq, Seq::new(2));
    }
}

#[test]
fn without_a_history_a_last_batch_from_the_future_ages_no_record() {
    let mut machine = Machine::new(0);
    write_segment(&machine.open());
    machine.set_error(30);
    write_segment(&machine.open());
    Storage::remove(&machine.disk, "history").unwrap();
    machine.set_error(0);
    let log = machine.open();
    assert_eq!(retained(&log), 1);
    machine.pass(169);
    assert_eq!(retained(&log), 3);
}

#[test]
fn an_uptime_that_the_wall_clock_contradicts_counts_as_an_eighth_of_the_limit_at_most() {
    let mut machine = Machine::new(0);
    write_segment(&machine.open());
    // A clone of the machine has the same boot id, has been up for longer, and is a day behind.
    machine.pass(30 * 24);
    machine.set_error(-31);
    let log = machine.open();
    machine.pass(146);
    assert_eq!(retained(&log), 1);
    machine.pass(2);
    assert_eq!(retained(&log), 2);
}

#[test]
fn a_stored_step_ages_no_record_after_a_power_cut() {
    for (during, after) in [(30, 30), (30, 0), (-30, -30), (-30, 0)] {
        let mut machine = Machine::new(0);
        let log = machine.open();
        write_segment(&log);
        machine.set_error(during);
        log.append("after the step").unwrap();
        machine.crash(log);
        machine.set_error(after);
        let log = machine.open();
        machine.pass(167);
        assert_eq!(retained(&log), 1, "{during}, {after}");
        machine.pass(2);
        assert_eq!(retained(&log), 3, "{during}, {after}");
    }
}

/// For each record of `log`: its wall-clock time by `history`, and the earliest and latest that it
/// may have, in days from the real time.
fn days(log: &Log, history: &History) -> Vec<[i64; 3]> {
    let real = std::time::UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64;
    let days =
        |nanos: u64| (nanos.wrapping_sub(real) as i64 / 1_000_000_000 + DAY / 2).div_euclid(DAY);
    let of = |record: crate::Result<crate::Record>| {
        let record = record.unwrap();
        let (time, possible) = history.wall_time_of(record.seq(), record.time_nanos()).unwrap();
        [time, *possible.start(), *possible.end()].map(days)
    };
    log.reader().unwrap().map(of).collect()
}

#[test]
fn a_record_has_the_time_of_the_wall_clock_and_is_doubted_if_a_later_clock_differs() {
    for (errors, expected) in [
        ([0, 0, 0], [[0, 0, 0], [0, 0, 0], [0, 0, 0]]),
        ([-3, 0, 0], [[-3, -3, 0], [0, 0, 0], [0, 0, 0]]),
        ([3, 0, 0], [[3, 0, 3], [0, 0, 0], [0, 0, 0]]),
        ([-5, -2, 0], [[-5, -5, 0], [-2, -2, 0], [0, 0, 0]]),
        ([0, 3, 0], [[0, 0, 0], [0, 0, 0], [0, 0, 0]]),
        ([0, -3, 0], [[0, 0, 0], [0, 0, 0], [0, 0, 0]]),
    ] {
        let mut machine = Machine::new(errors[0]);
        let log = machine.open();
        for error in errors {
            machine.set_error(error);
            log.append("a record").unwrap();
        }
        machine.crash(log);
        let log = machine.open();
        assert_eq!(days(&log, &log.consumers().history().unwrap()), expected, "{errors:?}");
    }
}

#[test]
fn the_records_of_a_boot_with_a_wrong_clock_are_doubted() {
    for error in [-3, 3] {
        let mut machine = Machine::new(0);
        for error in [0, error, 0] {
            machine.set_error(error);
            machine.reboot();
            // No age limit caps the gap.
            let retention = Retention::new().age(100 * WEEK);
            let builder = Log::builder("sim").retention(retention);
            builder.disk(&machine.disk).open().unwrap().append("a record").unwrap();
        }
        let log = machine.open();
        let days = days(&log, &log.consumers().history().unwrap());
        assert_eq!(days[1], [error, error.min(0), error.max(0)]);
        assert!(days[0][0] == 0 && days[2][0] == 0, "{days:?}");
    }
}

#[test]
fn a_step_that_no_batch_follows_is_stored_at_close_and_seen_before() {
    let mut machine = Machine::new(-3);
    let log = machine.open();
    log.append("a record").unwrap();
    machine.set_error(0);
    assert_eq!(days(&log, &log.consumers().history().unwrap()), [[-3, -3, 0]]);
    log.close().unwrap();
    machine.reboot();
    let log = Log::builder("sim").retention(Retention::new().age(100 * WEEK));
    let log = log.disk(&machine.disk).open().unwrap();
    assert_eq!(days(&log, &log.consumers().history().unwrap()), [[-3, -3, 0]]);
}

#[test]
fn a_step_back_after_a_longer_pause_casts_doubt_before_it_is_stored() {
    let mut machine = Machine::new(3);
    let log = machine.open();
    log.append("a record").unwrap();
    machine.pass(100);
    machine.set_error(0);
    assert_eq!(days(&log, &log.consumers().history().unwrap()), [[3, 0, 3]]);
}

#[test]
fn no_fault_while_a_step_is_stored_loses_a_record_or_the_history() {
    for fault in [SimFault::PowerCut, SimFault::Errno(5), SimFault::Errno(28)] {
        for at in 0..16 {
            let mut machine = Machine::new(-30);
            let log = machine.open();
            write_segment(&log);
            log.append("before the step").unwrap();
            machine.set_error(0);
            machine.disk.fail_at(at, fault);
            let acknowledged = log.append("after the step").unwrap_or(Seq::new(2));
            machine.crash(log);
            let log = machine.open();
            assert!(log.durable_seq() >= acknowledged && retained(&log) == 1, "{fault} at {at}");
            assert_eq!(log.consumers().history().unwrap().epochs().len(), 2, "{fault} at {at}");
        }
    }
}

#[test]
fn a_step_that_could_not_be_stored_is_stored_at_close() {
    for at in 0..16 {
        let mut machine = Machine::new(-3);
        let log = machine.open();
        log.append("before the step").unwrap();
        repeat_while!(log.step());
        machine.set_error(0);
        machine.disk.fail_at(at, SimFault::Errno(5));
        let appended = log.append("after the step");
        machine.disk.heal();
        if appended.and(log.close()).is_ok() {
            machine.reboot();
            let log = machine.open();
            assert_eq!(days(&log, &log.consumers().history().unwrap())[1], [0; 3], "{at}");
        }
    }
}

#[test]
fn a_replica_receives_a_step_and_a_promotion_keeps_it() {
    let mut machine = Machine::new(-3);
    let (log, disk) = (machine.open(), SimDisk::new(2));
    let mut feed = log.consumers().feed("copy", ConsumerOptions::new(), None).unwrap();
    let mut replica = Log::builder("sim").disk(&disk).replica().unwrap();
    replica.create(log.consumers().identity().unwrap(), Seq::FIRST).unwrap();
    for error in [-3, 0] {
        machine.set_error(error);
        let seq = log.append("a record").unwrap();
        let update = feed.next(Duration::ZERO).unwrap();
        replica.adopt_history(feed.history(), seq.prev()).unwrap();
        replica.append(&update.batches.unwrap()).unwrap();
        replica.sync().unwrap();
        update.point.iter().for_each(|point| replica.retain(point).unwrap());
    }
    replica.promote(u64::MAX).unwrap();
    machine.reboot();
    let log = Log::builder("sim").disk(&disk).open().unwrap();
    assert_eq!(days(&log, &log.consumers().history().unwrap()), [[-3, -3, 0], [0, 0, 0]]);
}
