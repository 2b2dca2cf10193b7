//! Runs the procedures of the README. Each machine is a directory, and so is the bucket.

use std::path::Path;
use std::process::Command;

use ringwal::Retention;

use crate::fixture::{Fixture, Running};
use crate::service::{find_ringwal, of_each_kind};
use crate::signals::terminate;

/// The lines of the shell blocks under a heading.
fn script(heading: &str) -> String {
    let readme = include_str!("../../README.md");
    let rest = readme.split_once(&format!("\n## {heading}\n")).unwrap().1;
    let blocks = rest.split("\n## ").next().unwrap().split("```sh\n").skip(1);
    blocks.map(|block| block.split_once("```").unwrap().0).collect()
}

/// Runs a script without a shell, and returns the processes that it leaves in the background.
fn run(it: &Fixture, ringwal: &Path, script: &str, service: impl Fn()) -> Vec<Running> {
    let mut background = Vec::new();
    let mut host = "db1";
    for line in script.lines() {
        println!("{line}");
        if let Some(comment) = line.strip_prefix("# ") {
            host = ["db1", "db2"].into_iter().find(|it| comment.starts_with(it)).unwrap_or(host);
            continue;
        }
        let local = line
            .trim_end_matches(" &")
            .replace("-o BatchMode=yes ", "")
            .replace("ssh db1 ringwal ship /srv/", "ringwal ship db1-")
            .replace("/srv/", &format!("{host}-"))
            .replace("s3://backups/orders", "URL");
        assert!(!local.contains('/') && !local.contains("ssh"), "no stand-in for {line}");
        let in_background = line.ends_with('&');
        match local.split_once(' ').unwrap() {
            ("systemctl", "start orders") => service(),
            ("ringwal-archive", arguments) if in_background => {
                let mut archiver = Running::start(it.command(arguments).arg("--json"));
                archiver.wait_for("started");
                background.push(archiver);
            }
            ("ringwal-archive", arguments) => println!("{:?}", it.exits(0, arguments)),
            ("ringwal", arguments) => {
                let mut command = Command::new(ringwal);
                command.args(arguments.split(' ')).current_dir(it.path(""));
                command.env_clear().env("PATH", ringwal.parent().unwrap());
                if in_background {
                    background.push(Running::start(&mut command));
                } else {
                    let output = command.output().unwrap();
                    assert!(output.status.success(), "{output:?}");
                }
            }
            _ => panic!("no stand-in for {line}"),
        }
    }
    background
}

#[test]
fn a_lost_machine_is_replaced() {
    let Some(ringwal) = find_ringwal("a_lost_machine_is_replaced") else { return };
    for it in of_each_kind() {
        it.add("lost", 1);
        it.json("run lost URL --once");
        let script = script("After the loss of a machine");
        let _archiver = run(&it, &ringwal, &script, || it.add("db1-orders", 2));
        it.wait_until_archived("db1-orders");
        assert_eq!(it.restored("URL"), [1, 2]);
        it.exits(2, "run lost URL --once");
    }
}

#[test]
fn a_pair_is_restored_to_a_time_and_can_fail_over_afterwards() {
    const TEST: &str = "a_pair_is_restored_to_a_time_and_can_fail_over_afterwards";
    const FOLLOW: &str = "ringwal follow db2-orders --name db2 --once -- ringwal ship db1-orders";
    let Some(ringwal) = find_ringwal(TEST) else { return };
    for it in of_each_kind() {
        it.add("db1-orders", 1);
        it.json("run db1-orders URL --once");
        run(&it, &ringwal, FOLLOW, || ());
        let time = jiff::Timestamp::now().to_string();
        it.add("db1-orders", 66);
        run(&it, &ringwal, FOLLOW, || ());

        let script = script("Restoring to a time with a standby");
        let script = script.replace("2026-12-18T03:00:00Z", &time);
        let mut running = run(&it, &ringwal, &script, || it.add_confirmed("db1-orders", 2, "db2"));
        it.wait_until_archived("db1-orders");
        assert_eq!(it.restored("URL"), [1, 2]);
        assert_eq!(it.restored("URL --timeline 1"), [1, 66]);

        let [follower, _archiver_of_db2, archiver_of_db1] = &mut running[..] else { panic!() };
        for process in [follower, archiver_of_db1] {
            terminate(process);
            assert!(process.child.wait().unwrap().success());
        }
        it.promote("db2-orders");
        it.add("db2-orders", 3);
        it.wait_until_archived("db2-orders");
        assert_eq!(it.restored("URL"), [1, 2, 3]);
    }
}

#[test]
fn the_sink_of_a_full_spool_gets_every_record_after_the_loss_of_its_machine() {
    const TEST: &str = "the_sink_of_a_full_spool_gets_every_record_after_the_loss_of_its_machine";
    let Some(ringwal) = find_ringwal(TEST) else { return };
    let it = Fixture::local();
    let retention = Retention::new().bytes(1 << 20).beyond_checkpoint(true).refuse_when_full(true);
    let spool = |name| it.log(name).retention(retention).open().unwrap();
    let lost = spool("lost");
    drop(lost.consumer("billing").unwrap());
    let stored = (0..100).take_while(|_| lost.append([7; 20_000]).is_ok()).count();
    assert!((5..100).contains(&stored), "{stored} records fill the spool");
    lost.close().unwrap();
    it.json("run lost URL --once");

    let service = || {
        let log = spool("db1-orders");
        log.apply_retention().unwrap();
        let sink = log.consumer("billing").unwrap();
        log.close().unwrap();
        assert_eq!(sink.map(Result::unwrap).count(), stored);
    };
    run(&it, &ringwal, &script("After the loss of a machine"), service);
}
