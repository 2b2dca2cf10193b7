//! What the messages of replication advise works, and removes only what it names.

use std::path::Path;
use std::process::Output;

use ringwal::replication::WalShipper;
use ringwal::{Batch, Log, Seq};

use super::pair::{Pair, Service};
use super::{append, assert_says, follow_via, once};
use crate::command::{assert_exit, new_dir, run, stderr};

/// Runs the first command that a message gives as `ringwal NAME DIR ...`.
fn obey(said: &str, name: &str, dir: &Path, copy: &Path) -> Output {
    let (_, rest) = said.split_once(&format!("ringwal {name} DIR")).expect(said);
    let words = rest.split([',', ';', ')']).next().unwrap().split_whitespace();
    let words = words.map(|word| if word == "COPY" { copy.to_str().unwrap() } else { word });
    run(&[name].into_iter().chain(words).collect::<Vec<_>>(), dir)
}

#[test]
fn the_advice_after_a_divergence_keeps_the_records_and_changes_no_other_shard() {
    let (parent, leader) = new_dir();
    let [replica, restored, kept] =
        ["replica", "restored", "kept"].map(|it| parent.path().join(it));
    let follow = |shard: &str, leader: &Path| {
        let mut follow = follow_via(&replica, &["--once", "--shard", shard], &[], leader);
        follow.args(["--shard", shard]).output().unwrap()
    };
    let dump = |shard, dir| run(&["dump", "--shard", shard], dir).stdout;
    let mut batch = Batch::new();
    batch.push("two").unwrap();
    batch.push("three").unwrap();
    for shard in [0, 1] {
        let log = Log::builder(&leader).shard(shard.into()).open().unwrap();
        log.append("one").and_then(|_| log.append(&batch)).unwrap();
        if shard == 1 {
            log.backup_to(&restored).unwrap();
        }
        log.append("four").and_then(|_| log.close()).unwrap();
        assert_exit(&follow(&shard.to_string(), &leader), 0);
    }
    let log = Log::builder(&restored).shard(1.into()).open().unwrap();
    log.truncate_after(Seq::new(2)).and_then(|()| log.close()).unwrap();

    let said = stderr(&follow("1", &restored));
    assert_exit(&obey(&said, "backup", &replica, &kept), 0);
    assert_says(
        &run(&["follow", "--shard", "1", "--rewind-to", "2"], &replica),
        2,
        "batch, which may be atomic; give --rewind-to 1",
    );
    assert_exit(&obey(&said, "follow", &replica, &kept), 0);
    assert_exit(&follow("1", &restored), 0);
    assert_eq!(dump("1", &replica), b"one\ntwo\n");
    assert_eq!([dump("0", &replica), dump("1", &kept)], [b"one\ntwo\nthree\nfour\n"; 2]);
}

#[test]
fn a_follower_that_is_ahead_of_a_replica_is_told_to_let_it_catch_up() {
    let (parent, leader) = new_dir();
    let [lagging, ahead] = ["lagging", "ahead"].map(|name| parent.path().join(name));
    append("one\n", &leader);
    assert_exit(&once(&lagging, &leader), 0);
    append("two\n", &leader);
    assert_exit(&run(&["backup", ahead.to_str().unwrap()], &leader), 0);
    assert_exit(&run(&["demote"], &ahead), 0);
    let refused = once(&ahead, &lagging);
    assert_says(&refused, 1, "ends at record 1, and is behind this follower; let it catch up");
    assert!(!stderr(&refused).contains("rewind"), "{refused:?}");
    assert_exit(&once(&lagging, &leader), 0);
    assert_says(&once(&ahead, &lagging), 0, "durable up to 2");
}

#[test]
fn a_new_replica_takes_the_name_of_a_lost_one_while_the_leader_runs() {
    for pair in Pair::of_each_kind() {
        let service = pair.open(&pair.leader);
        let shipper = WalShipper::new(service.consumers());
        let confirmed = || shipper.position("standby").unwrap().unwrap_or(Seq::NONE);
        let before = confirmed();
        assert!(before > Seq::NONE);
        pair.lose_replica();
        let said = pair.refusal("keep the name");
        assert_eq!(confirmed(), Seq::NONE, "the lost replica still confirms records");
        pair.obey(&said, "consumers");
        assert_eq!(confirmed(), Seq::NONE);
        pair.follow();
        assert!(confirmed() >= before);
        pair.assert_takes_over_with(1);
    }
}

#[test]
fn a_name_that_a_consumer_has_is_free_once_that_is_removed() {
    for pair in Pair::of_each_kind() {
        pair.lose_replica();
        for action in ["--remove", "--set"] {
            assert_exit(&run(&["consumers", action, "standby"], &pair.leader), 0);
        }
        pair.obey(&pair.refusal("not a follower, so choose another name"), "consumers");
        pair.follow();
        pair.assert_takes_over_with(1);
    }
}

