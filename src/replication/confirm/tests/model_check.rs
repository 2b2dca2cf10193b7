//! The waits for a copy, under shuttle: each ends, none succeeds before the copy has its record,
//! and the last one leaves neither a thread nor a handle of the log.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use shuttle::future::block_on;

use super::*;
use crate::engine::consumer::options::ConsumerOptions;
use crate::engine::tests::model_check::open;
use crate::engine::tests::model_check::shuttle::{rarely, roll, sample_schedules};
use crate::io::SimDisk;
use crate::wakers::poll_once;

const RECORDS: u64 = 3;

/// What ends the waits.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    Acknowledgements,
    Cursor,
    Close,
}

#[test]
fn every_wait_for_a_copy_ends_and_none_too_early() {
    sample_schedules("confirm", run);
}

fn run() {
    let disk = SimDisk::new(roll(u64::MAX));
    let log = open(Log::builder("confirm").segment_bytes(8192), &disk).unwrap();
    for _ in 0..RECORDS {
        log.append("record").unwrap();
    }
    let shipper = WalShipper::new(log.consumers());
    let ending = [Ending::Acknowledgements, Ending::Cursor, Ending::Close][roll(3) as usize];
    let copied = Arc::new(AtomicU64::new(0));
    let start = |_| {
        let shipper = shipper.clone();
        let copied = Arc::clone(&copied);
        thread::spawn(move || (0..2).for_each(|_| wait(&shipper, ending, &copied)))
    };
    let waiters: Vec<_> = (0..1 + roll(3)).map(start).collect();

    for _ in 0..roll(100) {
        thread::yield_now();
    }
    match ending {
        Ending::Acknowledgements => {
            for seq in 0..=RECORDS {
                copied.store(seq, SeqCst);
                shipper.acknowledge(NAME, Seq::NONE, Seq::new(seq), 0);
            }
        }
        Ending::Cursor => {
            let mut feed = log.consumers().feed(NAME, ConsumerOptions::new(), None).unwrap();
            while copied.load(SeqCst) < RECORDS {
                feed.next(Duration::ZERO).unwrap();
                copied.store(feed.position().seq().get(), SeqCst);
                feed.commit(feed.position()).unwrap();
            }
        }
        Ending::Close => {
            if rarely(2) {
                shipper.acknowledge(NAME, Seq::NONE, Seq::NONE, 0);
            }
            log.close().unwrap();
        }
    }
    for waiter in waiters {
        waiter.join().unwrap();
    }
    drop((shipper, log));
    // The polling thread may still be in its last pause, but the log must be free at once.
    Log::builder("confirm").disk(&disk).open().unwrap();
}

fn wait(shipper: &WalShipper, ending: Ending, copied: &AtomicU64) {
    let has_timeout = rarely(3);
    let timeout = if has_timeout { Duration::from_millis(roll(3)) } else { Duration::MAX };
    // Only a timeout ends the wait for a record that is never appended.
    let seq = Seq::new(1 + roll(if has_timeout { RECORDS + 1 } else { RECORDS }));
    let mut future = Box::pin(shipper.wait_unless_async(NAME, seq, timeout, || false));
    let outcome = match roll(3) {
        0 => shipper.wait_for(NAME, seq, timeout),
        1 => block_on(future),
        // The future is cancelled, or moves to another task.
        _ => match poll_once(&mut future) {
            Poll::Ready(outcome) => outcome,
            Poll::Pending if rarely(2) => return,
            Poll::Pending => block_on(future),
        },
    };
    match outcome {
        Ok(true) => assert!(seq.get() <= copied.load(SeqCst), "{seq} is not copied"),
        Ok(false) => assert!(has_timeout),
        Err(Error::Closed) => assert_eq!(ending, Ending::Close),
        Err(error) => panic!("{error}"),
    }
}
