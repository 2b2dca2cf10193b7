//! Tails of an open log, and lock-free tails as another process would use them.

use std::assert_matches;
use std::path::Path;
use std::task::Wake;
use std::time::Duration;

use super::*;
use crate::engine::options::Durability;
use crate::io::{BackendKind, Blocks, StdStorage};
use crate::segment::name::segment_filename;
use crate::wakers::run_callback;
use crate::{Builder, Log};

#[cfg(unix)]
mod replaced;

/// A timeout that only a hung test reaches.
const LONG: Duration = Duration::from_secs(60);

fn builder(dir: &Path) -> Builder {
    // Without idle watermark writes, only later writes prove a record durable.
    Log::builder(dir)
        .backend(BackendKind::Std)
        .segment_bytes(8192)
        .note_after(None)
        .sync_after(None)
}

fn append(log: &Log, seqs: std::ops::RangeInclusive<u64>) {
    for seq in seqs {
        assert_eq!(log.append(seq.to_string()).unwrap().get(), seq);
    }
}

/// Reads the records that are available without waiting.
fn now_there(tail: &mut Tail) -> Vec<u64> {
    let next = || tail.next_timeout(Duration::ZERO).unwrap();
    std::iter::from_fn(next)
        .map(|record| {
            assert_eq!(record.data(), record.seq().get().to_string().as_bytes());
            record.seq().get()
        })
        .collect()
}

fn seqs(range: std::ops::RangeInclusive<u64>) -> Vec<u64> {
    range.collect()
}

#[test]
fn a_tail_here_shows_what_is_durable_across_rotations_and_ends_with_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    let mut tail = log.tail(TailFrom::First).unwrap();
    assert_eq!(now_there(&mut tail), Vec::<u64>::new());
    append(&log, 1..=3);
    assert_eq!(now_there(&mut tail), seqs(1..=3));
    log.rotate().unwrap();
    append(&log, 4..=20);
    log.at(Durability::Written).append("21").unwrap();
    assert_eq!(now_there(&mut tail), seqs(4..=20), "21 is only written");
    log.close().unwrap();
    assert_eq!(now_there(&mut tail), [21]);
    assert!(tail.is_over() && tail.next().is_none());
}

// Checks promise 24.
#[test]
fn a_tail_elsewhere_shows_a_record_once_something_behind_it_proves_it() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    let mut tail = builder(dir.path()).tail(TailFrom::First).unwrap();
    append(&log, 1..=3);
    assert_eq!(now_there(&mut tail), seqs(1..=2), "the next batch proves them");
    log.rotate().unwrap();
    append(&log, 4..=4);
    assert_eq!(now_there(&mut tail), [3], "the next segment proves it");
    log.checkpoint(Seq::new(4), "").unwrap();
    assert_eq!(now_there(&mut tail), [4], "the checkpoint proves it");
    append(&log, 5..=10);
    log.close().unwrap();
    assert_eq!(now_there(&mut tail), seqs(5..=10), "the clean close proves them");
    assert!(!tail.is_over(), "the log may be opened again");
    let log = builder(dir.path()).open().unwrap();
    append(&log, 11..=12);
    assert_eq!(now_there(&mut tail), [11]);
}

#[test]
fn a_tail_shows_each_record_when_it_comes_also_in_a_long_segment() {
    const READ_AT_ONCE: u64 = 1 << 20;
    let dir = tempfile::tempdir().unwrap();
    // A file system that copies on write preallocates only on request.
    let long = builder(dir.path()).segment_bytes(16 << 20).preallocate(Some(Blocks::Reserved));
    let log = long.open().unwrap();
    let unused = || {
        let stats = builder(dir.path()).stats().unwrap();
        stats.segments.last().map_or(0, |segment| segment.file_bytes - segment.bytes)
    };
    let is_long = (0..100).any(|_| {
        log.append(vec![0; 500_000]).unwrap();
        unused() >= 2 * READ_AT_ONCE
    });
    assert!(is_long, "no segment has that much preallocated space");
    let mut here = log.tail(TailFrom::END).unwrap();
    let mut elsewhere = builder(dir.path()).tail(TailFrom::END).unwrap();
    let first = log.durable_seq().get() + 1;
    assert_eq!(elsewhere.next_seq().get(), first - 1);
    append(&log, first..=first);
    assert_eq!(elsewhere.next().unwrap().unwrap().seq().get(), first - 1);
    assert_eq!(now_there(&mut here), [first]);
    for seq in first + 1..first + 9 {
        append(&log, seq..=seq);
        assert_eq!((now_there(&mut here), now_there(&mut elsewhere)), (vec![seq], vec![seq - 1]));
    }
}

