//! A log writes through the page cache while another process follows it.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::housekeeping::page_cache::CacheCheck;
use crate::io::{BackendKind, TailLocks};
use crate::segment::name::segment_filename;
use crate::shard::ShardId;
use crate::sys::resident::is_resident;
use crate::{Builder, ConsumerOptions, Durability, Log, Seq, TailFrom};

const SHARD: ShardId = ShardId::SINGLE;
const BACKENDS: [BackendKind; 2] = [BackendKind::Auto, BackendKind::Std];

/// A log whose looks for followers the test makes, in place of its housekeeping.
struct Followed {
    log: Log,
    check: CacheCheck,
    now: Instant,
}

impl Followed {
    /// `None` if no log switches in this directory.
    fn open(builder: Builder) -> Option<Followed> {
        let log = builder.direct_io(true).open().unwrap();
        if !log.backend().direct_io || !log.backend().may_cache {
            let test = std::thread::current();
            skipped!("{}: no log switches on this file system", test.name().unwrap());
            return None;
        }
        let check = CacheCheck::new(&*log.inner.storage, log.options()).unwrap();
        Some(Followed { log, check, now: Instant::now() })
    }

    /// Makes one look, and returns whether the log uses direct I/O once it has acted on it.
    fn look(&mut self, is_disk_slow: bool) -> bool {
        let shared = &self.log.inner.shared;
        shared.set_disk_slow(is_disk_slow);
        self.now += Duration::from_secs(1);
        self.check.run_if_due(shared, &*self.log.inner.storage, self.now);
        // The ring thread answers this only after it has served the look's request.
        self.log.rotate().unwrap();
        let is_direct = self.log.backend().direct_io;
        assert_eq!(self.log.metrics().direct_io, is_direct);
        is_direct
    }

    /// Appends a segment of one record.
    fn append(&self) -> Seq {
        let seq = self.log.append([7; 100_000]).unwrap();
        self.log.rotate().unwrap();
        seq
    }
}

/// Whether the segment that begins with `seq` is in the page cache. The system may evict a page at
/// any time, so no test relies on a single hit.
fn is_cached(dir: &Path, seq: Seq) -> bool {
    is_resident(&File::open(dir.join(segment_filename(SHARD, seq.get()))).unwrap())
}

#[test]
fn a_slow_disk_uses_the_cache_from_the_first_follower_until_the_last_has_gone() {
    for backend in BACKENDS {
        let dir = tempfile::tempdir().unwrap();
        let Some(mut it) = Followed::open(Log::builder(dir.path()).backend(backend)) else {
            return;
        };
        assert!(it.look(true));
        assert!(!is_cached(dir.path(), it.append()));

        let others = [(); 2].map(|()| TailLocks::of_another_process(dir.path()));
        let [first, second] = others.each_ref().map(|it| it.announce(SHARD, Seq::FIRST).unwrap());
        assert!(it.look(false), "a fast disk stays with direct I/O");
        assert!(!it.look(true));
        // More segments than the log has spares, so that some are opened after the switch.
        assert!((0..8).filter(|_| is_cached(dir.path(), it.append())).count() >= 7);
        assert!(it.look(false), "a disk that proves fast returns to direct I/O");
        assert!(!it.look(true));
        drop(first);
        assert!(!it.look(true));
        let unsynced = it.log.at(Durability::Written).append([7; 100]).unwrap();
        drop(second);
        assert!(it.look(true));
        assert_eq!(it.log.durable_seq(), unsynced);
        for _ in 0..4 {
            assert!(!is_cached(dir.path(), it.append()));
        }
        it.log.close().unwrap();
        assert_eq!(Log::open(dir.path()).unwrap().reader().unwrap().count(), 14);
    }
}

