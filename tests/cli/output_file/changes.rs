//! Other programs rotate or change the file, between two records or during a sync.

use std::fs::{self, File};
use std::process::Command;

use super::Audit;
use crate::busy::pauses::{Paused, can_pause};
use crate::command::{assert_exit, signal, stderr};

/// Starts a tail under strace, which applies `injection` to the syncs of the file.
fn at_sync(audit: &Audit, injection: &str) -> Paused {
    let line = format!("tail --consumer audit --output {}", audit.path.display());
    Paused::injecting(&line, &audit.dir, &audit.path, &format!("fsync:{injection}"))
}

#[test]
fn a_change_between_two_records_repeats_none() {
    for (script, expected, warns) in [
        ("mv audit old", "two\n", false),
        ("rm audit", "two\n", false),
        ("mv audit old; touch audit", "two\n", false),
        ("mv audit old; mv old audit", "one\ntwo\n", false),
        ("cp audit new; printf tw >> new; mv new audit", "one\ntwo\n", false),
        (": > audit", "two\n", true),
        ("printf other >> audit", "one\nother\ntwo\n", true),
    ] {
        let audit = Audit::new(&["one"]);
        let mut tail = audit.follow(1);
        assert_exit(&audit.shell(script), 0);
        audit.append(&["two"]);
        tail.run_until(|| audit.committed() == Some(2));
        assert_eq!(audit.read("audit"), expected, "{script}");
        assert_eq!(audit.read("err").contains("warning"), warns, "{script}");
        assert!(File::open(&audit.path).unwrap().try_lock().is_err(), "{script}");
        if audit.at("old").exists() {
            assert_eq!(audit.read("old"), "one\n", "{script}");
        }
    }
}

#[test]
fn a_change_during_the_sync_commits_nothing_until_the_records_are_printed_again() {
    if !can_pause("a_change_during_the_sync_commits_nothing") {
        return;
    }
    for (script, expected, warns) in [
        ("mv audit old", "one\ntwo\n", false),
        ("rm audit", "one\ntwo\n", false),
        ("mv audit old; echo new > audit", "new\none\ntwo\n", false),
        (": > audit", "one\ntwo\n", true),
        ("truncate -s 6 audit", "one\ntw\none\ntwo\n", true),
        ("printf other >> audit", "one\ntwo\nother\none\ntwo\n", true),
    ] {
        let audit = Audit::new(&["one", "two"]);
        let mut tail = at_sync(&audit, "signal=STOP:when=1..2");
        assert!(tail.run_to_pause());
        assert_exit(&audit.shell(script), 0);
        assert!(tail.run_to_pause());
        assert_eq!((audit.read("audit").as_str(), audit.committed()), (expected, Some(0)));
        let output = tail.finish();
        assert_exit(&output, 0);
        assert_eq!((audit.read("audit").as_str(), audit.committed()), (expected, Some(2)));
        assert_eq!(stderr(&output).contains("warning"), warns, "{script}");
    }
}

#[test]
fn a_reopen_repeats_the_checks_of_the_start() {
    for (script, cause) in [
        ("rm audit; mkfifo audit", "not a regular file"),
        ("mv audit old; ln -s old audit", "symbolic link"),
        ("rm audit; printf other > audit", "rename it"),
        ("mv out old; ln -s ../log out", "the log's directory"),
        ("rm -r out", "No such file"),
    ] {
        let mut audit = Audit::new(&["one"]);
        assert_exit(&audit.shell("mkdir -p logs/out; ln -s logs/out out"), 0);
        audit.path = audit.at("logs/out/audit");
        let mut tail = audit.follow(1);
        let place = if script.contains(" out") { "logs" } else { "out" };
        assert_exit(&audit.shell(&format!("cd {place}; {script}")), 0);
        audit.append(&["two"]);
        assert_eq!((tail.wait().code(), audit.committed()), (Some(1), Some(1)), "{script}");
        assert!(audit.read("err").contains(cause), "{script}: {}", audit.read("err"));
    }
}