#[test]
fn a_tail_begins_where_it_is_told_to() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    append(&log, 1..=9);
    log.rotate().unwrap();
    log.checkpoint(Seq::new(4), "").unwrap();
    append(&log, 10..=12);
    for (from, here, elsewhere) in [
        (TailFrom::First, 1, 1),
        (TailFrom::Checkpoint, 5, 5),
        (TailFrom::END, 13, 12),
        (TailFrom::Last(2), 11, 10),
        (TailFrom::Last(u64::MAX), 1, 1),
        (TailFrom::Seq(Seq::new(7)), 7, 7),
        (TailFrom::Seq(Seq::new(700)), 700, 700),
    ] {
        assert_eq!(log.tail(from).unwrap().next_seq().get(), here, "{from:?}");
        let tail = builder(dir.path()).tail(from).unwrap();
        assert_eq!(tail.next_seq().get(), elsewhere, "{from:?}");
    }
    log.truncate_before(Seq::new(10)).unwrap();
    let gone = [log.tail(Seq::new(9)), builder(dir.path()).tail(Seq::new(9))];
    for gone in gone {
        assert!(matches!(gone, Err(Error::Truncated { first_seq, .. }) if first_seq.get() == 10));
    }
}

/// Whether the name of an open file disappears when the file is removed. On Windows that depends:
/// NTFS does so since version 1903 of Windows 10, Wine 8 does not.
fn names_go_at_once(dir: &Path) -> bool {
    let path = dir.join("open");
    let _open = std::fs::File::create(&path).unwrap();
    std::fs::remove_file(&path).unwrap();
    std::fs::read_dir(dir).unwrap().next().is_none()
}

// Checks promise 24.
#[test]
fn a_tail_goes_on_after_a_cut_behind_it_and_ends_if_what_it_showed_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    if cfg!(windows) && !names_go_at_once(dir.path()) {
        return skipped!("a_tail_goes_on_after_a_cut: removed files keep their names here");
    }
    let log = builder(dir.path()).open().unwrap();
    append(&log, 1..=9);
    log.checkpoint(Seq::new(4), "").unwrap();
    let mut tails = Vec::new();
    for from in [5, 6, 7, 10] {
        let from = Seq::new(from);
        tails.push((from, log.tail(from).unwrap()));
        tails.push((from, builder(dir.path()).tail(from).unwrap()));
    }
    log.truncate_after(Seq::new(5)).unwrap();
    append(&log, 6..=7);
    log.checkpoint(Seq::new(7), "").unwrap();
    for (from, tail) in &mut tails {
        if from.get() <= 6 {
            assert_eq!(now_there(tail), seqs(from.get()..=7), "{tail:?}");
        } else {
            let gone = tail.next_timeout(Duration::ZERO);
            assert!(matches!(gone, Err(Error::Truncated { .. })), "{tail:?}: {gone:?}");
            assert!(tail.is_over());
        }
    }
}

#[test]
fn a_tail_ends_where_the_front_was_truncated() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    let mut tails =
        [log.tail(TailFrom::First).unwrap(), builder(dir.path()).tail(TailFrom::First).unwrap()];
    append(&log, 1..=9);
    log.rotate().unwrap();
    append(&log, 10..=12);
    log.truncate_before(Seq::new(10)).unwrap();
    for tail in &mut tails {
        let gone = tail.next_timeout(Duration::ZERO);
        assert!(matches!(gone, Err(Error::Truncated { .. })), "{tail:?}: {gone:?}");
    }
    let mut tails =
        [log.tail(Seq::new(13)).unwrap(), builder(dir.path()).tail(Seq::new(13)).unwrap()];
    log.restart_at(Seq::new(5001), "").unwrap();
    for tail in &mut tails {
        let gone = tail.next_timeout(Duration::ZERO);
        let Err(Error::Truncated { first_seq, .. }) = gone else { panic!("{tail:?}: {gone:?}") };
        assert_eq!(first_seq.get(), 5001);
    }
}

