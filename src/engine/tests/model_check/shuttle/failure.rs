//! A failure from a thread outside the committer, during a delayed sync and during a close.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use super::{rarely, roll, sample_schedules};
use crate::engine::tests::model_check::open;
use crate::sync::thread::{self, JoinHandle};
use crate::{Durability, Error, Log, SimDisk};

// Checks promise 34.
#[test]
fn a_failure_during_a_delayed_sync_ends_every_wait() {
    sample_schedules("failure", || run(false));
}

#[test]
fn a_failure_during_a_close_ends_every_wait() {
    sample_schedules("failed-close", || run(true));
}

#[derive(Default)]
struct Seen {
    durable_seq: AtomicU64,
    pending_callbacks: AtomicU64,
}

fn run(closes: bool) {
    let disk = SimDisk::new(roll(u64::MAX));
    // In a dense log, each sync waits for the appenders of the one before.
    let builder = Log::builder("failure")
        .durability(Durability::Written)
        .segment_bytes(65_536)
        .batch_bytes(4096)
        .batch_records([1, 100][roll(2) as usize])
        .note_after(None);
    let log = open(builder.clone(), &disk).unwrap();
    let seen = Arc::new(Seen::default());
    let mut threads: Vec<_> = (0..3).map(|_| appender(&log, &seen)).collect();
    let records = 1 + roll(8);
    while log.appended_seq().get() < records {
        thread::yield_now();
    }
    if closes {
        let log = log.clone();
        threads.push(thread::spawn(move || drop(log.close())));
    }
    for _ in 0..roll(30) {
        thread::yield_now();
    }
    // As the file check does, which holds no lock.
    log.shared().or_poison::<()>(Err(Error::ReadOnly)).unwrap_err();
    for thread in threads {
        thread.join().unwrap();
    }
    while seen.pending_callbacks.load(SeqCst) > 0 {
        thread::yield_now();
    }
    drop(log);
    let log = builder.disk(&disk.crash()).open().unwrap();
    assert!(log.durable_seq().get() >= seen.durable_seq.load(SeqCst));
}

fn appender(log: &Log, seen: &Arc<Seen>) -> JoinHandle<()> {
    let (log, seen) = (log.clone(), Arc::clone(seen));
    thread::spawn(move || {
        let log = log.at(Durability::Synced);
        for _ in 0..3 {
            if rarely(4)
                && let Ok(ticket) = log.submit("with a callback")
            {
                seen.pending_callbacks.fetch_add(1, SeqCst);
                let seen = Arc::clone(&seen);
                ticket.on_done(move |_| _ = seen.pending_callbacks.fetch_sub(1, SeqCst));
            } else if let Ok(seq) = log.append("record") {
                seen.durable_seq.fetch_max(seq.get(), SeqCst);
            }
        }
    })
}
