//! A consumer that runs as a user of its own, who can only read the log and write to its directory.

use support::rights::User::{Colleague, Root, Service};
use support::rights::{Site, cases};

use super::users::{WITHOUT_LISTS, begin, site, site_with_strace};
use crate::command::stderr;
use crate::daemons::Running;

const SHARING: &str = "chmod g+r $1/*; chmod 770 $1";
const SET: &str = "ringwal consumers log --set audit";
const TAIL: &str = "ringwal tail log --consumer audit --commit-on-read > seen";

/// Asserts that the consumer gets a new record, and none that it has had.
#[track_caller]
fn assert_continues(site: &Site, prefix: &str, context: &str) {
    site.must(Service, 0o022, "echo new | ringwal append log");
    let output = site.run(Colleague, 0o077, &format!("{prefix} {TAIL}"));
    assert!(output.status.success(), "{context}: {}", stderr(&output));
    assert_eq!(std::fs::read_to_string(site.path("seen")).unwrap(), "new\n", "{context}");
}

#[test]
fn it_continues_after_each_command_that_makes_its_files() {
    let Some(site) = site_with_strace("it_continues_after_each_command") else { return };
    for (user, prefix) in [(Service, ""), (Root, WITHOUT_LISTS)] {
        begin(&site, SHARING);
        for script in [
            &format!("{SET} --from end"),
            "ringwal backup log backup; ringwal restore backup log",
            "ringwal salvage log --replace",
            "ringwal backup log new; mv log old; mv new log; chmod 770 log",
            "install -d -o 5001 -g 5001 -m 770 replica; \
             ringwal follow replica --name db2 --once -- ringwal ship log; \
             ringwal promote replica; mv log leader; mv replica log; chmod g+r log/*",
        ] {
            site.must(user, 0o022, script);
            assert_continues(&site, prefix, script);
        }
        site.must(
            Service,
            0o022,
            &format!("{prefix} ringwal consumers log --reset audit --from end"),
        );
        assert_continues(&site, prefix, "--reset");
    }
}

#[test]
fn it_resets_a_damaged_cursor_that_the_service_has_made() {
    let Some(site) = site("it_resets_a_damaged_cursor") else { return };
    begin(&site, SHARING);
    site.must(Service, 0o022, &format!("{SET}; echo > log/consumer-audit.cursor"));
    site.must(Colleague, 0o077, "ringwal consumers log --reset audit --from end");
    assert_continues(&site, "", "--reset");
}

#[test]
fn it_takes_no_file_while_another_user_has_the_consumer_open() {
    let Some(site) = site("it_takes_no_file_while_another_user") else { return };
    for locked in ["log/consumer-audit.lock", "log/consumer-audit.cursor"] {
        begin(&site, SHARING);
        site.must(Service, 0o022, SET);
        let holder = std::fs::File::open(site.path(locked)).unwrap();
        holder.lock().unwrap();
        let refused = site.run(Colleague, 0o077, TAIL);
        assert!(stderr(&refused).contains("is in use"), "{}", stderr(&refused));
        site.must(Service, 0o022, &format!("test -O {locked}"));
        holder.unlock().unwrap();
        site.must(Colleague, 0o077, TAIL);
    }
}

#[test]
fn its_new_output_file_has_no_more_readers_than_the_log() {
    let Some(site) = site("its_new_output_file_has_no_more_readers_than_the_log") else { return };
    for case in cases() {
        begin(&site, case.sharing);
        let state = site.openers_of("log/state");
        site.must(case.user, case.umask, "ringwal tail log --consumer audit --output seen");
        site.assert_copy("seen", &state, case, &format!("{case:?}"));
    }
}

#[test]
fn its_output_file_gains_no_reader_in_a_rotation() {
    let Some(site) = site("its_output_file_gains_no_reader_in_a_rotation") else { return };
    for user in [Root, Service] {
        for narrowing in ["true", "chmod 600", "chmod 440", "setfacl -m u:5006:-", "chgrp 6000"] {
            begin(&site, "chmod -R go+rX $1");
            site.must(user, 0o007, "touch seen");
            let tail = "exec ringwal tail log --consumer audit --output seen --follow";
            let mut tail = Running::start(&mut site.command(user, 0o022, tail));
            let has =
                |text| std::fs::read_to_string(site.path("seen")).is_ok_and(|it| it.contains(text));
            tail.run_until(|| has("105\n"));
            let others = if narrowing.starts_with("setfacl") { "o+r" } else { "o=" };
            site.must(Root, 0o022, &format!("chmod {others} seen; {narrowing} seen"));
            let before = site.openers_of("seen");
            site.must(Root, 0o022, "rm seen");
            site.must(Service, 0o022, "echo new | ringwal append log");
            tail.run_until(|| has("new\n"));
            let after = site.openers_of("seen");
            assert!(after.is_within(&before, user), "{user:?}, {narrowing}: {before:?}, {after:?}");
        }
    }
}
