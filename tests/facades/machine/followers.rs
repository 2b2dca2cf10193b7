//! State machines with a follower.

use std::assert_matches;
use std::ops::ControlFlow;
use std::task::{Context, Waker};
use std::time::Duration;

use ringwal::replication::{Follower, InProcessTransport, WalShipper};
use ringwal::{ConsumerOptions, ReplicationError};

use super::*;

const NAME: &str = "standby";

fn catch_up(shipper: WalShipper, follower: &mut Follower) -> ringwal::Result<()> {
    let (near, far) = InProcessTransport::pair();
    thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near));
        follower.catch_up(far).map(drop)
    })
}

fn promoted(follower: Follower, dir: &Path) -> Diary {
    follower.promote(u64::MAX).unwrap();
    reopened(dir)
}

#[test]
fn no_reply_and_no_read_shows_what_the_follower_lacks() {
    let parent = tempfile::tempdir().unwrap();
    let builder = Durable::<Diary>::builder(parent.path().join("leader"));
    let builder = builder.follower(NAME, Duration::from_millis(1));
    let unconfirmed = MachineError::Unconfirmed { follower: NAME.to_owned() };
    let diary = builder.clone().open().unwrap();
    // Even the default state is a record that the follower lacks.
    assert_eq!(machine_error(diary.read(|_| ())), unconfirmed);
    assert_eq!(machine_error(diary.execute(&"one".to_owned())), unconfirmed);
    assert_eq!(machine_error(block_on(diary.execute_async(&String::new()))), unconfirmed);
    assert_eq!(machine_error(diary.read(|_| ())), unconfirmed);
    drop(diary);

    let diary = builder.open().unwrap();
    assert_eq!(machine_error(block_on(diary.read_async(|_| ()))), unconfirmed);
    let mut follower = Follower::open(parent.path().join("replica"), NAME).unwrap();
    catch_up(diary.shipper(), &mut follower).unwrap();
    assert_eq!(state(&diary), Diary { lines: vec!["one".to_owned()], refused: 1 });

    // The error's other advice.
    assert_eq!(machine_error(diary.submit(&"two".to_owned()).unwrap().wait()), unconfirmed);
    assert_eq!(machine_error(block_on(diary.submit(&String::new()).unwrap())), unconfirmed);
    diary.set_follower(None).unwrap();
    assert_eq!(state(&diary).lines, ["one", "two"]);
}

#[test]
fn waiting_calls_continue_when_their_follower_is_dropped_or_replaced() {
    for next in [None, Some(("next", Duration::MAX)), Some((NAME, Duration::ZERO))] {
        let parent = tempfile::tempdir().unwrap();
        let [leader, replica] = ["leader", "replica"].map(|name| parent.path().join(name));
        let sum = Durable::<Sum>::builder(leader).follower(NAME, Duration::MAX).open().unwrap();
        let shipper = sum.shipper();
        let mut own_wait = Box::pin(shipper.wait_for_async(NAME, ringwal::Seq::FIRST));
        let context = &mut Context::from_waker(Waker::noop());
        assert!(own_wait.as_mut().poll(context).is_pending());
        thread::scope(|scope| {
            let callers = [
                scope.spawn(|| sum.read(|_| ())),
                scope.spawn(|| block_on(sum.read_async(|_| ()))),
                scope.spawn(|| sum.execute(&vec![1])),
                scope.spawn(|| block_on(sum.execute_async(&vec![1]))),
                scope.spawn(|| sum.submit(&vec![1])?.wait()),
            ];
            support::poll_until(|| sum.metrics().records == 2 + 3);
            sum.set_follower(next).unwrap();
            if let Some(("next", _)) = next {
                assert!(!callers.iter().any(|caller| caller.is_finished()));
                let mut follower = Follower::open(&replica, "next").unwrap();
                support::poll_until(|| {
                    catch_up(sum.shipper(), &mut follower).unwrap();
                    callers.iter().all(|caller| caller.is_finished())
                });
                follower.promote(u64::MAX).unwrap();
                assert_eq!(reopened::<Sum>(&replica), Sum(3));
            }
            for outcome in callers.map(|caller| caller.join().unwrap()) {
                match next {
                    Some((NAME, _)) => assert_fails(outcome, "standby has not confirmed"),
                    _ => outcome.unwrap(),
                }
            }
        });
        // The program's own wait is for that follower, whichever is named.
        assert!(own_wait.as_mut().poll(context).is_pending());
    }
}

