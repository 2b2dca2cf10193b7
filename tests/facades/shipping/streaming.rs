//! Several updates in flight, and the files that a replica writes for them.

use std::assert_matches;
use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::mem::DropGuard;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use ringwal::replication::{Follower, InProcessTransport, StreamTransport, Transport, WalShipper};
use ringwal::{Error, Log, Result, Seq};
use support::rng::Rng;
use support::{contents, disk_bytes, files, poll_until};

use super::{LONG, NAME, assert_fails, dirs, promote, replicate};

/// One end of two pipes. What it reads is held up while `gate` is locked.
#[derive(Clone)]
struct End {
    pipes: Arc<(PipeReader, PipeWriter)>,
    gate: Arc<Mutex<()>>,
}

impl End {
    fn pair() -> (End, End) {
        let (there, back) = (io::pipe().unwrap(), io::pipe().unwrap());
        let end = |pipes| End { pipes: Arc::new(pipes), gate: Arc::default() };
        (end((back.0, there.1)), end((there.0, back.1)))
    }

    fn transport(self, is_split: bool) -> StreamTransport {
        match is_split {
            true => StreamTransport::from_halves(self.clone(), self).unwrap(),
            false => StreamTransport::new(self).unwrap(),
        }
    }
}

impl Read for End {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&self.pipes.0).read(buffer).inspect(|_| drop(self.gate.lock()))
    }
}

