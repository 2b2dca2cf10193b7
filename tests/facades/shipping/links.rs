//! Links that damage or hold up messages.

use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::ops::ControlFlow;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use ringwal::replication::{Follower, InProcessTransport, StreamTransport, Transport, WalShipper};
use ringwal::{Error, Log, ReplicationError, Result, Seq};
use support::{catch_up, contents};

use super::{LONG, NAME, assert_fails, dirs, peer, signed};

/// Gets each frame that an end sends, and its number.
type Hook = Box<dyn FnMut(usize, &mut [u8]) + Send>;

struct End {
    reader: PipeReader,
    writer: PipeWriter,
    frame: Vec<u8>,
    sent: usize,
    hook: Hook,
}

impl Read for End {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.reader.read(buffer)
    }
}

impl Write for End {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.frame.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        (self.hook)(self.sent, &mut self.frame);
        self.sent += 1;
        self.writer.write_all(&std::mem::take(&mut self.frame))
    }
}

/// The two ends of a connection. The frames of the first pass through `hook`.
fn link(is_split: bool, hook: Hook) -> [StreamTransport; 2] {
    let end = |reader, writer, hook: Hook| {
        let end = End { reader, writer, frame: Vec::new(), sent: 0, hook };
        if is_split {
            StreamTransport::from_halves(end.reader.try_clone().unwrap(), end).unwrap()
        } else {
            StreamTransport::new(end).unwrap()
        }
    };
    let there = io::pipe().unwrap();
    let back = io::pipe().unwrap();
    [end(back.0, there.1, hook), end(there.0, back.1, Box::new(|_, _| {}))]
}

fn is_connection<T>(result: &Result<T>) -> bool {
    matches!(result, Err(Error::Replication(ReplicationError::Connection { .. })))
}

#[test]
fn damage_to_any_part_of_a_message_after_the_greeting_ends_only_the_connection() {
    let damages: [fn(&mut [u8]); 7] = [
        |frame| frame[0] ^= 1,
        // The length: too short, and over the limit.
        |frame| frame[4..8].copy_from_slice(&[3, 0, 0, 0]),
        |frame| frame[7] = 255,
        // The version, the type, the id and the checksum. This type announces more messages.
        |frame| frame[8] ^= 2,
        |frame| frame[9] = 6,
        |frame| frame[10] ^= 1,
        |frame| frame[frame.len() - 1] ^= 1,
    ];
    let (_parent, leader, replica) = dirs();
    let log = Log::open(leader).unwrap();
    let shipper = WalShipper::new(log.consumers());
    let mut follower = Follower::open(&replica, NAME).unwrap();
    for (kind, damage) in damages.into_iter().enumerate() {
        for is_split in [false, true] {
            // The first update, the first fetch, and the acknowledgement.
            for (is_request, number) in [(false, 1), (true, 1), (true, 2)] {
                log.append("record").unwrap();
                let hook = move |sent, frame: &mut [u8]| {
                    if sent == number {
                        damage(frame);
                    }
                };
                let mut ends = link(is_split, Box::new(hook));
                if is_request {
                    ends.reverse();
                }
                let [near, far] = ends;
                thread::scope(|scope| {
                    let serving = scope.spawn(|| shipper.serve(near));
                    let followed = follower.catch_up(far).map(drop);
                    let served = serving.join().unwrap();
                    let case = format!("{kind}, {is_split}, {number}: {followed:?}, {served:?}");
                    assert!(is_connection(&followed) && is_connection(&served), "{case}");
                    assert_fails(if is_request { served } else { followed }, "damaged on its way");
                });
            }
        }
    }
    catch_up(&mut follower, &WalShipper::new(log.consumers())).unwrap();
    follower.promote(u64::MAX).unwrap();
    assert_eq!(contents(&Log::open(replica).unwrap()), contents(&log));
}