#[test]
fn a_replica_is_promoted_before_it_is_opened_and_a_leader_demoted_before_it_follows() {
    for pair in Pair::of_each_kind() {
        let said = Service::open(pair.kind, &pair.replica).err().unwrap().to_string();
        assert!(said.contains("promote the replica") && !said.contains("read-only"), "{said}");
        pair.obey(&stderr(&run(&["recover"], &pair.replica)), "promote");
        pair.open(&pair.replica).write(2);
        let pair = pair.swapped();
        pair.refusal("must be demoted");
        assert_exit(&run(&["demote"], &pair.replica), 0);
        pair.follow();
        pair.assert_takes_over_with(2);
    }
}

#[test]
fn a_demoted_log_does_not_start_a_consumer_anew() {
    for pair in Pair::of_each_kind() {
        let job = |dir: &Path| {
            run(&["tail", "--consumer", "mail", "--commit-on-read", "--format", "digest"], dir)
        };
        let records = |dir: &Path| {
            let output = job(dir);
            assert_exit(&output, 0);
            output.stdout
        };
        let all = records(&pair.leader);
        pair.follow();
        assert_exit(&run(&["promote"], &pair.replica), 0);
        assert_says(&run(&["demote"], &pair.leader), 0, "run these consumers on the new leader");
        let pair = pair.swapped();
        assert_says(&job(&pair.replica), 2, "belongs to its leader");
        pair.follow();
        let refused = job(&pair.replica);
        assert_says(&refused, 2, "belongs to its leader");
        assert_says(&run(&["consumers"], &pair.replica), 0, "mail (of the leader)");
        assert!(!all.is_empty() && refused.stdout.is_empty() && records(&pair.leader).is_empty());

        // Setting a limit on both machines does not bring the records back either.
        assert_exit(&run(&["consumers", "--set", "mail", "--idle-max", "1d"], &pair.replica), 0);
        assert!(records(&pair.replica).is_empty());
        pair.obey(&stderr(&run(&["demote"], &pair.replica)), "consumers");
        pair.obey(&stderr(&refused).replace("SEQ|", ""), "consumers");
        assert_eq!(records(&pair.replica), all);
    }
}

#[test]
fn after_a_gap_a_new_replica_follows_and_higher_limits_prevent_the_next() {
    for pair in Pair::of_each_kind() {
        let stay_away = |limit, value| {
            let mut follow = follow_via(&pair.replica, &["--once"], &[], &pair.leader);
            let limits = ["--lag-bytes-max", limit, "--idle-max", limit];
            assert_exit(&follow.args(limits).output().unwrap(), 0);
            for _ in 0..3 {
                pair.open(&pair.leader).write(value).free();
            }
        };
        stay_away("1", 2);
        let said = pair.refusal("start a new replica");
        assert!(said.contains("--lag-bytes-max and --idle-max of ringwal ship"), "{said}");
        pair.lose_replica();
        stay_away("none", 3);
        pair.follow();
        pair.assert_takes_over_with(3);
    }
}

#[test]
fn a_former_leader_that_follows_too_late_is_not_told_to_raise_limits() {
    for pair in Pair::of_each_kind() {
        let promoted = run(&["promote"], &pair.replica);
        assert_says(&promoted, 0, "no cursors; if its leader had consumers, each starts anew");
        let pair = pair.swapped();
        for _ in 0..3 {
            pair.open(&pair.leader).write(2).free();
        }
        assert_exit(&run(&["demote"], &pair.replica), 0);
        let refused = once(&pair.replica, &pair.leader);
        assert_says(&refused, 1, "following as standby; start a new replica with --start-anew");
        assert!(!stderr(&refused).contains("limits"), "{refused:?}");
        pair.start_new_replica();
        pair.assert_takes_over_with(2);
    }
}

#[test]
fn an_incomplete_replica_catches_up_or_is_replaced_if_it_began_too_late() {
    for is_late in [false, true] {
        for pair in Pair::of_each_kind() {
            let consumers = Log::builder(&pair.leader).consumers();
            consumers.remove("standby").unwrap();
            pair.lose_replica();
            pair.open(&pair.leader).write(2).free();
            pair.open(&pair.leader).write(3);
            let mut first_seq = Seq::new(consumers.state().unwrap().first_seq);
            if is_late {
                first_seq = first_seq.next();
            }
            let identity = consumers.identity().unwrap();
            Log::builder(&pair.replica).replica().unwrap().create(identity, first_seq).unwrap();
            assert_says(&run(&["promote"], &pair.replica), 1, "let its follower catch up");
            if is_late {
                pair.refusal("start a new replica");
                pair.start_new_replica();
            }
            pair.follow();
            pair.assert_takes_over_with(3);
        }
    }
}

