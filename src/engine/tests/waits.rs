//! Every wait ends when the log does.
//!
//! A round keeps one kind of log busy from many threads, and ends it at a random moment. Every call
//! must then return, and every callback must run. After a failure, the round checks that before it
//! closes the log. A seed repeats the options of a round, but not its schedule.
//!
//! | file | job |
//! |---|---|
//! | `disk` | a real directory and backend that fail on demand |
//! | `service` | the threads of a round, their watchdog, and what was acknowledged to them |
//! | `logs`, `facades` | the kinds of log, each with a table of the calls that can wait |
//!
//! `RINGWAL_WAIT_PASSES=n` runs the whole table `n` times.

/// Sets the options that the builders of all kinds have.
macro_rules! configure {
    ($builder:expr, $setup:expr) => {
        $builder.backend($setup.backend).batch_bytes(4096).queue_bytes($setup.queue_bytes)
    };
}

pub(crate) mod disk;
mod facades;
mod logs;
mod service;

use std::assert_matches;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use crate::replication::WalShipper;
use crate::wakers::{block_on, run_callback};
use crate::{BackendKind, Consumers, Durability, Error, Log, Seq};

use disk::{Disk, Fault};
use service::{Service, Setup, Subject, Threads};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Close,
    Drop,
    DropInCallback,
    /// User code panics, and then the log is closed.
    Panic,
    Failure(Fault),
}

const ENDINGS: [Ending; 11] = [
    Ending::Close,
    Ending::Drop,
    Ending::DropInCallback,
    Ending::Panic,
    Ending::Failure(Fault::BatchWrite),
    Ending::Failure(Fault::BatchSync),
    Ending::Failure(Fault::StateWrite),
    Ending::Failure(Fault::FileCheck),
    Ending::Failure(Fault::Removal),
    Ending::Failure(Fault::Rename),
    Ending::Failure(Fault::RingPanic),
];

// Checks promise 34.
#[test]
fn every_wait_for_a_log_ends() {
    run_table::<logs::Plain>();
}

#[test]
fn every_wait_for_a_spool_ends() {
    run_table::<logs::Spool>();
}

#[test]
fn every_wait_for_a_log_with_a_follower_ends() {
    run_table::<logs::Followed>();
}

#[test]
fn every_wait_for_a_store_ends() {
    run_table::<crate::kv::DataWal>();
}

#[test]
fn every_wait_for_streams_ends() {
    run_table::<crate::streams::Streams>();
}

#[test]
fn every_wait_for_an_event_log_ends() {
    run_table::<facades::Events>();
}

#[test]
#[cfg(feature = "machine")]
fn every_wait_for_a_state_machine_ends() {
    run_table::<crate::machine::Durable<facades::Ids>>();
}

#[test]
#[cfg(feature = "datawal")]
fn every_wait_for_datawal_ends() {
    run_table::<facades::Records>();
}

fn run_table<S: Subject>() {
    let passes = std::env::var("RINGWAL_WAIT_PASSES").map_or(1, |it| it.parse().unwrap());
    let mut seed = 0;
    for backend in backends().repeat(passes) {
        for &level in S::LEVELS {
            for ending in ENDINGS {
                if ending == Ending::Failure(Fault::Removal) && !S::FREES_SEGMENTS {
                    continue;
                }
                seed += 1;
                // The harness shows this if the test fails.
                println!("round {seed}: {backend}, {level:?}, {ending:?}");
                let dir = tempfile::tempdir().unwrap();
                let service = Arc::new(Service::new(seed));
                let queue_bytes = [8 << 10, 1 << 20][service.below(2) as usize];
                let setup = Setup { dir: dir.path().join("log"), backend, level, queue_bytes };
                run_round::<S>(&setup, &service, ending);
                check_acknowledged::<S>(&setup, &service);
            }
        }
    }
}

fn backends() -> Vec<BackendKind> {
    let mut backends = vec![BackendKind::Std];
    if cfg!(ringwal_uring) {
        let dir = tempfile::tempdir().unwrap();
        match Log::builder(dir.path()).backend(BackendKind::Uring).open() {
            Ok(_) => backends.push(BackendKind::Uring),
            Err(error) => skipped!("{} on io_uring: {error}", module_path!()),
        }
    }
    backends
}