impl Write for End {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (&self.pipes.1).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs `work` while a follower is connected, and passes it the follower's durable record. Returns
/// the results of the leader's session and of the follower's.
fn connected(
    shipper: &WalShipper,
    replica: &Path,
    (near, far): (impl Transport + Send, impl Transport + Send),
    work: impl FnOnce(&AtomicU64),
) -> (Result<()>, Result<()>) {
    let (durable, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    let mut follower = Follower::open(replica, NAME).unwrap();
    thread::scope(|scope| {
        let serving = scope.spawn(|| shipper.serve(near));
        let following = scope.spawn(|| {
            follower.follow(far, |progress| {
                durable.store(progress.durable_seq.get(), SeqCst);
                if is_over.load(SeqCst) {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })
        });
        let stop = DropGuard::new(&is_over, |is_over| is_over.store(true, SeqCst));
        work(&durable);
        drop(stop);
        (serving.join().unwrap(), following.join().unwrap().map(drop))
    })
}

fn confirm(log: &Log, shipper: &WalShipper, record: impl AsRef<[u8]>) -> Seq {
    let seq = log.append(record.as_ref()).unwrap();
    assert!(shipper.wait_for(NAME, seq, LONG).unwrap());
    seq
}

#[test]
fn records_flow_while_acknowledgements_are_on_their_way() {
    let (_parent, leader, replica) = dirs();
    let log = Log::open(leader).unwrap();
    let (shipper, (near, far)) = (WalShipper::new(log.consumers()), End::pair());
    let gate = Arc::clone(&near.gate);
    let ended =
        connected(&shipper, &replica, (near.transport(true), far.transport(true)), |seen| {
            let first = confirm(&log, &shipper, "first");
            let held = gate.lock().unwrap();
            // The acknowledgements must fit in the pipe, which is small on Windows.
            for _ in 0..if cfg!(windows) { 20 } else { 100 } {
                let seq = log.append("next").unwrap();
                poll_until(|| seen.load(SeqCst) == seq.get());
            }
            assert_eq!(shipper.position(NAME).unwrap(), Some(first));
            drop(held);
            assert!(shipper.wait_for(NAME, Seq::NONE, LONG).unwrap());
        });
    assert_matches!(ended, (Ok(()), Ok(())));
}

#[test]
fn either_end_may_be_unable_to_stream_and_a_session_releases_its_connection() {
    for splits in [[false, false], [false, true], [true, false], [true, true]] {
        let (_parent, leader, replica) = dirs();
        let log = Log::open(leader).unwrap();
        let (shipper, (near, far)) = (WalShipper::new(log.consumers()), End::pair());
        let pipes = [&near, &far].map(|end| Arc::downgrade(&end.pipes));
        let transports = (near.transport(splits[0]), far.transport(splits[1]));
        let ended = connected(&shipper, &replica, transports, |_| {
            for bytes in [1, 3000, 100_000, 1] {
                confirm(&log, &shipper, vec![7; bytes]);
            }
        });
        assert!(matches!(ended, (Ok(()), Ok(()))), "{splits:?}: {ended:?}");
        // As with a socket, neither half closes while a thread reads the other.
        poll_until(|| pipes.iter().all(|it| it.strong_count() == 0));
        assert_eq!(promote(&replica).unwrap().get(), 4);
    }
}

#[test]
fn the_last_records_of_a_closed_log_are_confirmed_before_the_stream_ends() {
    let (_parent, leader, replica) = dirs();
    let log = Log::open(&leader).unwrap();
    let (shipper, (near, far)) = (WalShipper::new(log.consumers()), End::pair());
    let gate = Arc::clone(&near.gate);
    let transports = (near.transport(true), far.transport(true));
    let cursors = Log::builder(&leader).consumers();
    let (served, _) = connected(&shipper, &replica, transports, |seen| {
        confirm(&log, &shipper, "first");
        let held = gate.lock().unwrap();
        let last = log.append("last").unwrap();
        log.close().unwrap();
        poll_until(|| seen.load(SeqCst) == last.get());
        drop(held);
        poll_until(|| !cursors.is_open(NAME).unwrap());
    });
    assert_matches!(served, Err(Error::Closed));
    assert_eq!(WalShipper::new(cursors).position(NAME).unwrap(), Some(Seq::new(2)));
}

#[test]
fn a_follower_that_acknowledges_nothing_gets_one_window_and_then_a_timeout() {
    let (_parent, leader, replica) = dirs();
    let log = Log::open(leader).unwrap();
    for _ in 0..24 {
        log.append(vec![7; 2 << 20]).unwrap();
    }
    /// Passes the greeting and the first fetch, and loses all later requests.
    struct Lossy(PipeWriter, u32);
    impl Write for Lossy {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if self.1 < 2 { self.0.write(bytes) } else { Ok(bytes.len()) }
        }

        fn flush(&mut self) -> io::Result<()> {
            self.1 += 1;
            Ok(())
        }
    }
    let (requests, replies) = (io::pipe().unwrap(), io::pipe().unwrap());
    let near = StreamTransport::from_halves(requests.0, replies.1).unwrap();
    let far = StreamTransport::from_halves(replies.0, Lossy(requests.1, 0)).unwrap();
    let shipper = WalShipper::new(log.consumers());
    let impatient = shipper.clone().timeout(Duration::from_secs(1));
    let mut follower = Follower::open(&replica, NAME).unwrap();
    thread::scope(|scope| {
        scope.spawn(|| assert_fails(impatient.serve(near), "timeout"));
        assert!(follower.catch_up(far).is_err());
    });
    assert!(follower.position().map_or(0, |it| it.seq().get()) <= 16);
    assert!(shipper.position(NAME).unwrap() <= Some(Seq::NONE));
}

#[test]
fn a_stream_follows_cuts_checkpoints_and_truncations_and_confirms_only_what_it_has() {
    for seed in 0..support::cases(2).into() {
        let (_parent, leader, replica) = dirs();
        let log = Log::builder(&leader).segment_bytes(support::sixteen_units()).open().unwrap();
        let (shipper, mut rng) = (WalShipper::new(log.consumers()), Rng::new(seed));
        let (copy, mut reader) = (Log::builder(&replica).consumers(), log.consumer("it").unwrap());
        let ended = connected(&shipper, &replica, InProcessTransport::pair(), |_| {
            let mut kept = confirm(&log, &shipper, "first");
            for _ in 0..support::short_or_full(45, 120) {
                let last = log.append(rng.next_u64().to_le_bytes()).unwrap();
                match rng.below(12) {
                    0 => {
                        log.truncate_after(Seq::new(rng.between(kept.get(), last.get()))).unwrap();
                    }
                    1 => {
                        kept = confirm(&log, &shipper, "kept");
                        while let Some(record) = reader.next_timeout(Duration::ZERO).unwrap() {
                            reader.commit(record.position()).unwrap();
                        }
                        log.checkpoint(kept, "").unwrap();
                        log.truncate_before(kept).unwrap();
                    }
                    2 | 3 => {
                        assert!(shipper.wait_for(NAME, last, LONG).unwrap());
                        let own = log.consumers().position(last).unwrap();
                        assert_eq!(copy.position(last).unwrap(), own, "seed {seed}");
                    }
                    _ => {}
                }
            }
            confirm(&log, &shipper, "last");
        });
        assert!(matches!(ended, (Ok(()), Ok(()))), "seed {seed}: {ended:?}");
        promote(&replica).unwrap();
        let copy = Log::open(&replica).unwrap();
        assert_eq!(copy.last_checkpoint(), log.last_checkpoint());
        assert!(contents(&copy).ends_with(&contents(&log)), "seed {seed}");
    }
}

#[test]
fn the_replica_of_a_log_without_padding_is_as_small_as_its_leader() {
    for (batches, segment_bytes) in [(30_000, 64 << 20), (5_000, 64 << 10)] {
        let (_parent, leader, replica) = dirs();
        let builder = Log::builder(&leader).segment_bytes(segment_bytes);
        let mut rebuild = builder.clone().rebuild(Seq::FIRST).unwrap();
        for batch in 0..batches {
            rebuild.push(1 + batch, [[7; 30]]).unwrap();
        }
        rebuild.finish().unwrap();
        let own = disk_bytes(&leader);
        let log = builder.open().unwrap();
        let shipper = WalShipper::new(log.consumers());
        let ended = connected(&shipper, &replica, InProcessTransport::pair(), |_| {
            confirm(&log, &shipper, "padded");
            confirm(&log, &shipper, "again");
        });
        assert_matches!(ended, (Ok(()), Ok(())));
        assert!(disk_bytes(&replica) < own + (1 << 20), "{} for {own}", disk_bytes(&replica));
        promote(&replica).unwrap();
        assert!(contents(&Log::open(&replica).unwrap()) == contents(&log));
    }
}

#[test]
fn a_replica_keeps_no_zeros_in_a_segment_that_it_has_left() {
    let (_parent, leader, replica) = dirs();
    let log = Log::open(leader).unwrap();
    let shipper = WalShipper::new(log.consumers());
    let ended = connected(&shipper, &replica, InProcessTransport::pair(), |_| {
        for round in 0..10 {
            confirm(&log, &shipper, "record");
            if round == 4 {
                log.rotate().unwrap();
            }
        }
    });
    assert_matches!(ended, (Ok(()), Ok(())));
    let segments: Vec<_> = files(&replica).into_iter().filter(|it| it.ends_with(".seg")).collect();
    assert_eq!(segments.len(), 2);
    for name in segments {
        let bytes = std::fs::read(replica.join(name)).unwrap();
        let last_block = &bytes[bytes.len() / 5 * 4..];
        assert!(last_block.windows(6).any(|it| it == b"record"));
    }
    assert_eq!(replicate(log.consumers(), &replica).unwrap().durable_seq.get(), 10);
}

#[test]
fn a_replica_that_is_to_replace_another_confirms_nothing_in_any_session() {
    let parent = tempfile::tempdir().unwrap();
    let [leader, old, new] = ["leader", "old", "new"].map(|name| parent.path().join(name));
    let log = Log::open(&leader).unwrap();
    let shipper = WalShipper::new(log.consumers());
    log.append("old").unwrap();
    support::catch_up(&mut Follower::open(&old, NAME).unwrap(), &shipper).unwrap();

    let catch_up = |follower: &mut Follower, is_split| {
        let (near, far) = End::pair();
        thread::scope(|scope| {
            scope.spawn(|| shipper.serve(near.transport(true)));
            follower.catch_up(far.transport(is_split))
        })
    };
    let is_confirmed = |seq| shipper.wait_for(NAME, seq, Duration::ZERO).unwrap();
    let mut follower = Follower::open(&new, NAME).unwrap().replacing(&old).unwrap();
    for _ in 0..3 {
        let seq = log.append("new").unwrap();
        assert_eq!(catch_up(&mut follower, true).unwrap().durable_seq, seq);
        assert!(!is_confirmed(seq) && !is_confirmed(Seq::new(2)));
    }
    assert_fails(catch_up(&mut follower, false), "does not stream");
    assert!(!is_confirmed(Seq::new(2)));

    drop(follower);
    catch_up(&mut Follower::open(&new, NAME).unwrap(), true).unwrap();
    assert!(is_confirmed(log.durable_seq()));
}
