//! A service in a user namespace, which cannot name the other users in an access control list.

use support::rights::Site;
use support::rights::User::{Operator, Root, Service, Stranger};

use super::users::{APPEND, WITHOUT_LISTS, begin, site, site_with_strace};
use crate::command::{assert_exit, damage_the_middle, stderr};

pub(super) const WARNING: &str = "fewer users can open them";

/// Runs `script` as the service, and returns how often it has warned of narrower files.
#[track_caller]
fn run_inside(site: &Site, script: &str) -> usize {
    let script = format!("unshare --user --map-current-user sh -ec '{script}'");
    let output = site.run(Service, 0o022, &script);
    assert_exit(&output, 0);
    stderr(&output).matches(WARNING).count()
}

pub(super) fn site_with_namespaces(test: &str) -> Option<Site> {
    let site = site(test)?;
    if site.run(Service, 0o022, "unshare --user --map-current-user true").status.success() {
        return Some(site);
    }
    support::skipped!("{test}: it needs user namespaces");
    None
}

#[test]
fn a_new_file_keeps_the_list_of_its_directory_if_state_has_the_same() {
    let Some(site) = site_with_namespaces("a_new_file_keeps_the_list") else { return };
    for sharing in [
        "setfacl -m u:5002:rx,d:u:5002:r $1; setfacl -m u:5002:r $1/*",
        // Only the mask takes the right to run a file away, and one user of two is kept out.
        "chmod go+rX $1 $1/*; setfacl -R -m u:5002:rwX,u:5006:-,g:6000:rX $1; \
         setfacl -d -m u:5002:rwx,u:5006:-,g:6000:rx $1",
    ] {
        begin(&site, sharing);
        let state = site.openers_of("log/state");
        let step = |script: &str| {
            assert_eq!(run_inside(&site, script), 0, "{sharing}: {script}");
            let files = site.openers("log");
            assert!(files.values().all(|it| *it == state), "{sharing}: {script}: {files:?}");
        };
        step(APPEND);
        step("ringwal consumers log --set billing");
        site.must(Service, 0o000, "ringwal backup log backup");
        damage_the_middle(&site.path("log"));
        step("ringwal repair log --from backup");
        step("cp -rl log linked; ringwal checkpoint log --set 7");
        step("ringwal restore backup log; rm -r log/replaced-*");
    }
}

#[test]
fn any_other_list_makes_new_files_narrower_with_one_warning() {
    let Some(site) = site_with_namespaces("any_other_list_makes_new_files") else { return };
    for sharing in [
        "setfacl -R -m u:5002:rX $1",
        "setfacl -R -m u:5002:rX $1; setfacl -m u:5006:rx,d:u:5002:r,d:u:5006:r $1",
        "setfacl -R -m u:5002:rX $1; setfacl -m d:u:5002:r,d:g::r,g::rx $1",
        // The entry that denies access reads as the same user as the next one.
        "chmod -R go+rX $1; setfacl -m u:5002:-,u:5006:r $1/*",
    ] {
        begin(&site, sharing);
        let state = site.openers_of("log/state");
        assert_eq!(run_inside(&site, APPEND), 1, "{sharing}");
        site.assert_joined("log", &state, sharing);
    }
}

#[test]
fn a_copy_keeps_no_list_that_only_reads_like_that_of_its_source() {
    let Some(site) = site_with_namespaces("a_copy_keeps_no_list") else { return };
    begin(&site, "setfacl -R -m u:5002:rX $1");
    site.must(Service, 0o077, "mkdir copies; setfacl -m u:5006:rx,d:u:5006:rx copies");
    run_inside(&site, "ringwal backup log copies/backup; ringwal salvage log --to copies/salvage");
    site.must(Service, 0o077, "touch copies/lines; setfacl -m u:5006:r copies/lines");
    run_inside(&site, "ringwal export log > copies/lines");
    let files = site.openers("copies");
    assert!(files.values().all(|it| !it.readers.contains(&Stranger)), "{files:?}");
}

#[test]
fn a_file_that_is_narrower_for_another_reason_causes_the_warning_too() {
    let Some(site) = site_with_strace("a_file_that_is_narrower_for_another") else { return };
    let failing =
        |call| format!("strace -f -o /dev/null -e trace={call} -e inject={call}:error=EIO");
    for (user, prefix, script) in [
        (Operator, WITHOUT_LISTS.to_owned(), "consumers log --set billing"),
        (Service, failing("getxattr"), "consumers log --set billing"),
        (Service, failing("fsetxattr"), "restore backup log"),
    ] {
        begin(&site, "chmod -R g+rwX $1; setfacl -R -m u:5002:rX $1; setfacl -m u:5002:rwx $1");
        site.must(Root, 0o000, "ringwal backup log backup");
        let output = site.run(user, 0o022, &format!("{prefix} ringwal {script}"));
        assert_exit(&output, 0);
        assert!(stderr(&output).contains(WARNING), "{prefix}: {}", stderr(&output));
    }
}