#[test]
fn only_garbage_in_place_of_the_greeting_and_an_intact_wrong_message_are_final() {
    let (_parent, leader, replica) = dirs();
    let identity = Log::open(leader).unwrap().consumers().identity().unwrap();
    let message = |kind: u8, id: u64, fields: &[u8]| {
        signed(&[&[1, kind][..], &id.to_le_bytes(), fields].concat())
    };
    let welcome = |flags: &[u8]| message(129, 3, &[&identity.to_bytes()[..], flags].concat());
    let mut follower = Follower::open(replica, NAME).unwrap();
    let mut follow = |frames: &[&[u8]]| follower.catch_up(peer(&frames.concat()));
    assert_fails(follow(&[b"Welcome"]), "does not follow the shipping protocol");
    assert_fails(follow(&[&welcome(&[2, 0]), &message(200, 4, b"")]), "does not follow the");
    for flags in [&[][..], &[1, 0]] {
        assert_fails(follow(&[&welcome(flags)]), "the leader runs a release of ringwal before");
    }
}

#[test]
fn a_follower_of_a_release_before_0_3_0_is_told_to_upgrade() {
    let (_parent, leader, _) = dirs();
    let log = Log::open(leader).unwrap();
    let shipper = WalShipper::new(log.consumers());
    for id in [1_u64, 2] {
        let hello = signed(&[&[1, 1][..], &id.to_le_bytes(), &[0], NAME.as_bytes()].concat());
        assert_fails(shipper.serve(peer(&hello)), "the follower runs a release of ringwal before");
    }
    assert!(log.consumers().list().unwrap().is_empty());
}

/// A log whose three records make three updates, within one segment.
fn backlog(dir: &std::path::Path) -> Log {
    let log = Log::builder(dir).first_segment_bytes(8 << 20).open().unwrap();
    for _ in 0..3 {
        log.append(vec![7; 2 << 20]).unwrap();
    }
    log
}

#[test]
fn an_update_is_confirmed_while_the_next_one_is_stuck_on_the_link() {
    let (_parent, leader, replica) = dirs();
    let log = backlog(&leader);
    let shipper = WalShipper::new(log.consumers()).timeout(LONG);
    let mut follower = Follower::open(replica, NAME).unwrap().timeout(LONG);
    let (release, held) = mpsc::channel::<()>();
    let hook = move |sent, _: &mut [u8]| {
        if sent == 2 {
            let _released = held.recv();
        }
    };
    let [near, far] = link(true, Box::new(hook));
    thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near).unwrap());
        scope.spawn(|| assert_eq!(follower.catch_up(far).unwrap().durable_seq.get(), 3));
        // The second one sees only the cursor, as a wait in another process does.
        for waiter in [&shipper, &WalShipper::new(log.consumers())] {
            assert!(waiter.wait_for(NAME, Seq::FIRST, LONG / 5).unwrap());
        }
        drop(release);
    });
}

#[test]
fn without_a_stream_an_update_that_was_slow_is_confirmed_before_the_next_is_requested() {
    struct Slow(InProcessTransport);
    impl Transport for Slow {
        fn send(&mut self, message: Vec<u8>, timeout: Duration) -> Result<()> {
            self.0.send(message, timeout)
        }

        fn receive(&mut self, bytes_max: usize, timeout: Duration) -> Result<Vec<u8>> {
            let message = self.0.receive(bytes_max, timeout)?;
            if message.len() > 1 << 20 {
                // The leader sends nothing without a request, so this takes the whole time.
                self.0.receive(bytes_max, Duration::from_millis(600)).unwrap_err();
            }
            Ok(message)
        }
    }
    let (_parent, leader, replica) = dirs();
    let shipper = WalShipper::new(backlog(&leader).consumers());
    let mut follower = Follower::open(replica, NAME).unwrap();
    let (near, far) = InProcessTransport::pair();
    thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near).unwrap());
        let followed = follower.follow(Slow(far), |progress| {
            assert_eq!(progress.durable_seq, Seq::FIRST);
            ControlFlow::Break(())
        });
        assert_eq!(followed.unwrap().durable_seq, Seq::FIRST);
    });
}
