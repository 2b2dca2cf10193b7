//! `ship` and `follow` name the files that the replica does not get.

use std::fs;

use ringwal::Log;
use ringwal::replication::ShardId;
use support::harmless;

use super::{append, once};
use crate::command::{assert_exit, new_dir, run, stderr};
use crate::operator::{event_log, raw_log};

#[test]
fn the_files_of_logs_are_not_named() {
    let (_parent, leader) = new_dir();
    let log = Log::open(&leader).unwrap();
    let _consumer = log.consumer("audit").unwrap();
    let other = Log::builder(&leader).shard(ShardId::new(3)).open().unwrap();
    other.append("one").unwrap();
    fs::create_dir(leader.join("lost+found")).unwrap();
    let mut follow =
        super::follow_via(&leader.with_extension("replica"), &["--once"], &[], &leader);
    let followed = follow.args(["--shard", "0"]).output().unwrap();
    assert_exit(&followed, 0);
    assert!(!stderr(&followed).contains("other files"), "{}", stderr(&followed));
}

#[test]
fn a_replica_begins_beside_harmless_entries_and_those_of_the_leader_are_not_named() {
    for make in [raw_log, event_log] {
        let (_parent, leader) = new_dir();
        let replica = leader.with_extension("replica");
        make(&leader, 3);
        harmless::create(&leader);
        harmless::create(&replica);
        let followed = once(&replica, &leader);
        assert_exit(&followed, 0);
        assert!(!stderr(&followed).contains("other files"), "{}", stderr(&followed));
        assert_exit(&run(&["promote"], &replica), 0);
        assert_eq!(run(&["dump"], &replica).stdout, run(&["dump"], &leader).stdout);
        harmless::assert_intact(&replica);
    }
}

#[test]
fn follow_names_the_files_that_backup_names() {
    let (_parent, leader) = new_dir();
    event_log(&leader, 3);
    fs::write(leader.join("state"), "a snapshot").unwrap();
    fs::write(leader.join("wal/consumer-notes.txt"), "").unwrap();
    let backup = leader.with_extension("backup");
    let copied = run(&["backup", backup.to_str().unwrap()], &leader);
    let replica = leader.with_extension("replica");
    for done in [copied, once(&replica, &leader), once(&replica, &leader.join("wal"))] {
        assert_exit(&done, 0);
        let said = stderr(&done);
        assert_eq!(said.matches("left out: other files").count(), 2, "{said}");
        assert!(said.contains(": \"state\"\n") && said.contains("consumer-notes.txt"), "{said}");
    }
}

#[test]
fn a_directory_without_a_log_is_only_an_error() {
    let (_parent, leader) = new_dir();
    fs::create_dir(&leader).unwrap();
    fs::write(leader.join("letter"), "").unwrap();
    let followed = once(&leader.with_extension("replica"), &leader);
    assert_exit(&followed, 1);
    assert!(!stderr(&followed).contains("left out"), "{}", stderr(&followed));
}

#[test]
fn ship_names_them_only_on_standard_error() {
    let (_parent, leader) = new_dir();
    append("one\n", &leader);
    fs::write(leader.join("snapshot"), "").unwrap();
    let shipped = run(&["ship"], &leader);
    assert!(shipped.stdout.is_empty());
    assert_eq!(stderr(&shipped).matches("\"snapshot\"").count(), 1, "{}", stderr(&shipped));
}

#[cfg(unix)]
#[test]
fn a_reconnection_does_not_name_them_again() {
    let (parent, leader) = new_dir();
    append("one\n", &leader);
    fs::write(leader.join("a\nb\u{1b}[2J"), "").unwrap();
    // Two sessions end at once, and the third ends the follower.
    let script = r#"[ -e two ] && exit 2; [ -e one ] && touch two; touch one; "$@" </dev/null"#;
    let replica = leader.with_extension("replica");
    let mut follow = super::follow_via(&replica, &[], &["sh", "-c", script, "sh"], &leader);
    let followed = follow.current_dir(parent.path()).output().unwrap();
    assert_exit(&followed, 2);
    let said = stderr(&followed);
    assert_eq!(said.matches("connection lost").count(), 2, "{said}");
    assert_eq!(said.matches("left out").count(), 1, "{said}");
    assert!(said.contains(r#""a\nb\u{1b}[2J""#), "{said}");
}

#[cfg(unix)]
#[test]
fn a_file_that_appears_during_a_session_is_named() {
    let (_parent, leader) = new_dir();
    append("one\n", &leader);
    let follow = super::follow_via(&leader.with_extension("replica"), &[], &[], &leader);
    let mut follower = crate::command::Writer::spawn(follow);
    follower.read_acks(1);
    fs::write(leader.join("snapshot"), "").unwrap();
    assert!(super::message_with(&mut follower, "left out").contains("\"snapshot\""));
    super::kill(follower);
}

#[cfg(unix)]
#[test]
fn follow_escapes_the_messages_of_its_command() {
    let (_parent, replica) = crate::command::new_dir();
    let script = r"printf 'a \033[2Jbanner\r\n' >&2; exit 2";
    let args = ["follow", "--name", "standby", "--once", "--", "sh", "-c", script];
    let messages = crate::command::stderr(&crate::command::run(&args, &replica));
    assert!(messages.starts_with("a \\u001b[2Jbanner\n"), "{messages:?}");
}