#[test]
fn who_waits_for_a_tail_is_woken_by_the_log_and_by_whoever_stops_it() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    append(&log, 1..=1);
    for mut tail in
        [log.tail(TailFrom::END).unwrap(), builder(dir.path()).tail(TailFrom::END).unwrap()]
    {
        let (next, stopper) = (tail.next_seq().get(), tail.stopper());
        let (sender, shown) = std::sync::mpsc::channel();
        let follower = std::thread::spawn(move || {
            while let Some(record) = tail.next_timeout(LONG).unwrap() {
                sender.send(record.seq().get()).unwrap();
            }
            assert!(tail.is_over(), "nobody woke it");
        });
        let last = log.durable_seq().get() + 2;
        append(&log, last - 1..=last);
        for seq in next..last {
            assert_eq!(shown.recv_timeout(LONG).unwrap(), seq);
        }
        stopper.stop();
        follower.join().unwrap();
    }
    assert_eq!(log.shared().watermarks.following(), 0);
}

#[test]
#[cfg(unix)]
fn a_tail_elsewhere_ends_when_the_log_is_removed_or_moved_away() {
    let parent = tempfile::tempdir().unwrap();
    let (dir, moved) = (parent.path().join("log"), parent.path().join("moved"));
    let remove = |dir: &Path| std::fs::remove_dir_all(dir).unwrap();
    let move_away = |dir: &Path| std::fs::rename(dir, &moved).unwrap();
    for take_away in [&remove as &dyn Fn(&Path), &move_away] {
        let log = builder(&dir).open().unwrap();
        append(&log, 1..=3);
        log.close().unwrap();
        let mut tail = builder(&dir).tail(TailFrom::Last(1)).unwrap();
        assert_eq!(now_there(&mut tail), [3]);
        let follower = std::thread::spawn(move || tail.next_timeout(LONG));
        take_away(&dir);
        let ended = follower.join().unwrap();
        assert_matches!(&ended, Err(Error::Io { .. }));
    }
}

#[test]
fn a_tail_of_what_is_no_log_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    for path in [dir.path().join("absent"), dir.path().to_path_buf()] {
        let refused = builder(&path).tail(TailFrom::First);
        assert_matches!(refused, Err(Error::NotALog { .. }));
    }
}

#[cfg(feature = "stream")]
#[test]
fn a_tail_is_a_stream_that_a_task_waits_for_and_that_ends_with_the_log() {
    use futures_core::Stream;
    use std::future::poll_fn;
    use std::pin::Pin;

    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    let here = log.tail(TailFrom::First).unwrap();
    let elsewhere = builder(dir.path()).tail(TailFrom::First).unwrap();
    let followers = [here, elsewhere].map(|mut tail| {
        std::thread::spawn(move || {
            for seq in 1..=9 {
                let next = poll_fn(|context| Pin::new(&mut tail).poll_next(context));
                let record = crate::wakers::block_on(next).unwrap().unwrap();
                assert_eq!(record.seq().get(), seq);
            }
            tail
        })
    });
    append(&log, 1..=10);
    let [mut here, _elsewhere] = followers.map(|follower| follower.join().unwrap());
    log.close().unwrap();
    let mut next =
        || crate::wakers::block_on(poll_fn(|context| Pin::new(&mut here).poll_next(context)));
    assert!(next().unwrap().is_ok() && next().is_none());
}

#[test]
fn a_tail_ends_with_a_log_whose_last_handle_a_callback_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    append(&log, 1..=1);
    let tail = log.tail(TailFrom::First).unwrap();
    let shared = Arc::clone(&log.inner.shared);
    let (done, ended) = std::sync::mpsc::channel();
    let follower = std::thread::spawn(move || done.send(tail.count()).unwrap());
    spin_until!(shared.watermarks.following() > 0);
    run_callback(|| drop(log));
    assert_eq!(ended.recv_timeout(LONG), Ok(1));
    follower.join().unwrap();
}