#[test]
fn a_failed_sync_commits_nothing_and_leaves_nothing_that_the_disk_may_lack() {
    if !can_pause("a_failed_sync_commits_nothing") {
        return;
    }
    let audit = Audit::new(&["one"]);
    audit.tail(0, &[]);
    audit.append(&["two"]);
    assert_exit(&at_sync(&audit, "error=EIO:when=1").finish(), 1);
    assert_eq!((audit.read("audit").as_str(), audit.committed()), ("one\n", Some(1)));
}

#[test]
fn no_record_is_committed_until_the_name_of_the_file_is_durable() {
    if !can_pause("no_record_is_committed_until_the_name") {
        return;
    }
    let audit = Audit::new(&["one"]);
    let line = format!("tail --consumer audit --output {}", audit.path.display());
    // The second run finds the file that the first has created.
    for _ in 0..2 {
        let mut tail = Paused::injecting(&line, &audit.dir, audit.parent.path(), "fsync:error=EIO");
        assert_exit(&tail.finish(), 1);
        assert_eq!(audit.committed(), None);
    }
}

#[test]
fn a_stop_commits_what_the_file_has() {
    if !can_pause("a_stop_commits_what_the_file_has") {
        return;
    }
    let audit = Audit::new(&["one", "two"]);
    let mut tail = at_sync(&audit, "signal=STOP:when=1");
    assert!(tail.run_to_pause());
    signal(tail.id(), "-TERM");
    tail.finish();
    assert_eq!((audit.read("audit").as_str(), audit.committed()), ("one\ntwo\n", Some(2)));
}

#[test]
fn a_program_that_spoils_every_attempt_ends_the_run() {
    if !can_pause("a_program_that_spoils_every_attempt") {
        return;
    }
    let audit = Audit::new(&["one"]);
    let mut tail = at_sync(&audit, "signal=STOP");
    for _ in 0..10 {
        assert!(tail.run_to_pause());
        audit.add("other\n");
    }
    let output = tail.finish();
    assert_exit(&output, 1);
    assert!(stderr(&output).contains("keeps changing") && audit.committed() == Some(0));
    audit.tail(0, &[]);
    assert_eq!(audit.read("audit"), "one\nother\n".repeat(10) + "one\n");
}

#[test]
fn a_warning_that_goes_to_the_file_causes_no_further_one() {
    let audit = Audit::new(&["one"]);
    audit.add("");
    let messages = File::options().append(true).open(&audit.path).unwrap();
    let mut tail = crate::daemons::Running::start(audit.command(&["--follow"]).stderr(messages));
    tail.run_until(|| audit.committed() == Some(1));
    audit.add("other\n");
    audit.append(&["two"]);
    tail.run_until(|| audit.committed() == Some(2));
    let text = audit.read("audit");
    assert!(text.matches("warning").count() == 1 && text.ends_with("\ntwo\n"), "{text}");
}

#[test]
fn logrotate_with_the_configuration_of_the_help_keeps_each_record_once() {
    if Command::new("logrotate").arg("--version").output().is_err() {
        return support::skipped!("logrotate_with_the_configuration: it needs logrotate");
    }
    let audit = Audit::new(&["1"]);
    let help = String::from_utf8(audit.shell("ringwal help tail").stdout).unwrap();
    let rules = help.split_once("/var/log/app/audit.txt").unwrap().1.split_once('}').unwrap().0;
    let ids = String::from_utf8(audit.shell("echo $(id -un) $(id -gn)").stdout).unwrap();
    let rules = rules.replace("app app", ids.trim());
    fs::write(audit.at("rules"), format!("{}{rules}}}\n", audit.path.display())).unwrap();
    let mut tail = audit.follow(1);
    for seq in 2..=4 {
        // The second rotation finds no file.
        let rotate = "logrotate --force --state rotations rules";
        assert_exit(&audit.shell(&format!("chmod 600 rules; {rotate}; {rotate}")), 0);
        audit.append(&[&seq.to_string()]);
        tail.run_until(|| audit.committed() == Some(seq));
    }
    assert!(audit.at("audit.2.gz").exists());
    assert_eq!(audit.shell("gzip -dcf audit* | sort").stdout, b"1\n2\n3\n4\n");
}
