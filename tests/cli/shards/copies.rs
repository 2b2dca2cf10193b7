//! The standby of a salvaged log, for each kind of log and for one of several shards.

use std::fs;
use std::path::Path;

use ringwal::Log;

use super::service::{KINDS, Kind, Service};
use crate::command::{assert_exit, new_dir, run, stderr};
use crate::operator::procedures::{commands, paste};
use crate::operator::{json, stdout};

const RECOVERY: &str = include_str!("../../../docs/recovery.md");

const RAW: Service = Service { kind: Kind::Raw, count: 1 };
const FOLLOW: &str = "ringwal follow standby --name db2 --once -- ringwal ship log";

/// Replaces `log` with its salvage.
fn salvage(root: &Path, options: &str) {
    let steps = format!(
        "{{ ringwal salvage log --to saved {options} || true; }} && ringwal verify saved && \
         rm -r log && mv saved log"
    );
    assert_eq!(paste(&steps, root), 0);
}

fn dump(dir: &Path) -> String {
    let done = run(&["dump", "--format", "digest"], dir);
    assert_exit(&done, 0);
    stdout(&done)
}

/// A log with three runs of three numbers, and its standby.
fn pair(service: Service, root: &Path) {
    for first in [1, 4, 7] {
        service.write(&root.join("log"), first..=first + 2);
    }
    assert_eq!(paste(FOLLOW, root), 0);
}

#[track_caller]
fn assert_refused(replica: &Path, leader: &Path) {
    let before = [replica, leader].map(dump);
    let mut follow = crate::command::ringwal(&["follow", "--name", "db2", "--once"], replica);
    let done = follow.args(["--", env!("CARGO_BIN_EXE_ringwal"), "ship"]).arg(leader);
    let done = done.output().unwrap();
    assert_exit(&done, 2);
    for words in ["salvaged", "--start-anew", "keep this replica"] {
        assert!(stderr(&done).contains(words), "{}", stderr(&done));
    }
    assert_eq!([replica, leader].map(dump), before);

    for (one, other) in [(replica, leader), (leader, replica)] {
        let compared = run(&["history", one.to_str().unwrap()], other);
        assert_exit(&compared, 1);
        assert!(stdout(&compared).contains("comes from a salvage"), "{}", stdout(&compared));
        let compared = json(&run(&["history", "--json", one.to_str().unwrap()], other));
        assert!(compared["relation"] == "unknown" && compared["last_common"].is_null());
    }
}

#[test]
fn the_standby_of_any_kind_of_log_refuses_its_salvage_and_a_new_one_follows() {
    for kind in KINDS {
        let service = Service { kind, count: 1 };
        let (root, dir) = new_dir();
        let standby = root.path().join("standby");
        pair(service, root.path());
        if kind == Kind::Machine {
            // It has only its snapshot, so that no state would be left after damage.
            service.remove(&dir, 0, |name| name == "state");
        } else {
            service.damage(&dir, 0);
        }
        salvage(root.path(), "");
        service.write(&dir, 10..=10);
        assert_refused(&standby, &dir);

        assert_eq!(
            paste(&FOLLOW.replace("--once", "--once --start-anew"), root.path()),
            0,
            "{kind:?}"
        );
        assert_eq!(dump(&standby), dump(&dir), "{kind:?}");
    }
}

#[test]
fn a_standby_refuses_the_salvage_of_any_loss_even_without_the_histories() {
    for lost in ["0001.seg", "0004.seg", "0007.seg", "state"] {
        let (root, dir) = new_dir();
        let standby = root.path().join("standby");
        pair(RAW, root.path());
        let name = support::files(&dir).into_iter().find(|name| name.ends_with(lost));
        fs::remove_file(dir.join(name.unwrap())).unwrap();
        salvage(root.path(), "");
        assert_refused(&standby, &dir);

        // This one loses nothing, but keeps the mark.
        salvage(root.path(), "");
        RAW.write(&dir, 10..=10);
        for log in [&standby, &dir] {
            fs::remove_file(log.join("history")).unwrap();
        }
        assert_refused(&standby, &dir);
    }
}

