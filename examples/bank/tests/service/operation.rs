//! What an operator does and gets wrong.

use std::fs;
use std::time::Duration;

use ringwal::Log;

use crate::pair::{Pair, Return, back_up};
use crate::process::{Leader, run};
use crate::records::Records;

fn pair_with_a_deposit() -> Pair {
    let pair = Pair::start("--confirm-millis 50", Duration::ZERO);
    assert_eq!(pair.leader().connect().ask("deposit 1 1 ann 100"), "ok 100");
    pair
}

#[track_caller]
fn assert_fails<T>(outcome: Result<T, String>, cause: &str) {
    let message = outcome.err().expect("it succeeded");
    assert!(message.contains(cause), "{message}");
}

#[test]
fn a_wrong_path_never_starts_an_empty_bank() {
    let empty = tempfile::tempdir().unwrap();
    for dir in [empty.path(), &empty.path().join("missing")] {
        assert_fails(Leader::start(dir, "--alone"), "check the path");
        assert_fails(run("promote", dir, &[]), "is not a replica");
        assert_fails(run("demote", dir, &[]), "not a log");
    }
    assert_fails(run("init", empty.path(), &[]), "exists");
    assert_eq!(fs::read_dir(empty.path()).unwrap().count(), 0);
}

#[test]
fn a_command_without_a_standby_is_unconfirmed_and_its_retries_apply_it_once() {
    let mut pair = pair_with_a_deposit();
    pair.kill_standby();
    let mut bank = pair.leader().connect();
    for request in ["deposit 1 2 ann 5", "deposit 1 2 ann 5", "balance ann", "last 1", "total"] {
        let reply = bank.try_ask(request).unwrap();
        assert!(reply.starts_with("retry follower standby has not confirmed"), "{reply}");
    }
    pair.start_standby().unwrap();
    assert_eq!(bank.ask("deposit 1 2 ann 5"), "ok 105");
    assert_eq!(bank.ask("total"), "ok 105");
}

#[test]
fn a_terminated_leader_takes_a_snapshot_and_can_swap_roles() {
    let mut pair = pair_with_a_deposit();
    pair.take_leader().terminate().unwrap();
    let records = Records::of(&pair.leader_dir);
    assert_eq!(records.snapshot.covers, records.commands);
    pair.kill_standby();
    assert_fails(Leader::start(&pair.standby_dir, ""), "promote the replica");
    pair.promote();
    pair.start_leader("");
    assert_fails(pair.start_standby(), "must be demoted");
    // The standby may have missed that snapshot.
    assert_ne!(pair.bring_back(), Return::NewAfterGap);
    assert_eq!(pair.leader().connect().ask("balance ann"), "ok 100");
}

#[test]
fn an_old_leader_that_starts_again_confirms_no_command() {
    let mut pair = pair_with_a_deposit();
    pair.take_leader().kill();
    pair.promote();
    let old = Leader::start(&pair.standby_dir, "--confirm-millis 50").unwrap();
    let reply = old.connect().try_ask("deposit 1 2 ann 5").unwrap();
    assert!(reply.starts_with("retry "), "{reply}");
    old.process.kill();
    pair.start_leader("");
    assert_eq!(pair.bring_back(), Return::Rewound);
    assert_eq!(pair.leader().connect().ask("balance ann"), "ok 100");
}

#[test]
fn a_standby_keeps_the_commands_that_a_restored_leader_lacks() {
    let mut pair = pair_with_a_deposit();
    let backup = pair.leader_dir.with_file_name("backup");
    back_up(&pair.leader_dir, &backup);
    assert_eq!(pair.leader().connect().ask("deposit 1 2 ann 5"), "ok 105");
    pair.take_leader().kill();
    pair.leader_dir = backup;
    pair.start_leader("");
    assert_fails(pair.standby.take().unwrap().outcome(), "and promote the replica");
    pair.take_leader().kill();
    pair.promote();
    pair.start_leader("");
    assert_eq!(pair.bring_back(), Return::Demoted);
    assert_eq!(pair.leader().connect().ask("balance ann"), "ok 105");
}

#[test]
fn a_lost_standby_is_replaced_once_its_consumer_is_removed() {
    let mut pair = pair_with_a_deposit();
    let consumers = Log::builder(&pair.leader_dir).consumers();
    support::poll_until(|| consumers.list().unwrap()[0].lag_records == 0);
    pair.kill_standby();
    fs::remove_dir_all(&pair.standby_dir).unwrap();
    assert_fails(pair.start_standby(), "remove the consumer");
    pair.replace_standby();
    pair.take_leader().kill();
    pair.promote();
    pair.start_leader("--alone");
    assert_eq!(pair.leader().connect().ask("balance ann"), "ok 100");
}