#[test]
fn a_segment_stays_in_the_cache_until_every_follower_has_left_it() {
    let mut was_cached = [[false; 4]; 3];
    for _ in 0..3 {
        let dir = tempfile::tempdir().unwrap();
        let Some(mut it) = Followed::open(Log::builder(dir.path())) else { return };
        let others = [(); 2].map(|()| TailLocks::of_another_process(dir.path()));
        let [mut fast, mut slow] =
            others.each_ref().map(|it| it.announce(SHARD, Seq::FIRST).unwrap());
        it.look(true);
        let segments = [(); 4].map(|()| it.append());
        let mut note = |step: usize| {
            for (was_cached, seq) in was_cached[step].iter_mut().zip(segments) {
                *was_cached |= is_cached(dir.path(), seq);
            }
        };

        fast.move_to(segments[3]);
        it.look(true);
        note(0);
        slow.move_to(segments[2]);
        it.look(true);
        note(1);
        drop((fast, slow));
        it.look(true);
        it.look(true);
        note(2);
    }
    assert_eq!(was_cached, [[true; 4], [false, false, true, true], [false; 4]]);
}

#[test]
fn followers_of_the_own_process_or_of_another_shard_change_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut it) = Followed::open(Log::builder(dir.path())) else { return };
    let mut tail = Log::builder(dir.path()).tail(TailFrom::First).unwrap();
    let seq = it.append();
    it.append();
    assert_eq!(tail.next().unwrap().unwrap().seq(), seq);
    let other = TailLocks::of_another_process(dir.path());
    assert_eq!(other.first_needed(SHARD).unwrap(), Some(seq));
    let _neighbour = other.announce(ShardId::from(1), Seq::NONE).unwrap();
    assert!(it.look(true));
}

#[test]
fn only_a_log_with_default_options_switches_for_a_tail() {
    let looks = |options: fn(Builder) -> Builder| {
        let dir = tempfile::tempdir().unwrap();
        let log = options(Log::builder(dir.path())).open().unwrap();
        // This test and the shown watermark share the locks, and so does the check of such a log.
        let looks = Arc::strong_count(&TailLocks::of(&*log.inner.storage).unwrap()) > 2;
        (looks, log.backend().direct_io && log.backend().may_cache)
    };
    let (by_default, is_possible) = looks(|builder| builder);
    assert_eq!(by_default, is_possible);
    assert!(!looks(|builder| builder.direct_io(true)).0);
    assert!(!looks(|builder| builder.direct_io(false)).0);
    assert!(!looks(|builder| builder.durability(Durability::Written)).0);
}

#[test]
fn a_tail_shows_its_segment_once_it_reads_new_records_and_a_copy_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let builder = || Log::builder(dir.path());
    let log = builder().open().unwrap();
    let append = || {
        let seq = log.append("record").unwrap();
        log.rotate().unwrap();
        seq
    };
    let (first, second) = (append(), append());
    log.checkpoint(second, []).unwrap();
    let writer = TailLocks::of_another_process(dir.path());
    let needed = || writer.first_needed(SHARD).unwrap();

    let mut tail = builder().tail(TailFrom::First).unwrap();
    assert_eq!(std::iter::from_fn(|| tail.next_timeout(Duration::ZERO).unwrap()).count(), 2);
    assert_eq!(builder().read_only().unwrap().count(), 2);
    assert_eq!(needed(), None, "one pass over the log follows nothing");
    let later = [append(), append(), append()];
    for seq in &later[..2] {
        assert_eq!(tail.next().unwrap().unwrap().seq(), *seq);
        assert_eq!(needed(), Some(*seq));
    }

    let feed = builder().consumers().feed("copy", ConsumerOptions::new(), None).unwrap();
    assert_eq!(needed(), Some(first));
    drop(feed);
    assert_eq!(needed(), Some(later[1]));
    drop(tail);
    assert_eq!(needed(), None);
}

#[test]
fn tails_of_one_process_share_a_lock_and_any_record_of_any_shard_has_one() {
    let dir = tempfile::tempdir().unwrap();
    let [reader, writer] = [(); 2].map(|()| TailLocks::of_another_process(dir.path()));
    let [first, second] = [(); 2].map(|()| reader.announce(SHARD, Seq::FIRST).unwrap());
    drop(first);
    assert_eq!(writer.first_needed(SHARD).unwrap(), Some(Seq::FIRST));
    drop(second);
    for shard in [SHARD, ShardId::from(u16::MAX - 1)] {
        assert_eq!(writer.first_needed(shard).unwrap(), None);
        let _last = reader.announce(shard, Seq::new(u64::MAX)).unwrap();
        assert!(writer.first_needed(shard).unwrap().is_some());
        assert_eq!(writer.first_needed(ShardId::from(shard.get() + 1)).unwrap(), None);
    }
}