#[test]
fn a_salvaged_log_that_is_demoted_refuses_the_promoted_standby() {
    let (root, dir) = new_dir();
    pair(RAW, root.path());
    RAW.damage(&dir, 0);
    salvage(root.path(), "");
    assert_eq!(paste("ringwal promote standby && ringwal demote log", root.path()), 0);
    assert_refused(&dir, &root.path().join("standby"));
}

#[test]
fn a_standby_continues_from_a_log_that_has_the_same_first_records() {
    let import = "ringwal export log >lines && rm -r log && ringwal import --from jsonl lines log";
    for way in ["no loss", "up to the damage", "import"] {
        let (root, dir) = new_dir();
        pair(RAW, root.path());
        RAW.write(&dir, 10..=11);
        RAW.write(&dir, 12..=13);
        match way {
            "no loss" => salvage(root.path(), ""),
            "import" => assert_eq!(paste(import, root.path()), 0),
            _ => {
                fs::remove_file(dir.join("wal-00000000000000000012.seg")).unwrap();
                salvage(root.path(), "--up-to-damage");
            }
        }
        assert_eq!(paste(FOLLOW, root.path()), 0, "{way}");
        assert_eq!(dump(&root.path().join("standby")), dump(&dir), "{way}");
        assert_eq!(paste("ringwal history log standby", root.path()), 0, "{way}");
    }
}

#[test]
fn a_sink_resumes_from_a_position_after_the_gap() {
    let (root, dir) = new_dir();
    RAW.write(&dir, 1..=4);
    let third = Log::builder(&dir).read_only().unwrap().nth(2).unwrap().unwrap().position();
    RAW.damage(&dir, 0);
    salvage(root.path(), "");
    let mut tail = Log::open(&dir).unwrap().tail_after(third).unwrap();
    assert_eq!(tail.next().unwrap().unwrap().data(), [4; 8]);
}

#[test]
fn the_standby_of_one_salvaged_shard_is_replaced_as_the_manual_says() {
    let anew = &commands(RECOVERY, "## After a salvage")[1];
    for (kind, shard) in [(Kind::Raw, 2), (Kind::Raw, 0), (Kind::Events, 2), (Kind::Events, 0)] {
        let service = Service { kind, count: 3 };
        let (db1, dir) = new_dir();
        let db2 = db1.path().join("db2");
        let follow = |shard| {
            let line = "ringwal follow log N --name db2 --once -- ringwal ship ../log N";
            paste(&line.replace('N', &format!("--shard {shard}")), &db2)
        };
        fs::create_dir(&db2).unwrap();
        service.write(&dir, 1..=3);
        assert_eq!([0, 1, 2].map(follow), [0; 3]);
        service.damage(&dir, shard);
        assert_eq!(paste(&super::procedures::salvage_of(shard), db1.path()), 0);
        assert_eq!(follow(shard), 2);

        let option = format!("--shard {shard}");
        let block =
            anew.replace("-- ssh db1 ringwal ship /srv/", &format!("{option} -- ringwal ship ../"));
        let block = format!("{block} {option}");
        assert!(!block.contains("ssh"), "{block}");
        // The leader is the wrong machine.
        super::procedures::assert_stops(&block, db1.path());
        assert_eq!(paste(&block, &db2), 0, "{service:?}, shard {shard}");

        let old = crate::replace::old_dir(&service.log_dir(&db2.join("log")));
        let kept = run(&["stat", "--json", "--shard", &shard.to_string()], &old);
        assert_eq!(json(&kept)["records"], 3);
        for shard in 0..3 {
            assert_eq!(follow(shard), 0);
            assert_eq!(paste(&format!("ringwal promote log --shard {shard}"), &db2), 0);
        }
        assert_eq!(service.read(&db2.join("log")), service.read(&dir));
    }
}
