//! Handles other than a log's writer do nothing in a child, and go on working in the parent.

use std::os::unix::net::UnixStream;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Waker};
use std::thread;

use ringwal::kv::DataWal;
use ringwal::replication::{Follower, InProcessTransport, StreamTransport, Transport, WalShipper};
use ringwal::streams::Streams;
use ringwal::{ConsumerOptions, Log, Seq, TailFrom};

use crate::{PATIENCE, fork, in_a_child, is_forked, polled, wait_for};

fn is_pending(future: impl Future) -> bool {
    let mut future = pin!(future);
    (0..2).all(|_| future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending())
}

pub(crate) fn a_child_that_drops_a_follower_cuts_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path().join("leader")).unwrap();
    let shipper = WalShipper::new(log.consumers());
    let replicate = |follower: &mut Follower, count: usize| {
        for _ in 0..count {
            log.append("an order").unwrap();
            let (near, far) = InProcessTransport::pair();
            thread::scope(|scope| {
                scope.spawn(|| shipper.serve(near));
                follower.catch_up(far).unwrap();
            });
        }
    };
    let copy = dir.path().join("replica");
    let mut follower = Some(Follower::open(&copy, "standby").unwrap());
    replicate(follower.as_mut().unwrap(), 4);
    let (mut has_replicated, replicating) = std::io::pipe().unwrap();
    let mut replicating = Some(replicating);
    let child = fork(|| {
        drop(replicating.take());
        std::io::copy(&mut has_replicated, &mut std::io::sink()).unwrap();
        follower.take().is_some()
    });
    replicate(follower.as_mut().unwrap(), 2);
    drop(replicating);
    wait_for(child);

    let identity = log.consumers().identity().unwrap();
    let mut uncreated = Log::builder(dir.path().join("new")).replica().unwrap();
    in_a_child(|| {
        let mut follower = follower.take().unwrap();
        assert!(is_forked(follower.catch_up(InProcessTransport::pair().0)));
        assert!(is_forked(uncreated.create(identity, Seq::FIRST)));
        let mut replica = follower.into_replica();
        assert!(is_forked(replica.sync()));
        assert!(is_forked(replica.publish()));
        assert!(is_forked(replica.rewind(Seq::FIRST)));
        assert!(is_forked(replica.consumers().open("new")));
        is_forked(replica.promote(u64::MAX))
    });
    assert!(!uncreated.dir().exists());
    drop(follower);
    assert_eq!(Log::builder(&copy).read_only().unwrap().map(Result::unwrap).count(), 6);
}

pub(crate) fn a_child_leaves_readers_and_consumers_alone() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    // After the first record of a batch, the second one is in memory.
    let mut batch = ringwal::Batch::new();
    batch.push("one").unwrap();
    batch.push("two").unwrap();
    log.append(&batch).unwrap();
    log.append("three").unwrap();
    let files = || Log::builder(dir.path());
    for mut reader in [log.reader().unwrap(), files().read_only().unwrap()] {
        let first = reader.next().unwrap().unwrap();
        in_a_child(|| {
            assert!(is_forked(reader.get(first.seq())));
            assert!(is_forked(reader.read(first.record_ref())));
            assert_eq!(files().read_only().unwrap().map(Result::unwrap).count(), 3);
            is_forked(reader.next().unwrap()) && reader.next().is_none()
        });
        assert_eq!(reader.next().unwrap().unwrap().data(), b"two");
    }
    for mut tail in [log.tail(TailFrom::First).unwrap(), files().tail(TailFrom::First).unwrap()] {
        tail.next().unwrap().unwrap();
        in_a_child(|| is_forked(tail.next().unwrap()) && tail.next().is_none());
        in_a_child(|| is_forked(polled(tail.next_async())));
        assert_eq!(tail.next().unwrap().unwrap().data(), b"two");
    }
    for consumers in [log.consumers(), files().consumers()] {
        let mut consumer = consumers.open("consumer").unwrap();
        let position = consumer.next().unwrap().unwrap().position();
        let mut feed = consumers.feed("feed", ConsumerOptions::new(), None).unwrap();
        let shipper = WalShipper::new(consumers.clone());
        let mut wait = pin!(shipper.wait_for_async("feed", Seq::FIRST));
        assert!(is_pending(&mut wait));
        in_a_child(|| {
            assert!(is_forked(consumer.commit(position)));
            assert!(is_forked(polled(consumer.commit_async(position))));
            assert!(is_forked(consumer.next_batch()));
            assert!(is_forked(feed.next(PATIENCE)));
            assert!(is_forked(feed.commit(feed.position())));
            assert!(is_forked(consumers.open("new")));
            assert!(is_forked(consumers.remove("consumer")));
            assert!(is_forked(consumers.is_open("consumer")));
            assert!(is_forked(consumers.list()));
            assert!(is_forked(consumers.history()));
            assert!(is_forked(consumers.position(Seq::FIRST)));
            assert!(is_forked(shipper.position("feed")));
            assert!(is_forked(shipper.wait_for("feed", Seq::FIRST, PATIENCE)));
            assert!(is_forked(shipper.serve(InProcessTransport::pair().0)));
            is_forked(polled(&mut wait))
        });
        consumer.commit(position).unwrap();
        assert!(feed.next(PATIENCE).unwrap().batches.is_some());
    }
    let mut stats = files().stats().unwrap();
    in_a_child(|| is_forked(stats.refresh()));
    let mut checkpoint = pin!(log.checkpoint_async(Seq::FIRST, "note"));
    // The helper thread may be done before the first poll ends.
    if is_pending(&mut checkpoint) {
        in_a_child(|| is_forked(polled(&mut checkpoint)));
    }
}

