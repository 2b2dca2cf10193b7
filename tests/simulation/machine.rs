//! State machines with power cuts and I/O errors, in the middle of snapshots and between them.

mod copies;
mod full_disk;
mod service;

use std::assert_matches;

use ringwal::machine::Durable;
use ringwal::{Error, MachineError, Result, SimDisk, SimFault};
use support::executor::block_on;
use support::rng::Rng;

use crate::seeds;
use service::{PAGES, Promise, SEGMENT_BYTES, Service, applied_count, command, isolated};

const EIO: SimFault = SimFault::Errno(5);

/// A killed process's disk, with a complete snapshot, an unfinished one, and later commands.
fn used_disk(seed: u64) -> (SimDisk, Promise) {
    let disk = SimDisk::new(seed);
    let service = Service::open(&disk, &Promise::default(), !seed).unwrap();
    (0..PAGES).for_each(|_| service.execute().unwrap());
    service.serve_during(Durable::snapshot).unwrap();
    service.execute().unwrap();
    let abandoned = service.abandon_snapshot();
    assert_matches!(abandoned, Err(Error::Machine(MachineError::Encode { .. })));
    service.serve(8);
    (disk.kill(), service.promise())
}

/// The length of all files.
fn used_bytes(disk: &SimDisk) -> u64 {
    disk.names().iter().map(|name| disk.content(name).unwrap().len() as u64).sum()
}

/// Opens, takes a snapshot and closes under load, and opens again. Stops at the first error.
fn run_and_restart(disk: &SimDisk, promise: &mut Promise, seed: u64) -> Result<()> {
    let service = Service::open(disk, promise, seed)?;
    let outcome = run(&service, disk);
    if let Err(Error::Poisoned(_)) = outcome {
        assert_every_call_fails(&service);
    }
    *promise = service.promise();
    outcome?;
    // A close makes every command durable.
    promise.shown = promise.applied.len();
    Service::open(disk, promise, seed).map(drop)
}

fn run(service: &Service, disk: &SimDisk) -> Result<()> {
    let oldest = disk.names().into_iter().find(|name| name.ends_with(".seg")).unwrap();
    service.serve(8);
    match service.serve_during(Durable::snapshot) {
        Ok(()) => assert!(!disk.names().contains(&oldest), "{oldest} is not freed"),
        // Only reading the snapshot back and listing the consumers fail without stopping the log.
        Err(Error::Io { op: "open" | "stat" | "read" | "list", .. }) => {
            assert!(service.machine.snapshot_failure().is_some());
        }
        Err(error) => {
            assert_matches!(error, Error::Poisoned(_));
            return Err(error);
        }
    }
    service.serve(8);
    service.execute()?;
    let errors = service.errors();
    assert!(errors.is_empty(), "a command succeeds after {errors:?}");
    service.serve_during(Durable::close)
}

fn assert_every_call_fails(service: &Service) {
    let machine = &service.machine;
    // A failed close has closed the machine anyway.
    let is_refusal = |error: &Error| matches!(error, Error::Poisoned(_) | Error::Closed);
    let applied = applied_count();
    let outcomes = [
        service.execute(),
        block_on(machine.execute_async(&command(1))).map(drop),
        machine.read(|_| ()),
        block_on(machine.read_async(|_| ())),
        machine.snapshot(),
    ];
    assert!(outcomes.iter().all(|it| it.as_ref().is_err_and(is_refusal)), "{outcomes:?}");
    assert_eq!(applied_count(), applied);
}

/// Injects `fault` at each I/O call of [`run_and_restart`] in turn. Returns the number of calls.
fn assert_survives_everywhere(fault: SimFault, seed: u64) -> usize {
    let (used, promise) = isolated("the first process", || used_disk(seed));
    let is_struck_at = |call| {
        let mut disk = used.fork();
        let mut promise = promise.clone();
        disk.fail_at(call, fault);
        let outcome = run_and_restart(&disk, &mut promise, seed);
        let is_struck = !disk.struck().is_empty();
        assert!(is_struck || outcome.is_ok(), "{outcome:?}");
        // After an error, the process usually restarts before the power fails.
        if fault != SimFault::PowerCut && call % 3 > 0 {
            disk = disk.kill();
            promise = Service::open(&disk, &promise, seed).unwrap().promise();
        }
        Service::open(&disk.crash(), &promise, seed).unwrap();
        is_struck
    };
    let is_last = |call| !isolated(&format!("{fault} at call {call}"), || is_struck_at(call));
    (0..2000).position(is_last).unwrap()
}

#[test]
fn a_power_cut_at_any_io_of_a_snapshot_a_close_or_an_open_undoes_nothing_that_was_shown() {
    for seed in [0, 1] {
        assert!(assert_survives_everywhere(SimFault::PowerCut, seed) > 150);
    }
}

#[test]
fn an_error_at_any_io_undoes_nothing_that_was_shown_and_a_failed_write_fails_every_later_call() {
    assert!(assert_survives_everywhere(EIO, 2) > 150);
}

/// One process that meets a random fault, perhaps on a disk that is nearly full.
fn run_with_faults(disk: &SimDisk, promise: &mut Promise, rng: &mut Rng) -> Result<()> {
    let faults = [SimFault::PowerCut, EIO, SimFault::ShortWrite, SimFault::CutChain];
    disk.fail_at(rng.below(300), rng.pick(&faults));
    let free_bytes = rng.below(4 * SEGMENT_BYTES);
    disk.set_capacity(rng.percent(30).then(|| used_bytes(disk) + free_bytes));
    let service = Service::open(disk, promise, rng.next_u64())?;
    for _ in 0..rng.below(5) {
        service.serve(rng.below(30));
        let outcome = match rng.below(8) {
            0 => service.serve_during(Durable::close),
            1 => service.abandon_snapshot(),
            _ => service.serve_during(Durable::snapshot),
        };
        if let Err(Error::NoSpace { .. }) = outcome {
            disk.set_capacity(Some(used_bytes(disk) + rng.below(4 * SEGMENT_BYTES)));
        }
    }
    *promise = service.promise();
    // Dropping the machine closes its log, which a process that dies does not do.
    disk.fail_from(0, SimFault::PowerCut);
    Ok(())
}

// Checks promise 31.
#[test]
fn no_sequence_of_faults_full_disks_and_restarts_undoes_anything_that_was_shown() {
    let history = |seed| {
        let mut rng = Rng::new(seed);
        let mut disk =
            if rng.percent(20) { SimDisk::like_windows(seed) } else { SimDisk::new(seed) };
        disk.set_unit(rng.pick(&[512, 4096]));
        let mut promise = Promise::default();
        for _ in 0..8 {
            if let Err(error) = run_with_faults(&disk, &mut promise, &mut rng) {
                let is_full = matches!(error, Error::NoSpace { .. });
                assert!(is_full || !disk.struck().is_empty(), "{error}");
            }
            disk = if rng.percent(60) { disk.crash() } else { disk.kill() };
        }
        disk.set_capacity(None);
        let service = Service::open(&disk, &promise, seed).unwrap();
        service.execute().unwrap();
        service.machine.close().unwrap();
        Service::open(&disk.crash(), &service.promise(), seed).unwrap();
    };
    seeds::assert_each_seed(40, |seed| isolated("a history", || history(seed)));
}
