//! The operator's rootless container. It shows the service and its group as 65534, which is also
//! the id of the container's own `nobody` and `nogroup`.

use std::fs;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::process::{Output, Stdio};

use support::rights::Site;
use support::rights::User::{Operator, Root};

use super::namespaces::{WARNING, site_with_namespaces};
use super::users::{APPEND, begin};
use crate::command::{assert_exit, damage_the_middle, stderr};

/// The operator is root there, and 65,536 further ids follow.
const MAP: &str = "0 5002 1\n1 200000 65536\n";
/// The container's 65534, as the host knows it.
const NOBODY: u32 = 265_533;
/// The container's 110, which stands for a system user.
const SYSTEM_USER: u32 = 200_109;
const AS_ROOT: &str = "";
const AS_NOBODY: &str = "setpriv --reuid=65534 --regid=65534 --clear-groups";

/// Runs `script` in a new container, after the words `user`.
fn run_inside(site: &Site, user: &str, script: &str) -> Output {
    let script =
        format!("exec unshare --user sh -c 'echo; read _; exec {user} sh -ec \"{script}\"'");
    let mut command = site.command(Operator, 0o022, &script);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    for map in ["uid_map", "gid_map"] {
        fs::write(format!("/proc/{}/{map}", child.id()), MAP).unwrap();
    }
    // This closes the input, which lets the script begin.
    child.wait_with_output().unwrap()
}

/// `None` also if these tests themselves run in a namespace that lacks the container's ids.
fn site(test: &str) -> Option<Site> {
    let site = site_with_namespaces(test)?;
    if site.run(Root, 0o022, &format!("chown {NOBODY}:{NOBODY} listed")).status.success() {
        return Some(site);
    }
    support::skipped!("{test}: it needs more than 65,536 ids");
    None
}

/// Asserts that no file in or below `names` belongs to the container's 65534, or has it in a list.
#[track_caller]
fn assert_nobody_is_absent(site: &Site, names: &str, context: &str) {
    let output = site.run(Root, 0o022, &format!("getfacl -R -n {names}"));
    assert_exit(&output, 0);
    let rights = String::from_utf8(output.stdout).unwrap();
    assert!(!rights.contains(&NOBODY.to_string()), "{context}: {rights}");
}

#[test]
fn a_repair_or_a_replacement_refuses_to_lock_an_unmapped_service_out() {
    let Some(site) = site("a_repair_or_a_replacement_refuses_to_lock_an_unmapped") else { return };
    for user in [AS_ROOT, AS_NOBODY] {
        for script in [
            "ringwal repair log --from backup",
            "ringwal restore backup log",
            "ringwal salvage log --replace --skip-damage --max-loss 9",
        ] {
            begin(&site, "setfacl -R -m u:5002:rwX,u:265533:rwX $1");
            site.must(Root, 0o022, "ringwal backup log backup; chown -R 265533:265533 backup");
            damage_the_middle(&site.path("log"));
            let state = site.openers_of("log/state");

            let output = run_inside(&site, user, script);
            assert_exit(&output, 2);
            assert!(stderr(&output).contains("outside the container"), "{}", stderr(&output));
            site.assert_joined("log", &state, script);
            site.must(Root, 0o022, script);
            site.assert_joined("log", &state, script);
        }
    }
}

#[test]
fn a_new_file_is_narrower_with_a_warning_and_never_goes_to_nobody() {
    let Some(site) = site("a_new_file_is_narrower_with_a_warning_and_never") else { return };
    for (user, sharing) in [
        // Only the group is unmapped, only the owner is, and both are.
        (AS_ROOT, "chown -R 5002 $1; chmod -R g+rX $1"),
        (AS_ROOT, "chgrp -R 5002 $1; chmod -R g+rwX $1"),
        (AS_ROOT, "chmod -R g+rX $1; setfacl -R -m u:5002:rwX $1"),
        // Root has access through a supplementary group or a list, which must not pass for its
        // override of the mode.
        (AS_ROOT, "chown -R 200109:6000 $1; chmod -R g+rwX $1"),
        (AS_ROOT, "chown -R 200109 $1; chmod -R g+rX $1; setfacl -R -m u:5002:rwX $1"),
        // This user cannot give a file away, and would name the owners in its list.
        ("setpriv --reuid=1 --regid=1 --clear-groups", "chown -R 200000 $1; chmod -R g+rX $1"),
        ("setpriv --reuid=1 --regid=1 --clear-groups", "chgrp -R 200000 $1; chmod -R g+rwX $1"),
    ] {
        begin(&site, sharing);
        let output = run_inside(&site, user, APPEND);
        assert_exit(&output, 0);
        assert_nobody_is_absent(&site, "log", sharing);
        assert!(stderr(&output).contains(WARNING), "{sharing}: {}", stderr(&output));
    }
}