#[test]
fn another_log_is_followed_into_an_empty_directory() {
    for pair in Pair::of_each_kind() {
        std::fs::remove_dir_all(&pair.leader).unwrap();
        pair.open(&pair.leader).write(7);
        pair.refusal("to copy that other log, follow into an empty directory");
        pair.start_new_replica();
        pair.assert_takes_over_with(7);
    }
}

/// Runs `lost` on the leader, lets the replica copy that, and restores the leader to before it.
fn diverge(pair: &Pair, lost: impl FnOnce(Service)) {
    assert_exit(&run(&["backup", pair.copy.to_str().unwrap()], &pair.leader), 0);
    lost(pair.open(&pair.leader));
    pair.follow();
    std::fs::remove_dir_all(&pair.leader).unwrap();
    std::fs::rename(&pair.copy, &pair.leader).unwrap();
    pair.open(&pair.leader).write(3);
}

#[test]
fn a_replica_that_has_diverged_is_rewound_and_its_backup_keeps_the_records() {
    for pair in Pair::of_each_kind() {
        diverge(&pair, |service| _ = service.write(2));
        let said = pair.refusal("has diverged");
        pair.obey(&said, "backup");
        pair.obey(&said, "follow");
        pair.follow();
        pair.assert_takes_over_with(3);
        assert_eq!(pair.open(&pair.copy).value(), 2);
    }
}

#[test]
fn a_replica_that_has_diverged_can_be_promoted_instead() {
    for pair in Pair::of_each_kind() {
        diverge(&pair, |service| service.write(2).free());
        pair.obey(&pair.refusal("has diverged"), "promote");
        assert_eq!(pair.open(&pair.replica).value(), 2);
    }
}

#[test]
fn no_rewind_is_advised_if_either_side_has_freed_what_it_needs() {
    for has_leader_freed in [false, true] {
        for pair in Pair::of_each_kind() {
            if has_leader_freed {
                diverge(&pair, |service| _ = service.write(2));
                pair.open(&pair.leader).write(3).free();
            } else {
                diverge(&pair, |service| service.write(2).free());
            }
            let said = pair.refusal("start a new replica");
            assert!(said.contains("has diverged") && !said.contains("--rewind-to"), "{said}");
            pair.start_new_replica();
            pair.assert_takes_over_with(3);
        }
    }
}

#[test]
fn a_superseded_leader_is_demoted_or_followed_anyway() {
    for way in ["ringwal demote", "--rewind-to", "start a new replica"] {
        for pair in Pair::of_each_kind() {
            pair.assert_takes_over_with(1);
            pair.open(&pair.replica).write(2);
            if way == "start a new replica" {
                pair.open(&pair.replica).free();
            }
            assert_exit(&run(&["demote"], &pair.replica), 0);
            let said = pair.refusal(way);
            assert!(said.contains("is superseded"), "{said}");
            match way {
                "ringwal demote" => {
                    pair.obey(&said, "demote");
                    let pair = pair.swapped();
                    pair.follow();
                    pair.assert_takes_over_with(2);
                    continue;
                }
                "--rewind-to" => pair.obey(&said, "follow"),
                _ => pair.start_new_replica(),
            }
            pair.follow();
            pair.assert_takes_over_with(1);
        }
    }
}

#[test]
#[cfg(unix)]
fn a_replica_is_promoted_once_its_follower_is_stopped() {
    let (_parent, leader) = new_dir();
    let replica = leader.with_extension("replica");
    append("one\n", &leader);
    let mut follower = crate::command::Writer::spawn(follow_via(&replica, &[], &[], &leader));
    follower.read_acks(1);
    assert_says(&run(&["promote"], &replica), 1, "stop it with SIGTERM");
    follower.signal(libc::SIGTERM);
    assert!(follower.end().success());
    assert_says(&run(&["promote"], &replica), 0, "its next record is 2");
}

#[test]
fn a_backup_succeeds_once_its_missing_parent_is_created() {
    let (parent, log) = new_dir();
    let missing = parent.path().join("backups");
    let copy = missing.join("today");
    append("one\n", &log);
    let backup = || run(&["backup", copy.to_str().unwrap()], &log);
    let refused = backup();
    assert_says(&refused, 2, &format!("{}: ", missing.display()));
    assert_says(&refused, 2, "create this directory");
    std::fs::create_dir(&missing).unwrap();
    assert_exit(&backup(), 0);
    assert_eq!(run(&["dump"], &copy).stdout, b"one\n");
}
