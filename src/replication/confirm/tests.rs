#[cfg(ringwal_shuttle)]
mod model_check;

use std::collections::HashMap;
use std::sync::mpsc;
use std::task::Wake;

use super::*;
use crate::engine::Log;
use crate::engine::consumer::confirmed::Moment;
use crate::engine::options::Durability;
use crate::io::StdStorage;
use crate::io::hooked::{Hooked, Point};
use crate::replication::WalShipper;
use crate::shard::ShardId;

const NAME: &str = "standby";
const LONG: Duration = Duration::from_secs(60);

/// A log with `records` records, and its consumers as another process sees them. `opened` is called
/// for each file that they open.
fn observed(
    dir: &tempfile::TempDir,
    records: u64,
    mut opened: impl FnMut(&str) + Send + 'static,
) -> (Log, Consumers) {
    let log = Log::builder(dir.path()).durability(Durability::Queued).open().unwrap();
    (0..records).for_each(|_| _ = log.append("x").unwrap());
    log.flush().unwrap();
    let storage = Hooked::new(StdStorage::new(dir.path()), move |point| {
        if let Point::BeforeOpen(name) = point {
            opened(name);
        }
    });
    (log, Consumers::of_files(Arc::new(storage), ShardId::SINGLE))
}

#[test]
fn only_the_first_waiting_thread_reads_the_cursor_and_then_all_share_one_poll() {
    const THREADS: usize = 8;
    let (dir, (sender, readers)) = (tempfile::tempdir().unwrap(), mpsc::channel());
    let (_log, consumers) = observed(&dir, 1, move |name| {
        if name.ends_with(".cursor") {
            let _test_is_over = sender.send(std::thread::current());
        }
    });
    let shipper = WalShipper::new(consumers);
    let (mut reads, mut polls) = (HashMap::new(), 0);
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| assert!(shipper.wait_for(NAME, Seq::FIRST, LONG).unwrap()));
        }
        // Long enough for several polls of each thread, if it polled for itself.
        let started = std::time::Instant::now();
        while polls < 60 {
            assert!(started.elapsed() < LONG, "the confirmation thread does not poll");
            let reader = readers.recv_timeout(LONG).unwrap();
            match reader.name() {
                Some("ringwal-confirm") => polls += usize::from(!reads.is_empty()),
                _ => *reads.entry(reader.id()).or_insert(0) += 1,
            }
        }
        assert_eq!(shipper.acknowledge(NAME, Seq::NONE, Seq::FIRST, 0), None);
    });
    assert_eq!(reads.into_values().collect::<Vec<_>>(), [1]);
}

/// Sends its number when it is woken.
struct Numbered(u64, mpsc::Sender<u64>);

impl Wake for Numbered {
    fn wake(self: Arc<Self>) {
        self.1.send(self.0).unwrap();
    }
}

#[test]
fn an_acknowledgement_wakes_only_its_own_waits_and_reads_state_once() {
    let (dir, (sender, opened)) = (tempfile::tempdir().unwrap(), mpsc::channel());
    let (_log, log) = observed(&dir, 100, move |name| sender.send(name.to_owned()).unwrap());
    let (all, (sender, woken)) = (Arc::default(), mpsc::channel());
    let begin = |seq| {
        let wait = Wait::begin(&all, &log, NAME, Seq::new(seq), None).unwrap();
        assert!(wait.outcome(&Arc::new(Numbered(seq, sender.clone())).into()).is_pending());
        wait
    };
    let mut waits: Vec<_> = (1..=100).rev().map(begin).collect();
    drop(waits.pop());
    assert_eq!(opened.try_iter().count(), 100);
    for (last, expected, reads) in [(10, 2..11, 1), (10, 0..0, 0), (12, 11..13, 1)] {
        let (last_seq, at) = (Seq::new(last), Moment::Stored(0));
        all.acknowledge(
            &log,
            NAME,
            Confirmed { start_seq: Seq::NONE, last_seq, at, is_shown: false },
        );
        assert!(woken.try_iter().eq(expected));
        assert_eq!(opened.try_iter().count(), reads);
    }
    assert_eq!(all.first_awaited(NAME), Some(Seq::new(13)));
    drop(waits);
    all.disconnect(NAME);
    assert!(all.state.lock().table.names().is_empty());
}

#[test]
fn the_polling_thread_ends_the_waits_for_cut_records_and_those_past_their_deadline() {
    let dir = tempfile::tempdir().unwrap();
    let (log, _) = observed(&dir, 3, |_| ());
    let (all, consumers, (sender, woken)) = (Arc::default(), log.consumers(), mpsc::channel());
    let begin = |seq, deadline| {
        let mut wait = Wait::begin(&all, &consumers, NAME, Seq::new(seq), deadline).unwrap();
        assert!(wait.outcome(&Arc::new(Numbered(seq, sender.clone())).into()).is_pending());
        wait.watch().map(|()| wait).unwrap()
    };
    let (kept, cut) = (begin(2, None), begin(3, None));
    // The thread sees this deadline before the wait has a waker.
    let late = Wait::begin(&all, &consumers, NAME, Seq::FIRST, Some(Instant::now())).unwrap();
    assert!(all.state.lock().table.expire(Instant::now()).is_empty());
    assert!(late.outcome(&Arc::new(Numbered(1, sender.clone())).into()).is_pending());
    assert_eq!(woken.recv_timeout(LONG), Ok(1));
    log.truncate_after(Seq::new(2)).unwrap();
    assert_eq!(woken.recv_timeout(LONG), Ok(3));
    assert!(matches!(cut.outcome(Waker::noop()), Poll::Ready(Err(Error::Truncated { .. }))));
    assert!(kept.outcome(Waker::noop()).is_pending() && late.outcome(Waker::noop()).is_pending());
}

#[test]
fn a_report_from_before_a_cut_says_nothing_about_the_records_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let (log, _) = observed(&dir, 6, |_| ());
    let shipper = WalShipper::new(log.consumers());
    let waited = |seq| shipper.wait_for(NAME, Seq::new(seq), Duration::ZERO);
    shipper.acknowledge(NAME, Seq::new(4), Seq::new(6), 0);
    assert!(matches!((waited(3), waited(4)), (Err(Error::Truncated { .. }), Ok(true))));
    log.truncate_after(Seq::new(2)).unwrap();
    (3..=4).for_each(|_| _ = log.append("again").unwrap());
    assert!(matches!((waited(3), waited(4)), (Ok(false), Ok(false))));
}

#[test]
fn the_end_of_the_log_ends_the_waits_for_what_a_reported_copy_lacks() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    let [first, second] = ["one", "two"].map(|record| log.append(record).unwrap());
    let shipper = WalShipper::new(log.consumers());
    let wait = |seq| shipper.wait_for(NAME, seq, Duration::ZERO);
    shipper.acknowledge(NAME, first, first, 0);
    assert!(!wait(second).unwrap());
    log.close().unwrap();
    assert!(wait(first).unwrap());
    assert!(matches!(wait(second), Err(Error::Closed)));
    // The copy stores its last records after the close, and the program asks again.
    shipper.acknowledge(NAME, first, second, 0);
    assert!(wait(second).unwrap());
}