#[test]
fn a_call_between_the_last_look_and_the_sleep_brings_another_look() {
    let dir = tempfile::tempdir().unwrap();
    let _log = builder(dir.path()).open().unwrap();
    let mut tail = builder(dir.path()).tail(TailFrom::First).unwrap();
    // Where the system reports changes, the first sleep only begins to watch the files.
    let can_watch = StdStorage::new(dir.path()).watch(ShardId::SINGLE).is_some();
    assert_eq!(tail.sleep(Waker::noop()).unwrap(), can_watch);
    assert_eq!(now_there(&mut tail), Vec::<u64>::new());
    Arc::clone(&tail.sleeper).wake();
    assert!(tail.sleep(Waker::noop()).unwrap(), "what it was called for may be new");
}

#[test]
fn a_segment_that_a_listing_missed_is_no_damage_but_one_that_is_gone_is() {
    for comes_back in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let log = builder(dir.path()).open().unwrap();
        for seq in 1..=3 {
            append(&log, seq..=seq);
            log.rotate().unwrap();
        }
        let name = segment_filename(log.options().shard, log.segments()[1].first_seq.get());
        let (second, aside) = (dir.path().join(name), dir.path().join("aside"));
        log.close().unwrap();
        std::fs::rename(&second, &aside).unwrap();
        let mut tail = builder(dir.path()).tail(TailFrom::First).unwrap();
        if comes_back {
            std::fs::rename(&aside, &second).unwrap();
            assert_eq!(now_there(&mut tail), seqs(1..=3));
        } else {
            assert!(matches!(tail.find_map(Result::err), Some(Error::Corrupt(_))));
        }
    }
}

#[test]
fn a_log_that_begins_while_a_tail_looks_for_it_is_not_damaged() {
    for _ in 0..crate::short_or_full(10, 30) {
        let dir = tempfile::tempdir().unwrap();
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| builder(dir.path()).open().unwrap());
            while !writer.is_finished() {
                let error = builder(dir.path()).tail(TailFrom::First).err();
                assert_matches!(error, None | Some(Error::NotALog { .. }));
            }
        });
    }
}

#[test]
fn damage_to_a_proven_record_is_told_although_it_hides_the_proof() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).segment_bytes(1 << 20).open().unwrap();
    log.append("to be damaged").unwrap();
    append(&log, 2..=3);
    let mut tail = builder(dir.path()).tail(TailFrom::First).unwrap();
    let path = dir.path().join(segment_filename(log.options().shard, 1));
    let mut bytes = std::fs::read(&path).unwrap();
    let at = bytes.windows(7).position(|bytes| bytes == b"damaged").unwrap();
    bytes[at] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let read = tail.next_timeout(Duration::ZERO);
    assert_matches!(read, Err(Error::Corrupt(_)));
}

#[test]
fn a_new_tail_reports_damage_that_only_a_later_batch_reveals() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).segment_bytes(1 << 20).open().unwrap();
    log.append("to be damaged").unwrap();
    append(&log, 2..=3);
    let path = dir.path().join(segment_filename(log.options().shard, 1));
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[0] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let read = builder(dir.path()).tail(TailFrom::First).unwrap().next_timeout(Duration::ZERO);
    assert_matches!(read, Err(Error::Corrupt(_)));
}

#[test]
fn a_tail_in_another_process_reads_little_more_than_the_new_batches() {
    use crate::io::StdStorage;
    use crate::io::hooked::{Hooked, Point};

    for level in [Durability::Synced, Durability::Written] {
        let dir = tempfile::tempdir().unwrap();
        let builder = builder(dir.path()).segment_bytes(4 << 20).first_segment_bytes(4 << 20);
        let log = builder.durability(level).open().unwrap();
        append(&log, 1..=1);
        let (sender, reads) = std::sync::mpsc::channel();
        let storage = Hooked::new(StdStorage::new(dir.path()), move |point| match point {
            Point::AfterRead(name, bytes) if name.ends_with(".seg") => {
                sender.send(bytes.len() as u64).unwrap()
            }
            _ => {}
        });
        let shard = log.options().shard;
        let mut tail = Tail::of_files(Arc::new(storage), shard, TailFrom::First).unwrap();
        for seq in 2..8 {
            log.flush().unwrap();
            append(&log, seq..=seq);
            assert_eq!(now_there(&mut tail), [seq - 1]);
            let largest = reads.try_iter().max().unwrap();
            // The first reads look for the end of the segment.
            assert!(seq == 2 || largest <= 512 << 10, "{level:?}: a read of {largest} bytes");
        }
    }
}
