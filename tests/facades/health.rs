//! What a health check sees of a log that has failed, is closed or is full.

mod kinds;
mod space;

use std::assert_matches;
use std::cell::Cell;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use ringwal::machine::{Durable, StateMachine};
use ringwal::{Error, Log, MachineError, SimDisk, SimFault};

use self::kinds::{KINDS, Kind, Place};

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, term: &u64) {
        self.0 = self.0.checked_add(*term).expect("the sum fits");
    }
}

#[test]
fn every_kind_of_log_shows_the_error_that_has_poisoned_it() {
    for kind in KINDS {
        let disk = SimDisk::new(1);
        let log = kind.open(Place::Simulated(&disk));
        log.write(100).unwrap();
        log.health().unwrap();
        assert!(log.failure().is_none() && !format!("{log:?}").contains("failure: Some"));

        disk.fail_at(disk.calls(), SimFault::Errno(libc::EIO));
        let Some(Error::Poisoned(cause)) = (0..100).find_map(|_| log.write(100).err()) else {
            panic!("{kind:?} is not poisoned");
        };
        let calls = disk.calls();
        assert!(Arc::ptr_eq(&log.failure().unwrap(), &cause));
        assert_matches!(log.health(), Err(Error::Poisoned(it)) if Arc::ptr_eq(&it, &cause));
        assert!(format!("{log:?}").contains(&format!("failure: Some({cause:?})")));
        assert_eq!(disk.calls(), calls);
        if kind != Kind::Events {
            log.close().unwrap_err();
            assert_matches!(log.health(), Err(Error::Poisoned(_)), "{kind:?}");
        }
    }
}

#[test]
fn no_kind_of_log_is_healthy_after_a_close() {
    // The shutdown of an event log takes its only handle.
    for kind in KINDS.into_iter().filter(|kind| *kind != Kind::Events) {
        for is_full in [false, true] {
            let disk = SimDisk::new(1);
            let log = kind.open(Place::Simulated(&disk));
            log.write(100).unwrap();
            if is_full {
                disk.set_capacity(Some(disk.used_bytes()));
                log.fill(20_000);
                disk.set_capacity(None);
            }
            log.close().unwrap();
            assert_matches!(log.health(), Err(Error::Closed), "{kind:?}");
        }
    }
}

#[test]
fn a_close_is_no_failure_and_keeps_an_earlier_one() {
    for fails in [false, true] {
        let disk = SimDisk::new(1);
        let log = Log::builder("sim").disk(&disk).open().unwrap();
        log.append("first").unwrap();
        if fails {
            disk.fail_at(disk.calls(), SimFault::Errno(libc::EIO));
            assert!((0..100).any(|_| log.append("next").is_err()));
        }
        assert_eq!(log.close().is_err(), fails);
        assert_eq!(log.failure().is_some(), fails);
    }
}

#[test]
fn a_state_machine_shows_that_a_command_has_panicked() {
    let machine = Durable::<Sum>::builder("sim").disk(&SimDisk::new(1)).open().unwrap();
    machine.execute(&u64::MAX).unwrap();
    machine.execute(&1).unwrap_err();
    let failure = machine.failure().unwrap();
    assert!(matches!(*failure, Error::Machine(MachineError::Panicked { .. })), "{failure}");
    assert!(format!("{machine:?}").contains("the sum fits"));
    assert_matches!(machine.health(), Err(Error::Machine(MachineError::Panicked { .. })));
}

/// A state whose `apply` says that it has begun, and then waits.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Slow;

thread_local! {
    static PAUSE: Cell<Option<(Sender<()>, Receiver<()>)>> = const { Cell::new(None) };
}

impl StateMachine for Slow {
    type Command = ();
    type Reply = ();

    fn apply(&mut self, (): &()) {
        if let Some((begun, resumed)) = PAUSE.take() {
            begun.send(()).unwrap();
            resumed.recv().unwrap();
        }
    }
}

#[test]
fn the_health_check_of_a_state_machine_does_not_wait_for_the_state() {
    let dir = tempfile::tempdir().unwrap();
    let machine = Durable::<Slow>::open(dir.path()).unwrap();
    let (begun, has_begun) = channel();
    let (resume, resumed) = channel();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            PAUSE.set(Some((begun, resumed)));
            machine.execute(&()).unwrap();
        });
        has_begun.recv().unwrap();
        assert!(machine.failure().is_none() && format!("{machine:?}").contains("failure: None"));
        machine.health().unwrap();
        resume.send(()).unwrap();
    });
}