#[test]
fn no_copy_and_no_new_log_goes_to_nobody() {
    let Some(site) = site("no_copy_and_no_new_log_goes_to_nobody") else { return };
    begin(&site, "chgrp -R 5002 $1; chmod -R g+rX $1");
    site.must(Root, 0o022, "install -d -m 770 -o 5001 -g 5002 restored");
    site.must(Root, 0o022, "install -d -m 770 -o 5001 -g 5001 new; setfacl -m u:5002:rwx new");
    for (copy, script) in [
        ("backup", "ringwal backup log backup"),
        ("salvaged", "ringwal salvage log --to salvaged"),
        ("lines", "ringwal export log > lines"),
        ("restored", "ringwal restore backup restored"),
        ("new", "ringwal append new --generate 1"),
    ] {
        assert_exit(&run_inside(&site, AS_ROOT, script), 0);
        assert_nobody_is_absent(&site, copy, script);
    }
}

#[test]
fn an_unmapped_group_that_a_file_inherits_and_a_real_entry_for_nobody_stay() {
    let Some(site) = site("an_unmapped_group_that_a_file_inherits") else { return };
    begin(&site, "chown -R 5002 $1; chmod -R g+rX $1; chmod g+s $1; setfacl -R -m u:265533:rX $1");
    let rights = |name: &str| site.run(Root, 0o022, &format!("getfacl -n {name} | sed 1d")).stdout;
    let output = run_inside(&site, AS_ROOT, APPEND);
    assert_exit(&output, 0);
    assert!(!stderr(&output).contains(WARNING), "{}", stderr(&output));
    for name in site.openers("log").keys() {
        assert_eq!(rights(name), rights("log/state"), "{name}");
    }
}

#[test]
fn a_service_that_really_is_nobody_or_in_nogroup_gets_every_file_from_itself_and_from_root() {
    let Some(site) = site("a_service_that_really_is_nobody_or_in_nogroup") else { return };
    for (user, owner) in [(AS_ROOT, NOBODY), (AS_NOBODY, NOBODY), (AS_ROOT, SYSTEM_USER)] {
        begin(&site, "chmod -R g+rX $1");
        site.must(Root, 0o022, &format!("mkdir -m 750 new; chown -R {owner}:{NOBODY} log new"));
        let step = |script: &str, made: &str| {
            let output = run_inside(&site, user, script);
            assert_exit(&output, 0);
            assert!(!stderr(&output).contains(WARNING), "{script}: {}", stderr(&output));
            for name in site.openers(made).keys() {
                let found = site.path(name).metadata().unwrap();
                let rights = (found.uid(), found.gid(), found.mode() & 0o770);
                assert_eq!(rights, (owner, NOBODY, 0o640), "{user}: {script}: {name}");
            }
        };
        step("ringwal backup log backup", "backup");
        damage_the_middle(&site.path("log"));
        step("ringwal repair log --from backup", "log");
        step(APPEND, "log");
        step("ringwal consumers log --set billing", "log");
        step("ringwal restore backup log", "log");
        step("ringwal append new --generate 1", "new");
    }
}

#[test]
fn a_nogroup_in_doubt_stays_if_the_files_inherit_it() {
    let Some(site) = site("a_nogroup_in_doubt_stays_if_the_files_inherit_it") else { return };
    begin(&site, "chown -R 200109:265533 $1; chmod -R g+rwX $1; chmod g+s $1");
    assert_exit(&run_inside(&site, AS_ROOT, APPEND), 0);
    for name in site.openers("log").keys() {
        let found = site.path(name).metadata().unwrap();
        assert_eq!((found.gid(), found.mode() & 0o777), (NOBODY, 0o660), "{name}");
    }
}

#[test]
fn a_refusal_never_tells_the_owner_to_be_the_owner_and_its_advice_works() {
    let Some(site) = site("a_refusal_never_tells_the_owner_to_be_the_owner") else { return };
    const RESTORE: &str = "ringwal restore backup log";
    for (sharing, remedy) in [
        // The log is root's, and its service writes through a group in doubt, or through a list.
        ("chown -R 5002:265533 $1; chmod -R g+rwX $1", "chown -R 110 log"),
        ("chown -R 5002:5002 $1; setfacl -R -m u:5001:rwX $1", "setfacl -R -b log"),
    ] {
        begin(&site, sharing);
        site.must(Root, 0o000, "ringwal backup log backup; chmod -R o+rX backup");
        let output = run_inside(&site, AS_ROOT, RESTORE);
        assert_exit(&output, 2);
        let said = stderr(&output);
        assert!(!said.contains("as its owner") && said.contains(&remedy[..8]), "{said}");
        assert_exit(&run_inside(&site, AS_ROOT, &format!("{remedy}; {RESTORE}")), 0);
    }
}
