//! What a health check sees of a log that has failed.

use std::cell::Cell;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use ringwal::kv::DataWal;
use ringwal::machine::{Durable, StateMachine};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Error, Log, MachineError, Result, SimDisk, SimFault};

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, term: &u64) {
        self.0 = self.0.checked_add(*term).expect("the sum fits");
    }
}

#[track_caller]
fn assert_shows_failure<L: Debug, T>(
    open: impl Fn(&SimDisk) -> Result<L>,
    write: impl Fn(&L, u64) -> Result<T>,
    failure: fn(&L) -> Option<Arc<Error>>,
) {
    let disk = SimDisk::new(1);
    let log = open(&disk).unwrap();
    write(&log, 1).unwrap();
    assert!(failure(&log).is_none() && !format!("{log:?}").contains("failure: Some"));

    disk.fail_at(disk.calls(), SimFault::Errno(libc::EIO));
    let Some(Error::Poisoned(cause)) = (2..100).find_map(|number| write(&log, number).err()) else {
        panic!("the log is not poisoned");
    };
    let calls = disk.calls();
    assert!(Arc::ptr_eq(&failure(&log).unwrap(), &cause));
    assert!(format!("{log:?}").contains(&format!("failure: Some({cause:?})")));
    assert_eq!(disk.calls(), calls);
}

#[test]
fn every_kind_of_log_shows_the_error_that_has_poisoned_it() {
    assert_shows_failure(
        |disk| Log::builder("sim").disk(disk).open(),
        |log, number| log.append(number.to_le_bytes()),
        Log::failure,
    );
    let config = WalConfig { dir: "sim".into(), ..WalConfig::default() };
    assert_shows_failure(
        |disk| Ok(WalHandle::builder(config.clone()).disk(disk).open()?.0),
        |wal, entity_id| {
            wal.append(SignalEvent { entity_id, signal_type: 0, weight: 1.0, timestamp_nanos: 5 })
        },
        WalHandle::failure,
    );
    assert_shows_failure(
        |disk| DataWal::builder("sim").disk(disk).open(),
        |store, number| store.put(number.to_le_bytes(), "value"),
        DataWal::failure,
    );
    assert_shows_failure(
        |disk| Streams::builder("sim").disk(disk).open(),
        |streams, number| streams.stream(number)?.append("entry"),
        Streams::failure,
    );
    assert_shows_failure(
        |disk| Durable::<Sum>::builder("sim").disk(disk).open(),
        |machine, number| machine.execute(&number),
        Durable::failure,
    );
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
        resume.send(()).unwrap();
    });
}
