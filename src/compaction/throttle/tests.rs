//! A writer whose every write happens at a known point of a compaction.
//!
//! The writer is a waker that the throttle calls at each grant, on the thread that compacts. So no
//! result depends on the speed of a thread or of the disk.

use std::path::Path;
use std::sync::Arc;
use std::task::{Wake, Waker};

use super::*;
use crate::compaction::Compact;
use crate::io::paced::PIECES;
use crate::kv::{DataWal, WriteBatch};
use crate::streams::{StreamBatch, Streams};
use crate::wakers::{may_block, poll_once};
use crate::{Durability, SimDisk};

const SEGMENT_BYTES: u64 = 256 << 10;
const VALUE: [u8; 1000] = [7; 1000];
/// The values that are never overwritten. They fill the first 32 segments.
const COLD_VALUES: u64 = 8 << 10;
/// The key or stream that is overwritten.
const HOT: u64 = u64::MAX;

/// A log with one value for each key or stream.
trait Values: Send + Sync + Sized + 'static {
    /// On a simulated disk, the compactor runs only if a writer waits for it.
    fn open(disk: &SimDisk) -> Self;
    fn inner(&self) -> &impl Compact;
    /// Inside a waker, this fails instead of waiting.
    fn set(&self, key: u64) -> crate::Result<()>;
    /// Makes the compaction stop as a close would.
    fn interrupt(&self);

    fn log(&self) -> &Log {
        &self.inner().space().log
    }

    fn throttle(&self) -> &Throttle {
        &self.inner().space().throttle
    }

    /// Writes garbage from a waker. Returns false if the write is throttled.
    fn try_write(&self) -> bool {
        if self.set(HOT).is_ok() {
            return true;
        }
        // The next segment may not be ready, and a waker may not run the simulated disk.
        let settle = || rounds!().take_while(|_| self.log().step()).count();
        std::thread::scope(|scope| _ = scope.spawn(settle));
        self.set(HOT).is_ok()
    }

    /// Writes the cold values, and then garbage until a compaction is due.
    fn fill(&self) {
        (0..COLD_VALUES).for_each(|key| self.set(key).unwrap());
        for _ in rounds!().take_while(|_| !self.inner().is_due(Pressure::Normal)) {
            (0..16).for_each(|_| self.set(HOT).unwrap());
            self.log().flush().unwrap();
        }
    }

    fn bound_bytes(&self) -> u64 {
        2 * COLD_VALUES * (VALUE.len() as u64 + 24) + 4 * SEGMENT_BYTES
    }
}

impl Values for DataWal {
    fn open(disk: &SimDisk) -> DataWal {
        let builder = DataWal::builder("sim").segment_bytes(SEGMENT_BYTES);
        builder.durability(Durability::Written).disk(disk).open().unwrap()
    }

    fn inner(&self) -> &impl Compact {
        self.store()
    }

    fn set(&self, key: u64) -> crate::Result<()> {
        let mut batch = WriteBatch::new();
        batch.put(key.to_le_bytes(), VALUE)?;
        if may_block().is_ok() { self.submit(&batch) } else { self.try_submit(&batch) }.map(drop)
    }

    fn interrupt(&self) {
        self.store().closing.store(true, Ordering::Relaxed);
    }
}

impl Values for Streams {
    fn open(disk: &SimDisk) -> Streams {
        Streams::builder("sim").segment_bytes(SEGMENT_BYTES).disk(disk).open().unwrap()
    }

    fn inner(&self) -> &impl Compact {
        self.shared()
    }

    fn set(&self, key: u64) -> crate::Result<()> {
        let mut batch = StreamBatch::new();
        match key {
            HOT => batch.truncate_after(HOT, None)?.append(HOT, VALUE)?,
            _ => batch.append(key % 8, VALUE)?,
        };
        self.submit(&batch).map(drop)
    }

    fn interrupt(&self) {
        self.shared().closing.store(true, Ordering::Relaxed);
    }
}

fn disk() -> SimDisk {
    let disk = SimDisk::new(7);
    disk.set_unit(4096);
    disk
}

struct AtEachGrant<V, F> {
    values: Arc<V>,
    write: Mutex<F>,
}

impl<V: Values, F: FnMut(&V) + Send + 'static> AtEachGrant<V, F> {
    fn register(self: Arc<Self>) {
        let values = Arc::clone(&self.values);
        let replaced = values.throttle().state.lock().waiters.enter(&mut None, Waker::from(self));
        assert!(replaced.is_none());
    }
}

impl<V: Values, F: FnMut(&V) + Send + 'static> Wake for AtEachGrant<V, F> {
    fn wake(self: Arc<Self>) {
        (self.write.lock())(&self.values);
        self.register();
    }
}