fn run_round<S: Subject>(setup: &Setup, service: &Arc<Service>, ending: Ending) {
    let disk = Disk::new(ending == Ending::Failure(Fault::FileCheck));
    let subject = Arc::new(disk.open(|| S::open(setup)).unwrap());
    service.await_event("the first file check", || disk.is_ready());

    // Callers stop on request. Watchers return only when the log ends.
    let mut callers = Threads::new(service);
    let mut watchers = Threads::new(service);
    let is_dropped = matches!(ending, Ending::Drop | Ending::DropInCallback);
    subject.watch(&mut watchers, !is_dropped);
    if let Some(consumers) = subject.consumers() {
        consume::<S>(&consumers, &mut watchers);
        if !is_dropped || !S::OUTLIVES_HANDLE {
            wait_for_copies(consumers, &mut watchers);
        }
    }
    for (name, call) in S::calls() {
        let subject = Arc::clone(&subject);
        callers.repeat(name, move |service| call(&subject, service));
    }
    let count = 1 + service.below(60) as usize;
    service.await_event("the first acknowledgements", || service.acknowledged().len() >= count);
    service.assert_errors(|_| false);

    match ending {
        Ending::Close => close(&subject, service, false),
        Ending::Drop | Ending::DropInCallback => {
            callers.stop();
            callers.spawn("the last drop", move |service| {
                drop_last(Arc::into_inner(subject).unwrap(), service, ending);
                Ok(())
            });
            callers.stop();
            watchers.stop();
            service.await_callbacks();
            return service.assert_errors(|error| matches!(error, Error::Closed));
        }
        Ending::Panic => {
            let has_failed = subject.panic(service);
            callers.stop();
            close(&subject, service, has_failed);
        }
        Ending::Failure(fault) => {
            disk.inject(fault);
            service.await_event("the failure", || service.has_error(|it| fault.has_caused(it)));
        }
    }
    callers.stop();
    watchers.stop();
    service.await_callbacks();

    let refusal = subject.write(service).unwrap_err();
    if let Ending::Failure(fault) = ending {
        assert_matches!(refusal, Error::Poisoned(_));
        service.assert_errors(|error| fault.has_caused(error));
        close(&subject, service, S::CLOSE_REPORTS_FAILURE);
    } else {
        assert_matches!(refusal, Error::Closed);
        service.assert_errors(|error| {
            // A state machine refuses all calls after a panic of its code.
            let is_of_panic = ending == Ending::Panic && error.to_string().contains("panicked");
            is_of_panic || matches!(error, Error::Closed)
        });
    }
}

fn close<S: Subject>(subject: &Arc<S>, service: &Arc<Service>, has_failed: bool) {
    let subject = Arc::clone(subject);
    let mut closer = Threads::new(service);
    closer.spawn("close", move |_| {
        let closed = subject.close();
        assert_eq!(closed.is_err(), has_failed, "{closed:?}");
        Ok(())
    });
    closer.stop();
}

/// Drops the last handle while records are queued.
fn drop_last<S: Subject>(subject: S, service: &Arc<Service>, ending: Ending) {
    let first = subject.submit(service);
    for _ in 0..service.below(8) {
        subject.submit(service);
    }
    match first {
        _ if ending == Ending::Drop => drop(subject),
        Some(on_done) => on_done(Box::new(move || drop(subject))),
        // As in the callback of another log.
        None => run_callback(|| drop(subject)),
    }
}

fn consume<S: Subject>(consumers: &Consumers, watchers: &mut Threads) {
    let mut consumer = consumers.open("sink").unwrap();
    watchers.spawn("a consumer", move |service| {
        for _ in rounds!() {
            let batch = match service.below(2) {
                0 => consumer.next_batch()?,
                _ => block_on(consumer.next_batch_async())?,
            };
            let Some(last) = batch.and_then(|mut batch| batch.pop()) else { break };
            if S::FREES_CONSUMED {
                service.may_free_before(last.seq().next().get());
            }
            match service.below(8) {
                0 => block_on(consumer.commit_async(last.position()))?,
                _ => consumer.commit(last.position())?,
            }
        }
        Ok(())
    });
}

/// Waits for a copy that has stopped reporting, and for one that does not exist.
fn wait_for_copies(consumers: Consumers, watchers: &mut Threads) {
    let shipper = WalShipper::new(consumers);
    shipper.acknowledge("reported", Seq::NONE, Seq::NONE, 0);
    for name in ["reported", "absent"] {
        let shipper = shipper.clone();
        watchers.spawn(name, move |service| {
            let waited = match service.below(2) {
                0 => shipper.wait_for(name, Seq::FIRST, Duration::MAX).map(drop),
                _ => block_on(shipper.wait_for_async(name, Seq::FIRST)),
            };
            Err(waited.unwrap_err())
        });
    }
}

fn check_acknowledged<S: Subject>(setup: &Setup, service: &Service) {
    let disk = Disk::new(false);
    let mut opened = Err(Error::Closed);
    // After a drop in a callback, another thread releases the lock.
    service.await_event("the release of the lock", || {
        opened = disk.open(|| S::open(setup));
        !matches!(opened, Err(Error::Locked { .. }))
    });
    let stored = opened.unwrap().stored();
    for id in service.must_remain() {
        assert!(stored.contains(&id), "the acknowledged record {id} is lost");
    }
}

/// Panics without the noise of the panic hook.
fn panic_quietly() -> ! {
    resume_unwind(Box::new("on purpose"))
}

const BOTH_LEVELS: [Durability; 2] = [Durability::Written, Durability::Synced];
