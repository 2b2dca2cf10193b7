//! A salvaged log, and the archives and standbys from before and after its salvage.

use std::fs;

use crate::fixture::{Fixture, Running, records};

const ADVICE: [&str; 4] = ["salvage", "new prefix", "--start-anew", "keep the old"];

impl Fixture {
    /// Replaces a log with its salvage.
    fn salvage(&self, name: &str) {
        self.log(name).salvage().unwrap().write_to(self.path("saved")).unwrap();
        fs::remove_dir_all(self.path(name)).unwrap();
        fs::rename(self.path("saved"), self.path(name)).unwrap();
    }

    fn damage(&self, name: &str, record: &str) {
        support::releases::edit(&support::segments(&self.path(name))[0], |bytes| {
            let at = bytes.windows(record.len()).position(|it| it == record.as_bytes());
            bytes[at.unwrap()] ^= 1;
        });
    }

    /// Runs `restore --follow` until it has caught up.
    fn follow_archive(&self, url: &str, name: &str) {
        let line = format!("restore {url} {name} --follow");
        Running::start(&mut self.command(&line)).wait_for("caught up");
    }

    #[track_caller]
    fn assert_standby_refuses(&self, url: &str, name: &str) {
        let before = self.contents(name);
        assert_advises(&self.exits(2, &format!("restore {url} {name} --follow")).1);
        assert_eq!(self.contents(name), before);
    }
}

#[track_caller]
fn assert_advises(message: &str) {
    assert!(ADVICE.iter().all(|words| message.contains(words)), "{message}");
    assert!(!message.contains("--take-over") && !message.contains("no record"), "{message}");
}

#[test]
fn a_salvaged_log_cannot_take_over_and_gets_a_new_archive_and_a_new_standby() {
    let it = Fixture::archived();
    it.follow_archive("URL", "standby");
    it.damage("log", "record 5");
    it.salvage("log");
    it.append("log", 11..=12);
    for is_fenced in [false, true] {
        if is_fenced {
            it.json("fence URL");
        }
        assert_advises(&it.refuses(2, "run log URL --once", "different logs"));
        assert_advises(&it.refuses(2, "run log URL --once --take-over", "different logs"));
        if !is_fenced {
            assert_advises(&it.exits(1, "status URL --log log").0);
        }
    }
    it.json("restore URL old");
    assert_eq!(it.contents("old"), records(1..=10));

    it.json("run log URL-2 --once");
    it.assert_standby_refuses("URL-2", "standby");
    it.follow_archive("URL-2", "new");
    assert_eq!(it.contents("new"), it.contents("log"));
    it.assert_standby_refuses("URL", "new");
    // Nor does its archiver wait for a promotion after which it could not continue.
    assert_advises(&it.exits(2, "run new URL").1);
}

#[test]
fn a_restore_of_a_salvaged_log_keeps_the_mark_and_its_own_copies() {
    let it = Fixture::archived();
    it.follow_archive("URL", "old");
    it.damage("log", "record 5");
    it.salvage("log");
    it.json("run log URL-2 --once");
    it.follow_archive("URL-2", "new");
    it.json("restore URL-2 restored");
    it.append("restored", 11..=12);

    it.exits(2, "run restored URL --once --take-over");
    it.json("run restored URL-2 --once --take-over");
    it.assert_standby_refuses("URL-2", "old");
    it.follow_archive("URL-2", "new");
    it.follow("restored", "new");
    assert_eq!(it.contents("new"), it.contents("restored"));

    // Only its origin has the mark, and this salvage loses nothing.
    it.salvage("restored");
    it.exits(2, "run restored URL --once --take-over");
}

#[test]
fn a_salvage_without_a_loss_takes_over_and_the_standby_continues() {
    let it = Fixture::archived();
    it.follow_archive("URL", "standby");
    it.salvage("log");
    it.append("log", 11..=12);
    it.refuses(2, "run log URL --once", "--take-over");
    it.json("run log URL --once --take-over");
    it.follow_archive("URL", "standby");
    assert_eq!(it.contents("standby"), records(1..=12));
}

/// Runs a block of "After a salvage" on `host`, whose log is `HOST-log`.
#[cfg(unix)]
fn paste(it: &Fixture, ringwal: &std::path::Path, host: &str, number: usize) -> bool {
    let page = include_str!("../../../../docs/recovery.md");
    let section = page.split_once("\n## After a salvage\n").unwrap().1;
    let block = section.split("```sh\n").nth(number + 1).unwrap().split_once("```").unwrap().0;
    let local = block
        .replace("ssh db1 ringwal ship /srv/", "ringwal ship db1-")
        .replace("/srv/", &format!("{host}-"))
        .replace("s3://backups/log", &it.url)
        .replace("ringwal-archive ", "\"$0\" ")
        .replace("ringwal ", "\"$1\" ");
    assert!(!local.contains(" /") && !local.contains("ssh ") && !local.contains("s3:"), "{local}");
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", &local, crate::fixture::PROGRAM]).arg(ringwal);
    shell.current_dir(it.path("")).output().unwrap().status.success()
}

#[cfg(unix)]
#[test]
fn the_manuals_steps_start_the_copies_anew_before_retention_frees_a_record() {
    const TEST: &str = "the_manuals_steps_start_the_copies_anew_before_retention_frees_a_record";
    let Some(ringwal) = crate::service::find_ringwal(TEST) else { return };
    let it = Fixture::local();
    it.append("db1-log", 1..=3);
    it.json("run db1-log URL --once");
    it.follow("db1-log", "db2-log");
    it.damage("db1-log", "record 2");
    it.salvage("db1-log");

    assert!(paste(&it, &ringwal, "db1", 0));
    assert!(!paste(&it, &ringwal, "db1", 1), "the leader is the wrong machine");
    assert!(paste(&it, &ringwal, "db2", 1));
    assert!(paste(&it, &ringwal, "db2", 1), "the new replica just continues");
    let retention = ringwal::Retention::new().age(Default::default()).beyond_checkpoint(true);
    let service = it.log("db1-log").retention(retention).open().unwrap();
    assert_eq!(service.apply_retention().unwrap().first_seq.get(), 4);

    it.json("restore URL-new new");
    it.json("restore URL old");
    for name in ["db2-log", "new"] {
        assert_eq!(it.contents(name), [records(1..=1), records(3..=3)].concat());
    }
    let names = support::files(&it.path("db2-log"));
    let aside = names.iter().find(|name| name.starts_with("replaced-")).unwrap();
    for name in [&format!("db2-log/{aside}"), "old"] {
        assert_eq!(it.contents(name), records(1..=3));
    }
}
