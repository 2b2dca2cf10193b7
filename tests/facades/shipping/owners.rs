//! Who may use a consumer's name, and what a leader keeps for the consumers of a replica.

use std::assert_matches;
use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use ringwal::replication::{Follower, InProcessTransport, WalShipper};
use ringwal::{ConsumerOptions, Error, Log, Result, Retention, Seq, TailFrom};
use support::{Deadline, catch_up};

use super::{NAME, dirs, replicate};

type Limits = (Option<u64>, Option<Duration>);

const DEFAULTS: Limits =
    (Some(ConsumerOptions::LAG_BYTES_DEFAULT), Some(ConsumerOptions::IDLE_DEFAULT));
const NONE: Limits = (None, None);

fn limits(log: &Log) -> Limits {
    let info = log.consumers().list().unwrap().into_iter().find(|it| it.name == NAME).unwrap();
    (info.lag_bytes_max, info.idle_max)
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Role {
    Application,
    Feed,
    Follower,
}

const ROLES: [Role; 3] = [Role::Application, Role::Feed, Role::Follower];

impl Role {
    /// Commits the log's only record under [`NAME`].
    fn consume(self, log: &Log, replica: &Path) -> Result<()> {
        let position = log.consumers().position(Seq::FIRST)?.unwrap();
        match self {
            Role::Application => {
                let mut consumer = log.consumer(NAME)?;
                consumer.next_timeout(Duration::ZERO)?;
                consumer.commit(position)
            }
            Role::Feed => {
                let mut feed = log.consumers().feed(NAME, ConsumerOptions::new(), None)?;
                feed.next(Duration::ZERO)?;
                feed.commit(position)
            }
            Role::Follower => replicate(log.consumers(), replica).map(drop),
        }
    }
}

#[test]
fn a_name_in_use_is_refused_to_every_other_role_until_it_is_removed() {
    for (owner, other) in ROLES.into_iter().flat_map(|it| ROLES.map(|other| (it, other))) {
        let (_parent, leader, replica) = dirs();
        let log = Log::open(&leader).unwrap();
        log.append("one").unwrap();
        // The replica knows the name, which does not entitle it to another's cursor.
        replicate(log.consumers(), &replica).unwrap();
        log.consumers().remove(NAME).unwrap();
        // A consumer that was only created may take any role.
        drop(log.consumer(NAME).unwrap());
        owner.consume(&log, &replica).unwrap();
        if owner == other {
            other.consume(&log, &replica).unwrap();
            continue;
        }
        let cursor = || std::fs::read(leader.join(format!("consumer-{NAME}.cursor"))).unwrap();
        for is_reset in [false, true] {
            if is_reset {
                let limit = ConsumerOptions::new().lag_bytes_max(Some(77));
                log.consumers().set(NAME, limit).unwrap();
                log.consumers().reset(NAME, TailFrom::First).unwrap();
            }
            let before = cursor();
            let error = other.consume(&log, &replica).unwrap_err().to_string();
            assert!(error.contains("remove the consumer"), "{owner:?}, {other:?}: {error}");
            assert!(cursor() == before, "{owner:?}, {other:?}");
        }
        log.consumers().remove(NAME).unwrap();
        other.consume(&log, &replica).unwrap();
    }
}

#[test]
fn a_follower_has_default_limits_only_while_its_replica_has_no_consumers() {
    let lag = ConsumerOptions::new().lag_bytes_max(DEFAULTS.0);
    let no_idle = ConsumerOptions::new().idle_max(None);
    for (chosen, without, with) in [
        (ConsumerOptions::new(), DEFAULTS, NONE),
        (lag, DEFAULTS, (DEFAULTS.0, None)),
        (no_idle, (DEFAULTS.0, None), NONE),
    ] {
        let (_parent, leader, replica) = dirs();
        let log = Log::open(leader).unwrap();
        log.append("one").unwrap();
        let shipper = WalShipper::new(log.consumers()).options(chosen);
        catch_up(&mut Follower::open(&replica, NAME).unwrap(), &shipper).unwrap();
        assert_eq!(limits(&log), without);

        drop(Log::builder(&replica).consumer("billing").unwrap());
        replicate(log.consumers(), &replica).unwrap();
        assert_eq!(limits(&log), with);

        Log::builder(&replica).consumers().remove("billing").unwrap();
        replicate(log.consumers(), &replica).unwrap();
        assert_eq!(limits(&log), without);
    }
}

#[test]
fn a_running_follower_tells_of_a_new_consumer() {
    let (_parent, leader, replica) = dirs();
    let log = Log::open(leader).unwrap();
    log.append("one").unwrap();
    let shipper = WalShipper::new(log.consumers());
    let (near, far) = InProcessTransport::pair();
    std::thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near).unwrap());
        let deadline = Deadline::start();
        let followed = Follower::open(&replica, NAME).unwrap().follow(far, |_| {
            deadline.check();
            drop(Log::builder(&replica).consumer("billing").unwrap());
            if limits(&log) == NONE { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        followed.unwrap();
    });
}

