//! A wait for a copy that reads the log's files makes the log prove that the record is durable.
//! These logs never do so on their own.

use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use ringwal::replication::{Follower, InProcessTransport, WalShipper};
use ringwal::{Builder, Durability, Log, Seq, Tail, TailFrom};
use support::executor::{block_on, poll_and_drop};

const NAME: &str = "standby";
const LONG: Duration = Duration::from_secs(60);

fn silent(dir: &Path) -> Builder {
    Log::builder(dir).note_after(None).sync_after(None)
}

#[track_caller]
fn assert_is_proven(tail: &mut Tail, seq: Seq) {
    while tail.next_seq() <= seq {
        tail.next_timeout(LONG).unwrap().expect("the record is never proven");
    }
}

#[test]
fn a_wait_proves_its_record_at_every_durability_and_after_a_cut() {
    for is_inline in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let log = silent(dir.path()).inline(is_inline).open().unwrap();
        let shipper = WalShipper::new(log.consumers());
        for _ in 0..2 {
            let mut tail = Log::builder(dir.path()).tail(TailFrom::First).unwrap();
            for durability in [Durability::Synced, Durability::Written, Durability::Queued] {
                let seq = log.at(durability).append("thread").unwrap();
                assert!(!shipper.wait_for(NAME, seq, Duration::ZERO).unwrap());
                assert_is_proven(&mut tail, seq);
                let seq = log.at(durability).append("task").unwrap();
                poll_and_drop(shipper.wait_for_async(NAME, Seq::NONE), 1);
                assert_is_proven(&mut tail, seq);
            }
            log.truncate_after(Seq::FIRST).unwrap();
        }
    }
}

#[test]
fn concurrent_waits_share_one_write() {
    let dir = tempfile::tempdir().unwrap();
    let log = silent(dir.path()).open().unwrap();
    let shipper = &WalShipper::new(log.consumers());
    let wait = move |seq| assert!(!shipper.wait_for(NAME, seq, Duration::ZERO).unwrap());
    // A cancelled wait for a record that does not exist leaves no request behind.
    wait(Seq::new(1000));
    let seqs: Vec<_> = (0..16).map(|_| log.append("more").unwrap()).collect();
    std::thread::scope(|scope| seqs.iter().for_each(|&seq| _ = scope.spawn(move || wait(seq))));
    assert_is_proven(&mut Log::builder(dir.path()).tail(TailFrom::First).unwrap(), seqs[15]);
    log.close().unwrap();
    assert_eq!(log.metrics().notes, 1);
}

#[test]
fn only_a_follower_that_reads_the_files_costs_a_write_even_for_a_record_that_comes_later() {
    for reads_files in [false, true] {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("log");
        let log = silent(&dir).open().unwrap();
        let shipper = WalShipper::new(log.consumers());
        let other = WalShipper::new(Log::builder(&dir).consumers());
        let serving = if reads_files { &other } else { &shipper };
        let mut follower = Follower::open(parent.path().join("copy"), NAME).unwrap();
        let (near, far) = InProcessTransport::pair();
        let (sender, connected) = std::sync::mpsc::channel();
        let until_first = move |progress: ringwal::replication::Progress| {
            sender.send(()).unwrap();
            match progress.durable_seq {
                Seq::NONE => ControlFlow::Continue(()),
                _ => ControlFlow::Break(()),
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(|| serving.serve(near));
            scope.spawn(|| follower.follow(far, until_first));
            connected.recv_timeout(LONG).unwrap();
            assert!(serving.wait_for(NAME, Seq::NONE, LONG).unwrap());
            let mut wait = Box::pin(shipper.wait_for_async(NAME, Seq::FIRST));
            poll_and_drop(&mut wait, 2);
            log.append("one").unwrap();
            block_on(wait).unwrap();
        });
        log.close().unwrap();
        assert_eq!(log.metrics().notes, u64::from(reads_files));
    }
}
