//! The commands that `follow` advises work, and remove only what they name.

use std::path::Path;
use std::process::Output;

use ringwal::{Batch, Log, Seq};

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
        &obey(&said, "follow", &replica, &kept),
        2,
        "batch, which may be atomic; give --rewind-to 1",
    );
    assert_exit(&run(&["follow", "--shard", "1", "--rewind-to", "1"], &replica), 0);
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