#[test]
fn a_read_after_a_change_succeeds_only_once_the_new_follower_has_every_command() {
    let parent = tempfile::tempdir().unwrap();
    let diary = Durable::<Diary>::open(parent.path().join("leader")).unwrap();
    write(&diary, "alone");
    for name in ["first", "second"] {
        diary.set_follower(Some((name, Duration::ZERO))).unwrap();
        let refused = diary.set_follower(Some(("no/name", Duration::ZERO)));
        assert_matches!(refused, Err(Error::Consumer(_)));
        assert_fails(diary.read(|_| ()), name);

        let replica = parent.path().join(name);
        let mut follower = Follower::open(&replica, name).unwrap();
        catch_up(diary.shipper(), &mut follower).unwrap();
        assert_eq!(state(&diary), promoted(follower, &replica));
    }
}

#[test]
fn a_close_does_not_tell_a_waiting_caller_that_its_command_changed_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let diary = Durable::<Diary>::builder(dir.path()).follower(NAME, Duration::MAX).open().unwrap();
    let line = "applied".to_owned();
    thread::scope(|scope| {
        let callers = [
            scope.spawn(|| diary.execute(&line)),
            scope.spawn(|| block_on(diary.execute_async(&line))),
        ];
        support::poll_until(|| diary.metrics().records == 2 + 2);
        diary.close().unwrap();
        for caller in callers {
            let error = machine_error(caller.join().unwrap());
            assert_matches!(error, MachineError::Unconfirmed { .. });
        }
    });
    assert_eq!(reopened::<Diary>(dir.path()).lines.len(), 2);
}

#[test]
fn a_follower_that_starts_after_a_truncation_confirms_and_takes_over() {
    let parent = tempfile::tempdir().unwrap();
    let [leader, replica] = ["leader", "replica"].map(|name| parent.path().join(name));
    let diary = small::<Diary>(&leader).open().unwrap();
    (0..5).for_each(|n| _ = write(&diary, n.to_string().repeat(30_000)));
    diary.close().unwrap();

    let diary = small::<Diary>(&leader).follower(NAME, Duration::MAX).open().unwrap();
    assert!(diary.recovery().first_seq.get() > 1);
    let mut follower = Follower::open(&replica, NAME).unwrap();
    let (near, far) = InProcessTransport::pair();
    let last = thread::scope(|scope| {
        scope.spawn(|| diary.shipper().serve(near));
        scope.spawn(|| follower.follow(far, |_| ControlFlow::Continue(())));
        for n in 0..3 {
            write(&diary, n);
            diary.snapshot().unwrap();
        }
        block_on(diary.execute_async(&"last".to_owned())).unwrap();
        let last = state(&diary);
        diary.close().unwrap();
        last
    });
    assert_eq!(promoted(follower, &replica), last);
}

#[test]
fn a_follower_and_its_own_survive_snapshots_that_are_larger_than_their_lag_limit() {
    let parent = tempfile::tempdir().unwrap();
    let [leader, middle, far] = ["leader", "middle", "far"].map(|name| parent.path().join(name));
    let limit = ConsumerOptions::new().lag_bytes_max(Some(512 << 10));
    let diary = small::<Diary>(&leader).segment_bytes(512 << 10).snapshot_after_bytes(u64::MAX);
    let diary = diary.open().unwrap();
    let mut followers = [&middle, &far].map(|dir| Follower::open(dir, NAME).unwrap());
    let catch_up_both = |[first, second]: &mut [Follower; 2]| {
        catch_up(diary.shipper().options(limit), first)?;
        catch_up(WalShipper::new(Log::builder(&middle).consumers()).options(limit), second)
    };
    write(&diary, "x".repeat(2 << 20));
    catch_up_both(&mut followers).unwrap();
    for n in 0..2 {
        write(&diary, n.to_string().repeat(100_000));
        diary.snapshot().unwrap();
    }
    let listed = Log::builder(&leader).consumers().list().unwrap().remove(0);
    assert!(listed.lag_bytes > 4 << 20 && listed.limit_used < 1.5, "{listed:?}");
    catch_up_both(&mut followers).unwrap();
    let [mut first, second] = followers;
    assert_eq!(promoted(second, &far), state(&diary));

    // A follower that is gone still cannot fill the disk.
    for n in 0..4 {
        write(&diary, n);
        diary.snapshot().unwrap();
    }
    let lost = catch_up(diary.shipper(), &mut first);
    assert_matches!(lost, Err(Error::Replication(ReplicationError::Gap { .. })));
}

