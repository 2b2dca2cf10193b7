//! Every command that creates files, as the service, as root and as an operator.

use std::os::unix::fs::MetadataExt;
use std::process::Stdio;

use ringwal::Log;
use ringwal::wal::{WalConfig, WalHandle};
use support::rights::User::{Colleague, Operator, Root, Service};
use support::rights::{Case, SHARED, Site, User, cases};

use crate::fixture::{PROGRAM, Running};

const RUN: &str = "ringwal-archive run log file://$PWD/archive --once";
const RESTORE: &str = "ringwal-archive restore file://$PWD/archive";
const PRIVATE: Case = Case { user: Service, umask: 0o022, sharing: "true" };

fn append(site: &Site) {
    let log = Log::open(site.path("log")).unwrap();
    log.append("secret").unwrap();
    log.close().unwrap();
}

fn begin(site: &Site, case: Case) {
    site.clear();
    append(site);
    site.share("log", case);
}

fn follow(site: &Site, user: User, umask: u32, arguments: &str) {
    let script = format!("exec {RESTORE} {arguments} --follow");
    Running::start(site.command(user, umask, &script).stderr(Stdio::null())).wait_for("caught up");
}

#[test]
fn the_service_can_open_each_file_that_joins_its_log_or_its_archive_and_nobody_new_can() {
    let Some(site) = Site::new(PROGRAM, "the_service_can_open_each_file") else { return };
    for case in cases() {
        begin(&site, case);
        site.must(Service, 0o022, RUN);
        site.share("archive", case);
        let (state, format) = (site.openers_of("log/state"), site.openers_of("archive/format"));
        let check = |context: &str| {
            site.assert_joined("log", &state, &format!("{case:?}: {context}"));
            site.assert_joined("archive", &format, &format!("{case:?}: {context}"));
        };
        append(&site);
        for script in [
            RUN,
            "ringwal-archive prune file://$PWD/archive --keep 1h --execute",
            "ringwal-archive fence file://$PWD/archive",
            &format!("{RESTORE} log --replace"),
            &format!("{RUN} --take-over"),
        ] {
            site.must(case.user, case.umask, script);
            check(script);
        }
        append(&site);
        site.must(Service, 0o022, RUN);
        site.must(Root, 0o022, "head -c 8192 /dev/zero > log/state; touch log/replica");
        site.must(Root, 0o022, "chown 5001 log/replica; chmod 600 log/replica");
        follow(&site, case.user, case.umask, "log --start-anew");
        check("--start-anew");
    }
}

#[test]
fn an_archiver_that_can_only_read_the_log_continues_after_the_service_has_restored_it() {
    let Some(site) = Site::new(PROGRAM, "an_archiver_that_can_only_read_the_log") else { return };
    begin(&site, Case { sharing: "chmod g+r $1/*; chmod 770 $1", ..PRIVATE });
    site.must(Colleague, 0o022, &format!("{RUN}; chmod -R g+rX archive"));
    site.must(Service, 0o022, &format!("{RESTORE} log --replace"));
    append(&site);
    site.must(Colleague, 0o022, &format!("{RUN} --take-over; {RESTORE} restored"));
    assert_eq!(Log::builder(site.path("restored")).read_only().unwrap().count(), 2);
}

#[test]
fn the_copies_of_a_private_log_are_private_in_any_directory_and_keep_its_group() {
    let Some(site) = Site::new(PROGRAM, "the_copies_of_a_private_log_are_private") else { return };
    const COPIES: [&str; 5] = ["archive", "restored", "replaced", "excerpt", "standby"];
    for (user, umask, prepare) in [
        (Service, 0o000, "rmdir $1"),
        (Service, 0o022, "chmod 777 $1"),
        (Root, 0o000, "chmod 1777 $1"),
        (Root, 0o022, "chown 5001:5001 $1"),
        (Service, 0o022, "chown 0:6000 $1; chmod 757 $1"),
        (Service, 0o022, "chown 5001:6000 $1; chmod 2755 $1"),
    ] {
        begin(&site, PRIVATE);
        for dir in COPIES {
            site.must(Root, 0o022, &format!("set {dir}; mkdir $1; {prepare}"));
        }
        site.must(user, umask, RUN);
        append(&site);
        site.must(user, umask, RUN);
        for arguments in ["restored", "replaced --replace", "excerpt --from-seq 2"] {
            site.must(user, umask, &format!("{RESTORE} {arguments}"));
        }
        follow(&site, user, umask, "standby");
        let owner = if prepare.contains("chown 5001") { Service } else { user };
        for dir in COPIES {
            site.assert_private(dir, owner, prepare);
            if prepare.contains("2755") {
                let tree = support::tree(&site.path(dir));
                assert!(tree.iter().all(|it| it.metadata().unwrap().gid() == SHARED), "{dir}");
                assert_ne!(tree[0].metadata().unwrap().mode() & 0o2000, 0, "{dir}");
            }
        }
    }
}

#[test]
fn an_event_log_that_another_user_restores_for_the_service_is_the_services() {
    let Some(site) = Site::new(PROGRAM, "an_event_log_that_another_user_restores") else { return };
    for (user, options) in
        [(Root, ""), (Root, "--replace"), (Operator, ""), (Operator, "--replace")]
    {
        site.clear();
        let config = WalConfig { dir: site.path("log"), ..WalConfig::default() };
        WalHandle::open(config).unwrap().0.shutdown().unwrap();
        site.must(Root, 0o022, &format!("{RUN}; chown -R 5002 archive"));
        site.must(Service, 0o077, "mkdir new; setfacl -m u:5002:rwx new");
        site.must(user, 0o077, &format!("{RESTORE} new {options}"));
        site.must(Service, 0o022, "for path in new/wal new/wal/*; do test -w $path; done");
    }
}
