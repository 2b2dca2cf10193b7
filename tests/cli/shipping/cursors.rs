//! What `promote` and `demote` do and say if a consumer exists on both machines.

use std::path::Path;
use std::process::Output;

use ringwal::{ConsumerOptions, Log, TailFrom};

use super::{append, assert_says, once};
use crate::command::{assert_exit, new_dir, run};

#[track_caller]
fn ok(line: &str, dir: &Path) -> Output {
    let output = run(&line.split(' ').collect::<Vec<_>>(), dir);
    assert_exit(&output, 0);
    output
}

#[test]
fn a_consumer_that_starts_early_on_the_standby_skips_nothing() {
    let (_parent, leader) = new_dir();
    let standby = leader.with_extension("standby");
    append("one\n", &leader);
    ok("consumers --set billing --from end", &leader);
    append("two\n", &leader);
    assert_exit(&once(&standby, &leader), 0);
    let at_end = ConsumerOptions::new().start(TailFrom::END);
    let running = Log::builder(&standby).consumers().open_with("billing", at_end).unwrap();
    assert_says(&run(&["promote"], &standby), 1, "consumer billing is in use");
    drop(running);
    let said = "the leader's was at record 2, and the replica's at record 3; the leader's is used";
    assert_says(&ok("promote", &standby), 0, said);
    assert_eq!(ok("tail --consumer billing --commit-on-read", &standby).stdout, b"two\n");
    assert_says(
        &ok("demote", &leader),
        0,
        "billing no longer reads this log; its next record was 2",
    );
}

#[test]
fn a_consumer_whose_limit_is_set_on_both_machines_is_not_lost() {
    let (_parent, leader) = new_dir();
    let standby = leader.with_extension("standby");
    append("one\n", &leader);
    assert_exit(&once(&standby, &leader), 0);
    for dir in [&leader, &standby] {
        ok("consumers --set billing --lag-bytes-max 1", dir);
    }
    append("two\n", &leader);
    ok("tail --consumer billing --commit-on-read", &leader);
    ok("truncate --before 2 --beyond-checkpoint --execute", &leader);
    assert_exit(&once(&standby, &leader), 0);
    assert_says(&run(&["consumers"], &standby), 1, "lost");
    assert_says(&ok("promote", &standby), 0, "the leader's is used");
    append("three\n", &standby);
    assert_eq!(ok("tail --consumer billing --commit-on-read", &standby).stdout, b"three\n");
}

#[test]
fn a_consumer_that_is_behind_on_the_standby_keeps_its_place_until_it_is_moved() {
    let (_parent, leader) = new_dir();
    let standby = leader.with_extension("standby");
    append("one\n", &leader);
    assert_exit(&once(&standby, &leader), 0);
    append("two\n", &leader);
    for dir in [&leader, &standby] {
        ok("tail --consumer billing --commit-on-read", dir);
    }
    assert_exit(&once(&standby, &leader), 0);
    let promoted = ok("promote", &standby);
    assert_says(&promoted, 0, "at record 3, and the replica's at record 2; the replica's is used");
    assert_says(&promoted, 0, "billing continues at record 2");
    assert_says(&promoted, 0, "--reset billing --from SEQ");
    ok("consumers --reset billing --from 3", &standby);
    assert_eq!(ok("tail --consumer billing --commit-on-read", &standby).stdout, b"");
}
