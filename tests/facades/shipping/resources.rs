//! What a follower writes, and how it gets over a lack of descriptors.

use std::ops::ControlFlow;
use std::time::Duration;

use ringwal::replication::{Follower, Progress, WalShipper};
use ringwal::{ConsumerOptions, Error, Log, ReplicationError, Result, Seq, SimDisk, SimFault};
use support::contents;
use support::wire::Wire;

use super::NAME;

fn open(disk: &SimDisk) -> Log {
    Log::builder("sim").segment_bytes(65_536).disk(disk).open().unwrap()
}

fn follower_on(disk: &SimDisk, name: &str) -> Follower {
    Follower::new(Log::builder("sim").disk(disk).replica().unwrap(), name).unwrap()
}

fn catch_up(follower: &mut Follower, log: &Log) -> Result<Progress> {
    let mut session = WalShipper::new(log.consumers()).stepped_session();
    follower.catch_up(Wire::perfect(|request| session.reply(request)))
}

/// Calls `step` with `0..rounds`, each time the follower has caught up. Every update has cursors.
fn follow(disk: &SimDisk, log: &Log, rounds: u32, mut step: impl FnMut(u32)) {
    let mut session = WalShipper::new(log.consumers()).stepped_session();
    let wire = Wire::perfect(|request| {
        session.commit().unwrap();
        session.reply(request)
    });
    let mut rounds = 0..rounds;
    let followed = follower_on(disk, NAME).follow(wire, |progress| {
        if progress.lag_records() == 0 {
            let Some(round) = rounds.next() else { return ControlFlow::Break(()) };
            step(round);
        }
        ControlFlow::Continue(())
    });
    followed.unwrap();
}

fn files(disk: &SimDisk) -> Vec<Option<Vec<u8>>> {
    disk.names().iter().map(|name| disk.content(name)).collect()
}

#[test]
#[cfg_attr(windows, ignore = "a thread stores the cursors there, even on a simulated disk")]
fn a_follower_writes_no_more_for_more_followers_and_an_idle_pair_writes_nothing() {
    let writes_with = |others: usize| {
        let leader = SimDisk::new(1);
        let standby = SimDisk::new(2);
        let log = open(&leader);
        let feed = |n| log.consumers().feed(&format!("other-{n}"), ConsumerOptions::new(), None);
        let mut feeds: Vec<_> = (0..others).map(|n| feed(n).unwrap()).collect();
        let mut writes = 0;
        let mut idle = Vec::new();
        follow(&standby, &log, 20, |round| {
            match round {
                2 => standby.start_trace(),
                14 => idle = vec![files(&leader), files(&standby)],
                19 => {
                    assert!(idle == [files(&leader), files(&standby)]);
                    writes = standby.trace().iter().filter(|it| it.contains("write")).count();
                }
                _ => {}
            }
            if round < 10 {
                log.append("record").unwrap();
                for feed in &mut feeds {
                    feed.next(Duration::ZERO).unwrap();
                    feed.commit(feed.position()).unwrap();
                }
            }
        });
        // The end of the session has stored the newest positions.
        let stored = Log::builder("sim").disk(&standby).consumers().list_of_leader().unwrap();
        let seqs: Vec<_> = stored.iter().map(|it| it.committed.unwrap().seq().get()).collect();
        assert_eq!(seqs, vec![10; others]);
        assert!(writes > 0, "{:?}", standby.trace());
        writes
    };
    assert_eq!(writes_with(19), writes_with(0));
}

#[test]
#[cfg_attr(windows, ignore = "a thread stores the cursors there, even on a simulated disk")]
fn consumers_and_other_followers_continue_whenever_the_standby_is_killed_and_promoted() {
    let log = open(&SimDisk::new(1));
    let standby = SimDisk::new(2);
    let other = SimDisk::new(3);
    let mut billing = log.consumer("billing").unwrap();
    let mut follower = follower_on(&other, "other");
    catch_up(&mut follower, &log).unwrap();
    follow(&standby, &log, 12, |round| {
        let promoted = standby.fork();
        let last = follower_on(&promoted, NAME).promote(u64::MAX).unwrap();
        let new = open(&promoted);
        assert_eq!(new.consumer("billing").unwrap().next_seq(), last.next());
        new.consumers().remove("billing").unwrap();
        new.append("only the other follower's cursor holds this").unwrap();
        new.rotate().unwrap();
        new.truncate_before(new.append("last").unwrap()).unwrap();
        catch_up(&mut follower_on(&other.fork(), "other"), &new).unwrap();

        let seq = log.append("record").unwrap();
        log.rotate().unwrap();
        let record = billing.next_timeout(Duration::ZERO).unwrap().unwrap();
        billing.commit(record.position()).unwrap();
        catch_up(&mut follower, &log).unwrap();
        if round % 5 == 4 {
            assert!(log.truncate_before(seq).unwrap().segments > 0);
        }
    });
}

#[test]
fn a_lack_of_descriptors_at_any_call_of_either_end_ends_only_the_connection() {
    let mut wrong = Vec::new();
    for (is_leader, is_lasting) in [(false, false), (false, true), (true, false), (true, true)] {
        // First the replica is created, and then it follows a cut and a truncation.
        let leader = SimDisk::new(1);
        let standby = SimDisk::new(2);
        for stage in 0..2 {
            let log = open(&leader);
            if stage == 1 {
                catch_up(&mut follower_on(&standby, NAME), &log).unwrap();
                log.truncate_after(Seq::new(2)).unwrap();
                log.truncate_before(Seq::new(2)).unwrap();
                drop(log.consumer("billing").unwrap());
            }
            for _ in 0..3 {
                log.append("record").unwrap();
                log.rotate().unwrap();
            }
            let expected = contents(&log);
            log.close().unwrap();
            for calls in support::rounds() {
                let leader = leader.fork();
                let standby = standby.fork();
                let shipper = WalShipper::new(Log::builder("sim").disk(&leader).consumers());
                let mut follower = follower_on(&standby, NAME);
                let mut connect = || {
                    let mut session = shipper.stepped_session();
                    follower.catch_up(Wire::perfect(|request| session.reply(request)))
                };
                let short = if is_leader { &leader } else { &standby };
                if is_lasting {
                    short.fail_from(calls, SimFault::NoDescriptor);
                } else {
                    short.fail_at(calls, SimFault::NoDescriptor);
                }
                for _ in 0..2 {
                    match connect() {
                        Ok(_) => break,
                        Err(Error::Replication(ReplicationError::Connection { .. })) => {}
                        Err(error) => wrong.push(format!("{is_leader}, {stage}, {calls}: {error}")),
                    }
                }
                let struck = short.struck();
                short.heal();
                connect().unwrap_or_else(|error| panic!("{is_leader}, {struck:?}: {error}"));
                follower.promote(u64::MAX).unwrap();
                assert_eq!(contents(&open(&standby)), expected, "{struck:?}");
                if struck.is_empty() {
                    break;
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
