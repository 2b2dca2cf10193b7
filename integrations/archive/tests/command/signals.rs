//! The commands that run until a signal arrives.

use std::process::Command;

use ringwal::Log;

use crate::fixture::{Fixture, Running, records};

pub fn terminate(running: &Running) {
    let pid = running.child.id().to_string();
    assert!(Command::new("sh").args(["-c", "kill -TERM $0", &pid]).status().unwrap().success());
}

#[test]
fn a_signal_makes_run_upload_the_remaining_records() {
    let it = Fixture::archived();
    let mut run = Running::start(&mut it.command("run log URL --interval 1h --json"));
    run.wait_for("started");
    it.append("log", 11..=12);
    terminate(&run);
    assert!(run.wait_for("\"closed\"").contains("\"archived_seq\":12"));
    assert_eq!(run.child.wait().unwrap().code(), Some(0));
}

#[test]
fn a_standby_follows_resumes_and_can_be_promoted() {
    let it = Fixture::archived();
    let follow = || Running::start(&mut it.command("restore URL standby --follow --json"));
    let mut standby = follow();
    standby.wait_for("\"last_seq\":10");
    it.append("log", 11..=12);
    it.json("run log URL --once");
    standby.wait_for("\"last_seq\":12");
    terminate(&standby);
    assert_eq!(standby.child.wait().unwrap().code(), Some(0));

    it.append("log", 13..=14);
    it.json("run log URL --once");
    follow().wait_for("\"last_seq\":14");
    Log::builder(it.path("standby")).replica().unwrap().promote(u64::MAX).unwrap();
    it.append("standby", 15..=15);
    assert_eq!(it.contents("standby"), records(1..=15));
    assert_eq!(it.json("run standby URL --once --take-over")["archived_seq"], 15);
}