/// Runs `compact`, and calls `write` at each of its grants.
fn while_writing<V: Values, T>(
    values: &Arc<V>,
    write: impl FnMut(&V) + Send + 'static,
    compact: impl FnOnce() -> T,
) -> T {
    let writer = Arc::new(AtEachGrant { values: Arc::clone(values), write: Mutex::new(write) });
    Arc::clone(&writer).register();
    let compacted = compact();
    // The library catches a waker's panic.
    assert_eq!(Arc::strong_count(&writer), 2, "the writer has panicked");
    let waiters = values.throttle().state.lock().waiters.take();
    drop(waiters);
    compacted
}

/// Runs a background compaction on this thread.
fn compact_with<V: Values>(
    values: &Arc<V>,
    write: impl FnMut(&V) + Send + 'static,
) -> crate::Result<()> {
    while_writing(values, write, || values.inner().compact_under(Pressure::Normal))
}

/// Writes all that the throttle admits, and checks the documented bound after each write.
fn write_greedily(values: &impl Values) {
    for _ in rounds!().take_while(|_| values.try_write()) {
        let bytes = values.inner().space().log_bytes();
        assert!(bytes <= values.bound_bytes(), "{bytes} of {}", values.bound_bytes());
    }
}

fn a_writer_below_its_share<V: Values>() {
    let values = Arc::new(V::open(&disk()));
    values.fill();
    let writes = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&writes);
    let mut seen = values.log().appended_seq().get();
    let mut copies = 0;
    let write_a_fifth = move |values: &V| {
        copies += values.log().appended_seq().get() - seen;
        while counted.load(Ordering::Relaxed) < copies / 5 {
            assert!(values.try_write(), "throttled after {copies} copies");
            counted.fetch_add(1, Ordering::Relaxed);
        }
        seen = values.log().appended_seq().get();
    };
    compact_with(&values, write_a_fifth).unwrap();
    let written_bytes = writes.load(Ordering::Relaxed) * VALUE.len() as u64;
    assert!(written_bytes > 6 * SEGMENT_BYTES, "{written_bytes}");
    assert!(values.inner().space().log_bytes() < values.bound_bytes() * 2 / 3);
}

#[test]
fn a_writer_below_its_share_is_never_throttled_while_only_live_records_are_copied() {
    a_writer_below_its_share::<DataWal>();
    a_writer_below_its_share::<Streams>();
}

fn a_greedy_writer<V: Values>() {
    let values = Arc::new(V::open(&disk()));
    values.fill();
    let before = values.log().metrics().record_bytes;
    compact_with(&values, write_greedily).unwrap();
    let live_bytes = COLD_VALUES * VALUE.len() as u64;
    assert!(values.log().metrics().record_bytes - before > live_bytes * 5 / 4);
    assert_eq!(values.throttle().state.lock().credit.max(0), 0);
}

#[test]
fn a_writer_that_takes_all_credit_gets_its_share_and_keeps_the_log_within_its_bound() {
    a_greedy_writer::<DataWal>();
    a_greedy_writer::<Streams>();
}

fn reopened_in_each_pass<V: Values>() {
    let disk = disk();
    let values = V::open(&disk);
    values.fill();
    let last_cold = Seq::new(COLD_VALUES);
    drop(values);
    let mut interruptions = 0;
    for _ in rounds!() {
        let values = Arc::new(V::open(&disk));
        if values.log().first_seq() > last_cold {
            assert!(interruptions > 10, "{interruptions}");
            return;
        }
        // The close comes once the compaction has granted enough for this many writes. That is less
        // than the credit of one segment.
        let mut writes = 0;
        let write_and_close = move |values: &V| {
            while writes < 40 && values.try_write() {
                writes += 1;
            }
            if writes == 40 {
                values.interrupt();
            }
        };
        interruptions += u32::from(compact_with(&values, write_and_close).is_err());
        let bytes = values.inner().space().log_bytes();
        assert!(bytes <= values.bound_bytes(), "{bytes} of {}", values.bound_bytes());
    }
}

#[test]
fn a_log_that_is_reopened_in_each_compaction_stays_within_its_bound_and_is_compacted() {
    reopened_in_each_pass::<DataWal>();
    reopened_in_each_pass::<Streams>();
}

#[test]
fn writers_pay_for_their_batches_with_padding_and_not_for_copies_in_any_order() {
    let [first, second] = [1, 50].map(Seq::new);
    // Two small writes that are synced alone, a batch of copies, and a write in the next segment.
    let appends =
        [((first, 4196), 0), ((first, 8292), 0), ((first, 20_000), 8192), ((second, 90), 0)];
    for order in [[0, 1, 2, 3], [1, 0, 2, 3], [2, 3, 0, 1]] {
        let throttle = Throttle::new(1 << 20, 4096);
        throttle.set_over_limit(true);
        throttle.charge((first, 100), 0);
        for (end, copies_bytes) in order.map(|at| appends[at]) {
            throttle.charge(end, copies_bytes);
        }
        assert_eq!(throttle.state.lock().credit, -(3 * 4096 - 100 + 90), "{order:?}");
    }
}