#[test]
fn a_consumer_at_the_end_of_a_cascade_counts_and_a_follower_alone_does_not() {
    let (parent, leader, middle) = dirs();
    let end = parent.path().join("end");
    let log = Log::open(leader).unwrap();
    log.append("one").unwrap();
    replicate(log.consumers(), &middle).unwrap();
    for expected in [DEFAULTS, NONE] {
        replicate(Log::builder(&middle).consumers(), &end).unwrap();
        replicate(log.consumers(), &middle).unwrap();
        assert_eq!(limits(&log), expected);
        drop(Log::builder(&end).consumer("billing").unwrap());
    }
}

#[test]
fn a_spool_frees_for_a_follower_only_once_its_replica_has_a_consumer() {
    let (_parent, leader, replica) = dirs();
    let retention = Retention::new().bytes(1 << 20).beyond_checkpoint(true).refuse_when_full(true);
    let log = Log::builder(leader).retention(retention).open().unwrap();
    let deadline = Deadline::start();
    let refusal = loop {
        deadline.check();
        match log.append([7; 50_000]) {
            Ok(_) => _ = replicate(log.consumers(), &replica).unwrap(),
            Err(error) => break error,
        }
        assert_eq!(log.apply_retention().unwrap().first_seq, Seq::FIRST);
    };
    assert_matches!(refusal, Error::LogFull { .. });
    assert_eq!(log.apply_retention().unwrap().first_seq, Seq::FIRST);

    let mut sink = Log::builder(&replica).consumer("sink").unwrap();
    replicate(log.consumers(), &replica).unwrap();
    support::poll_until(|| log.append([7; 50_000]).is_ok());
    assert!(log.first_seq() > Seq::FIRST);
    replicate(log.consumers(), &replica).unwrap();
    assert_eq!(sink.next().unwrap().unwrap().seq(), Seq::FIRST);
}

#[test]
#[cfg(feature = "sim")]
fn a_session_has_the_marks_that_a_peer_of_the_last_release_expects() {
    let (_parent, leader, replica) = dirs();
    let log = Log::open(leader).unwrap();
    log.append("one").unwrap();
    replicate(log.consumers(), &replica).unwrap();
    drop(Log::builder(&replica).consumer("billing").unwrap());
    let mut session = WalShipper::new(log.consumers()).stepped_session();
    let wire = support::wire::Wire::perfect(|request: &[u8]| {
        let reply = session.reply(request)?;
        let is_greeting = request[1] == 1;
        if is_greeting {
            assert_eq!(request[2..10], 3_u64.to_le_bytes());
            let identity_end = 10 + log.consumers().identity().unwrap().to_bytes().len();
            assert_eq!(reply[identity_end], 2);
        } else {
            assert_eq!(request[1] & 64, 64, "the replica has a consumer");
        }
        Some(reply)
    });
    Follower::open(&replica, NAME).unwrap().catch_up(wire).unwrap();
    assert_eq!(limits(&log), NONE);
}