#[cfg(target_os = "linux")]
pub(crate) fn a_child_that_drops_a_tail_leaves_its_watch() {
    let watches = || {
        let files = std::fs::read_dir("/proc/self/fdinfo").into_iter().flatten();
        let texts = files.filter_map(|file| std::fs::read_to_string(file.ok()?.path()).ok());
        texts.filter(|text| text.contains("inotify wd:")).count()
    };
    let dir = tempfile::tempdir().unwrap();
    let _log = Log::open(dir.path()).unwrap();
    let mut tail = Log::builder(dir.path()).tail(TailFrom::First).ok();
    assert!(is_pending(tail.as_mut().unwrap().next_async()));
    let before = watches();
    if before == 0 {
        support::skipped!("a_child_that_drops_a_tail_leaves_its_watch: /proc shows no watch");
    }
    let waiting_tail = |dir: &std::path::Path| {
        let mut tail = Log::builder(dir).tail(TailFrom::First).unwrap();
        assert!(is_pending(tail.next_async()));
        tail
    };
    let other = tempfile::tempdir().unwrap();
    let _other_log = Log::open(other.path()).unwrap();
    let _others = [dir.path(), other.path()].map(waiting_tail);
    assert!(watches() <= 1, "the tails of a process share one inotify instance");
    in_a_child(|| {
        let inherited = watches();
        let _own = waiting_tail(dir.path());
        tail.take().is_some() && inherited == 0 && watches() == before
    });
    assert_eq!(watches(), before);
}

pub(crate) fn a_child_leaves_streams_and_snapshots_alone() {
    let dir = tempfile::tempdir().unwrap();
    let streams = Streams::open(dir.path().join("streams")).unwrap();
    let stream = streams.stream(1).unwrap();
    stream.append("one").unwrap();
    let entries = stream.entries(..).unwrap();
    // The store is empty, so no call needs a file.
    let store = DataWal::open(dir.path().join("store")).unwrap();
    let snapshot = store.snapshot().unwrap();
    let reader = DataWal::open_read_only(store.dir()).unwrap();
    let target = dir.path().join("target");
    let mut handles = Some((streams, stream, entries));
    in_a_child(|| {
        let (streams, stream, mut entries) = handles.take().unwrap();
        assert!(is_forked(stream.append("two")));
        assert!(is_forked(entries.next().unwrap()));
        assert!(is_forked(streams.backup_to(&target)));
        assert!(is_forked(snapshot.export_jsonl(&target)));
        assert!(is_forked(reader.compact_to(&target)));
        is_forked(reader.get("key"))
    });
    assert!(!target.exists());
}

pub(crate) fn a_child_leaves_a_rebuild_alone() {
    let dir = tempfile::tempdir().unwrap();
    let mut rebuild = Log::builder(dir.path().join("new")).rebuild(Seq::FIRST).ok();
    rebuild.as_mut().unwrap().push(1, ["one"]).unwrap();
    in_a_child(|| {
        #[cfg(feature = "internals")]
        ringwal::remove_unfinished();
        let mut rebuild = rebuild.take().unwrap();
        is_forked(rebuild.push(2, ["two"])) && is_forked(rebuild.finish())
    });
    assert_eq!(rebuild.unwrap().finish().unwrap().records, 1);
}

pub(crate) fn a_child_leaves_a_connection_alone() {
    fn check<T: Transport>((near, mut far): (T, T)) {
        let mut near = Some(near);
        in_a_child(|| {
            let mut near = near.take().unwrap();
            is_forked(near.send(b"child".to_vec(), PATIENCE))
                && is_forked(near.receive(9, PATIENCE))
        });
        near.as_mut().unwrap().send(b"parent".to_vec(), PATIENCE).unwrap();
        assert_eq!(far.receive(9, PATIENCE).unwrap(), b"parent");
    }
    check(InProcessTransport::pair());
    let (near, far) = UnixStream::pair().unwrap();
    let near = StreamTransport::from_halves(near.try_clone().unwrap(), near).unwrap();
    check((near, StreamTransport::new(far).unwrap()));
}

/// Another thread holds some lock at most of these forks.
pub(crate) fn a_child_of_a_running_parent_never_blocks() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    let seq = log.append("one").unwrap();
    let shipper = WalShipper::new(log.consumers());
    let mut wait = Box::pin(shipper.wait_for_async("absent", seq));
    assert!(is_pending(&mut wait));
    let mut handles = Some((wait, log.tail(seq).unwrap(), log.consumer("consumer").unwrap()));
    let work = || {
        std::hint::black_box((log.metrics(), format!("{log:?}")));
        shipper.acknowledge("copy", seq, seq, 0);
        is_forked(shipper.position("copy"))
    };
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let deadline = support::Deadline::start();
            while !is_over.load(Ordering::Relaxed) {
                deadline.check();
                assert!(!work());
            }
        });
        for _ in 0..30 {
            in_a_child(|| work() && handles.take().is_some());
        }
        is_over.store(true, Ordering::Relaxed);
    });
}