#[test]
fn credit_is_limited_and_admits_no_more_writes_than_it_covers() {
    let throttle = Throttle::new(10_000, 4096);
    throttle.grant(1 << 30);
    throttle.set_over_limit(true);
    let claims: Vec<_> = (0..100).map_while(|_| throttle.try_admit(1000)).collect();
    assert_eq!(claims.len(), 10);
    // A write that appends nothing costs nothing.
    drop(claims);
    assert!(!throttle.is_short_of_credit() && throttle.try_admit(1000).is_some());
    throttle.end_compaction();
    assert!(throttle.is_short_of_credit() && throttle.try_admit(1).is_none());
}

#[test]
fn waiting_writes_are_admitted_in_order_and_one_that_gives_up_keeps_no_credit() {
    let log = Log::builder("sim").disk(&disk()).open().unwrap();
    let throttle = Throttle::new(10_000, 4096);
    throttle.set_over_limit(true);
    let mut waiters = Vec::from_iter((0..5).map(|_| throttle.wait_for_credit(1000, &log)));
    let poll = |waiter: &mut CreditWaiter<'_>| {
        poll_once(&mut Box::pin(waiter.admission())).map(|claim| claim.is_some())
    };
    drop(waiters.remove(1));
    throttle.grant(1500);
    // This one is admitted, and never learns of it.
    drop(waiters.remove(0));
    let expected = [Poll::Ready(true), Poll::Pending, Poll::Pending];
    assert_eq!(Vec::from_iter(waiters.iter_mut().map(poll)), expected);
    assert_eq!(throttle.claimed_bytes.load(Ordering::Relaxed), 0);

    throttle.end_compaction();
    throttle.begin_round();
    throttle.end_round();
    assert_eq!([(); 2].map(|()| poll(&mut waiters[1])), [Poll::Ready(false), Poll::Pending]);
    throttle.stop();
    assert_eq!(Vec::from_iter(waiters[1..].iter_mut().map(poll)), [Poll::Ready(true); 2]);
}

/// The pieces that a call of `compact` waits for on a real disk, if `write` runs at each grant;
/// `None` where nothing is paced.
fn pieces_of<V: Values>(open: fn(&Path) -> V, compact: fn(&V), write: fn(&V)) -> Option<u64> {
    let dir = tempfile::tempdir().unwrap();
    let values = Arc::new(open(dir.path()));
    values.log().as_writer()?;
    (0..COLD_VALUES / 2).for_each(|key| values.set(key).unwrap());
    (0..COLD_VALUES / 8).for_each(|_| values.set(HOT).unwrap());
    values.log().rotate().unwrap();
    PIECES.set(0);
    while_writing(&values, write, || compact(&values));
    assert!(values.log().first_seq() > Seq::new(COLD_VALUES / 2));
    Some(PIECES.get())
}

#[test]
fn a_call_of_compact_is_paced_only_while_others_append() {
    fn assert_paced<V: Values>(open: fn(&Path) -> V, compact: fn(&V)) {
        let Some(alone) = pieces_of(open, compact, |_| ()) else {
            return skipped!("a_call_of_compact_is_paced: nothing is paced on this system");
        };
        assert_eq!(alone, 0);
        assert!(pieces_of(open, compact, |values| _ = values.set(HOT)) > Some(0));
    }
    assert_paced(|dir| DataWal::open(dir).unwrap(), |store| _ = store.compact().unwrap());
    assert_paced(|dir| Streams::open(dir).unwrap(), |streams| _ = streams.compact().unwrap());
}

#[test]
fn pacing_ends_while_writers_are_short_of_credit_or_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let store = DataWal::builder(dir.path()).compact_above_percent(None).open().unwrap();
    let Some(pacer) = store.inner().space().pacer() else {
        return skipped!("pacing_ends_while_writers_are_short: nothing is paced on this system");
    };
    let is_paced = || pacer.next_piece_bytes().is_some();
    let is_paced_after_a_write = || {
        store.log().append([0; 8]).unwrap();
        is_paced()
    };
    assert!(is_paced_after_a_write());
    store.throttle().set_over_limit(true);
    assert!(!is_paced_after_a_write());
    store.throttle().grant(u64::MAX);
    assert!(is_paced_after_a_write());
    store.throttle().record_refusal(store.log());
    assert!(!is_paced());
}