#[test]
fn a_named_follower_that_is_connected_survives_any_lag_limit() {
    let parent = tempfile::tempdir().unwrap();
    let [leader, replica] = ["leader", "replica"].map(|name| parent.path().join(name));
    let builder = small::<Sum>(&leader).snapshot_after_bytes(u64::MAX);
    let sum = builder.follower(NAME, Duration::from_secs(60)).open().unwrap();
    let shipper = sum.shipper().options(ConsumerOptions::new().lag_bytes_max(Some(0)));
    let mut follower = Follower::open(&replica, NAME).unwrap();
    let (near, far) = InProcessTransport::pair();
    let slowly = |_| {
        thread::park_timeout(Duration::from_millis(50));
        ControlFlow::Continue(())
    };
    let command = vec![1; 40_000];
    let replies = thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near));
        scope.spawn(|| follower.follow(far, slowly));
        sum.execute(&command).unwrap();
        let clients: Vec<_> = (0..8).map(|_| scope.spawn(|| sum.execute(&command))).collect();
        support::poll_until(|| sum.metrics().records == 2 + 9);
        sum.snapshot().unwrap();
        let replies: Vec<_> = clients.into_iter().map(|it| it.join().unwrap()).collect();
        sum.close().unwrap();
        replies
    });
    replies.into_iter().for_each(Result::unwrap);
    follower.promote(u64::MAX).unwrap();
    assert_eq!(reopened::<Sum>(&replica), Sum(9 * 40_000));
}

#[test]
fn an_old_leader_is_whole_at_its_followers_last_record_after_any_snapshot() {
    let parent = tempfile::tempdir().unwrap();
    let [leader, replica] = ["leader", "replica"].map(|name| parent.path().join(name));
    let builder = small::<Sum>(&leader).snapshot_after_bytes(u64::MAX);
    let sum = builder.follower(NAME, Duration::from_secs(60)).open().unwrap();
    let (shipper, (near, far)) = (sum.shipper(), InProcessTransport::pair());
    let mut follower = Follower::open(&replica, NAME).unwrap();
    let confirmed = thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near));
        scope.spawn(|| follower.follow(far, |_| ControlFlow::Continue(())));
        (0..4).for_each(|_| sum.execute(&vec![1; 40_000]).unwrap());
        sum.snapshot().unwrap();
        let confirmed = shipper.position(NAME).unwrap().unwrap();
        sum.close().unwrap();
        confirmed
    });
    Log::builder(&leader).demote().unwrap().rewind(confirmed).unwrap();
    assert_eq!(confirmed, follower.position().unwrap().seq());
}

#[test]
fn an_old_leader_is_rewound_to_the_end_of_its_snapshot_although_it_freed_records_later() {
    let parent = tempfile::tempdir().unwrap();
    let [leader, replica] = ["leader", "replica"].map(|name| parent.path().join(name));
    let sum = small::<Sum>(&leader).snapshot_after_bytes(u64::MAX).open().unwrap();
    let mut follower = Follower::open(&replica, NAME).unwrap();
    catch_up(sum.shipper(), &mut follower).unwrap();
    let holder = sum.consumers().open("holder").unwrap();
    (0..4).for_each(|_| sum.execute(&vec![1; 40_000]).unwrap());
    sum.snapshot().unwrap();
    catch_up(sum.shipper(), &mut follower).unwrap();
    sum.execute(&vec![1]).unwrap();
    drop(holder);
    sum.consumers().remove("holder").unwrap();
    // The last round of the snapshot thread frees what the consumer has held.
    drop(sum);

    let (mut old, last_common) =
        (Log::builder(&leader).demote().unwrap(), follower.promote(u64::MAX));
    assert!(old.consumers().state().unwrap().first_seq > 1);
    let inside = old.rewind(last_common.as_ref().unwrap().prev());
    assert_matches!(inside, Err(Error::OutOfRange { .. }));
    old.rewind(last_common.unwrap()).and_then(|()| old.promote(u64::MAX)).unwrap();
    assert_eq!(reopened::<Sum>(&leader), Sum(4 * 40_000));
}

#[test]
fn a_follower_that_is_down_does_not_prevent_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let diary = small::<Diary>(dir.path()).follower(NAME, Duration::ZERO).open().unwrap();
    diary.execute(&"x".repeat(256 << 10)).unwrap_err();
    diary.close().unwrap();
    let diary = Durable::<Diary>::open(dir.path()).unwrap();
    assert!(diary.recovery().first_seq.get() > 1);
    assert_eq!(state(&diary).lines.len(), 1);
}
