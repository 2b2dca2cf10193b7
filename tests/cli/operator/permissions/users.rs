//! Every command that creates files, as the service, as root and as an operator.

use std::os::unix::fs::MetadataExt;

use support::rights::User::{Member, Operator, Root, Service, Stranger};
use support::rights::{Case, SHARED, Site, cases};

use crate::command::{assert_exit, damage_the_middle, stderr};

pub(super) const APPEND: &str =
    "seq 101 105 | ringwal append log --window 1 --segment-bytes 256KiB";
/// A command after these words finds no access control lists on its file system.
pub(super) const WITHOUT_LISTS: &str = "strace -f -o /dev/null -e trace=getxattr,fsetxattr \
                             -e inject=getxattr,fsetxattr:error=EOPNOTSUPP";

pub(super) fn site(test: &str) -> Option<Site> {
    Site::new(env!("CARGO_BIN_EXE_ringwal"), test)
}

pub(super) fn site_with_strace(test: &str) -> Option<Site> {
    let site = site(test)?;
    if site.run(Service, 0o022, "strace -o /dev/null true").status.success() {
        return Some(site);
    }
    support::skipped!("{test}: it needs strace");
    None
}

/// Makes `log`, which is shared in this way.
pub(super) fn begin(site: &Site, sharing: &'static str) {
    site.clear();
    site.must(Root, 0o022, APPEND);
    site.share("log", Case { user: Root, umask: 0o022, sharing });
}

#[test]
fn the_service_can_open_each_file_that_joins_its_log_and_nobody_new_can() {
    let Some(site) = site("the_service_can_open_each_file_that_joins_its_log") else { return };
    for case in cases() {
        begin(&site, case.sharing);
        let state = site.openers_of("log/state");
        let step = |script: &str| {
            site.must(case.user, case.umask, script);
            site.assert_joined("log", &state, &format!("{case:?}: {script}"));
        };
        step("ringwal backup log backup");
        damage_the_middle(&site.path("log"));
        step("ringwal repair log --from backup");
        step("rm log/lock; ringwal recover log");
        step(APPEND);
        step("ringwal consumers log --set billing");
        step("ringwal tail log --consumer audit --commit-on-read");
        step("ringwal follow replica --name db2 --once -- ringwal ship log");
        // Each file that has another link is copied before it changes.
        site.must(Root, 0o022, "cp -al log linked");
        step("ringwal checkpoint log --set 7");
        damage_the_middle(&site.path("log"));
        step("ringwal salvage log --replace --skip-damage --max-loss 9");
        step("ringwal demote log");
        step("ringwal promote replica");
        step("ringwal follow log --name db1 --once --start-anew -- ringwal ship replica");
        step("ringwal promote log");
        step(&format!("{APPEND}; ringwal consumers log --remove billing"));
        step("ringwal truncate log --before 11 --beyond-checkpoint --execute");
        // Only a private backup may cost anybody their access.
        assert!(site.openers("log").values().all(|it| it.writers == state.writers), "{case:?}");
        step("ringwal restore backup log");
        site.must(Service, 0o022, APPEND);
        site.must(Root, 0o022, "chmod -R go= backup; ringwal restore backup log");
        site.must(Service, 0o022, &format!("{APPEND}; rm -r log/replaced-*"));
        site.assert_joined("log", &state, &format!("{case:?}"));
    }
}

#[test]
fn a_copy_in_a_new_place_is_no_more_open_than_its_source_and_the_umask() {
    let Some(site) = site("a_copy_in_a_new_place_is_no_more_open") else { return };
    for (number, case) in cases().into_iter().enumerate() {
        begin(&site, case.sharing);
        let state = site.openers_of("log/state");
        // The directory is missing, or is a container's volume.
        let prepare = ["true", "mkdir -m 777 backup salvaged imported restored"][number % 2];
        site.must(Root, 0o022, prepare);
        for (copy, script) in [
            ("backup", "ringwal backup log backup"),
            ("salvaged", "ringwal salvage log --to salvaged"),
            ("lines", "ringwal export log > lines"),
            ("imported", "ringwal import --from jsonl lines imported"),
            ("restored", "ringwal restore log restored"),
        ] {
            site.must(case.user, case.umask, script);
            site.assert_copy(copy, &state, case, &format!("{case:?}: {script}"));
        }
    }
}

#[test]
fn a_private_copy_stays_private_in_a_directory_that_cannot_be_closed_and_keeps_its_group() {
    let Some(site) = site("a_private_copy_stays_private_in_a_directory") else { return };
    let follow = "ringwal follow copy --name db2 --once -- ringwal ship log";
    for (owner, mode) in [("0:0", 777), ("5001:5001", 1777), ("0:6000", 757), ("5001:6000", 2755)] {
        for script in [
            follow,
            "ringwal export log | ringwal import --from jsonl - copy",
            "ringwal backup log copy",
            "ringwal restore log copy",
        ] {
            begin(&site, "chmod go+r $1/*");
            site.must(Root, 0o022, &format!("mkdir copy; chown {owner} copy; chmod {mode} copy"));
            site.must(Service, 0o022, script);
            let later = "ringwal promote copy || true; echo later | ringwal append copy";
            site.must(Service, 0o000, later);
            let context = format!("{owner}, {mode}: {script}");
            site.assert_private("copy", Service, &context);
            if mode == 2755 {
                let tree = support::tree(&site.path("copy"));
                assert!(tree.iter().all(|it| it.metadata().unwrap().gid() == SHARED), "{context}");
                assert_ne!(tree[0].metadata().unwrap().mode() & 0o2000, 0, "{context}");
            }
        }
    }
}

#[test]
fn the_restore_of_a_backup_without_modes_obeys_the_umask_unless_it_replaces_a_log() {
    let Some(site) = site("the_restore_of_a_backup_without_modes_obeys_the_umask") else { return };
    begin(&site, "chgrp -R 6000 $1; chmod -R g+rwX $1");
    let state = site.openers_of("log/state");
    site.must(Service, 0o077, "ringwal backup log backup; chmod -R 777 backup; mkdir -m 755 empty");
    for dir in ["empty", "missing"] {
        site.must(Service, 0o077, &format!("ringwal restore backup {dir}"));
        site.assert_private(dir, Service, dir);
    }
    assert_eq!(site.path("missing").metadata().unwrap().mode() & 0o777, 0o700);
    for mode in [777, 555] {
        site.must(Service, 0o077, &format!("chmod -R {mode} backup; ringwal restore backup log"));
        assert_eq!(site.openers_of("log/state"), state);
    }
}

#[test]
fn an_operator_leaves_a_log_in_the_empty_directory_of_the_service_to_the_service() {
    let Some(site) = site("an_operator_leaves_a_log_in_the_empty_directory") else { return };
    for script in [
        "ringwal backup log backup; ringwal restore backup new",
        "ringwal salvage log --to new",
        "ringwal export log | ringwal import --from jsonl - new",
    ] {
        begin(&site, "setfacl -R -m u:5002:rwX $1");
        let state = site.openers_of("log/state");
        site.must(Service, 0o077, "mkdir new; setfacl -m u:5002:rwx new");
        site.must(Operator, 0o077, script);
        site.assert_joined("new", &state, script);
        site.must(Service, 0o022, "echo later | ringwal append new");
    }
}

#[test]
fn without_lists_an_operator_is_refused_and_the_service_continues() {
    let Some(site) = site_with_strace("without_lists_an_operator_is_refused") else { return };
    for command in [
        "ringwal repair log --from backup",
        "ringwal restore backup log",
        "ringwal salvage log --replace --skip-damage --max-loss 9",
    ] {
        begin(&site, "chgrp -R 6000 $1; chmod -R g+rwX $1");
        let state = site.openers_of("log/state");
        site.must(Root, 0o000, "ringwal backup log backup");
        damage_the_middle(&site.path("log"));
        let contents = || {
            let mut files = support::snapshot(&site.path("log"));
            files.retain(|(name, _)| name != "lock");
            (files, support::tree(&site.path("log")))
        };
        let before = contents();
        let refused = site.run(Operator, 0o022, &format!("{WITHOUT_LISTS} {command}"));
        assert_exit(&refused, 2);
        assert!(stderr(&refused).contains("sudo -u '#5001' ringwal"), "{}", stderr(&refused));
        assert!(contents() == before, "{command}");

        site.must(Service, 0o000, &format!("{WITHOUT_LISTS} {command}"));
        site.must(Service, 0o000, &format!("seq 3 | {WITHOUT_LISTS} ringwal append log"));
        site.assert_joined("log", &state, command);
    }
}

#[test]
fn repeated_restores_keep_a_service_that_is_not_in_the_operators_group() {
    let Some(site) = site("repeated_restores_keep_a_service") else { return };
    begin(&site, "chgrp -R 6000 $1; chmod -R g+rwX $1; chmod g+s $1");
    site.must(Operator, 0o007, "ringwal backup log backup");
    for user in [Operator, Root, Operator] {
        site.must(Root, 0o022, "rm -rf log/replaced-*");
        site.must(user, 0o022, "ringwal restore backup log");
        assert!(
            site.openers("log")
                .iter()
                .all(|(name, it)| { name.contains("replaced-") || it.writers.contains(&Service) })
        );
    }
    site.must(Service, 0o022, APPEND);
}

#[test]
fn on_a_mount_that_may_ignore_lists_only_root_or_the_owner_repairs() {
    let test = "on_a_mount_that_may_ignore_lists_only_root_or_the_owner_repairs";
    let Some(site) = site(test) else { return };
    begin(&site, "chgrp -R 6000 $1; chmod -R g+rwX $1");
    let on_fuse = |script: &str| {
        let mount = "bindfs log fuse; trap \"umount -l fuse\" EXIT";
        site.run(Root, 0o022, &format!("unshare --mount sh -ec '{mount}; {script}'"))
    };
    site.must(Root, 0o022, "mkdir fuse; ringwal backup log backup");
    if !on_fuse("true").status.success() {
        return support::skipped!("{test}: it needs bindfs");
    }
    damage_the_middle(&site.path("log"));
    let repair = "ringwal repair fuse --from backup";
    let refused = on_fuse(&format!("setpriv --reuid=5002 --regid=5002 --groups=6000 {repair}"));
    assert_exit(&refused, 2);
    assert!(stderr(&refused).contains("sudo -u '#5001' ringwal"), "{}", stderr(&refused));
    let service = "setpriv --reuid=5001 --regid=5001 --clear-groups";
    assert_exit(&on_fuse(&format!("{repair}; {service} ringwal recover fuse")), 0);
}

#[test]
fn a_restore_does_not_lock_out_a_service_that_writes_through_a_group() {
    let Some(site) = site("a_restore_does_not_lock_out_a_service") else { return };
    let restore = "ringwal restore backup log";
    begin(&site, "chown -R 0:6000 $1; chmod -R g+rwX $1");
    // The usual umask takes the group's right to write from the backup.
    site.must(Root, 0o022, &format!("ringwal backup log backup; {restore}; chmod 700 backup"));
    assert!(site.openers_of("log/state").writers.contains(&Member));
    let refused = site.run(Root, 0o022, restore);
    assert_exit(&refused, 2);
    assert!(stderr(&refused).contains("chown -R USER"), "{}", stderr(&refused));
    site.must(Root, 0o022, "cp -a log other; chown -R 5005 other; ringwal restore backup other");
    site.must(Member, 0o022, "seq 3 | ringwal append other");

    // Its segments show who the service is.
    site.must(Member, 0o022, APPEND);
    site.must(Root, 0o022, restore);
    site.must(Member, 0o022, APPEND);
    assert_eq!(Vec::from_iter(site.openers_of("log/state").readers), [Member]);
}

#[test]
fn a_consumer_that_can_only_read_the_log_keeps_its_files_when_root_looks_at_them() {
    let Some(site) = site("a_consumer_that_can_only_read_the_log_keeps_its_files") else { return };
    begin(&site, "chgrp -R 6000 $1; chmod g+r $1/*; chmod g+rwx $1");
    let tail = "ringwal tail log --consumer audit --commit-on-read";
    site.must(Member, 0o077, tail);
    site.must(Root, 0o022, &format!("{APPEND}; ringwal consumers log; {tail}; {APPEND}"));
    site.must(Member, 0o077, tail);
    site.must(Service, 0o022, "ringwal consumers log --reset audit --from first");
}

#[test]
fn without_lists_a_restore_is_refused_until_a_second_writer_can_read_the_backup() {
    let Some(site) = site_with_strace("without_lists_a_restore_is_refused") else { return };
    begin(&site, "chgrp -R 6000 $1; chmod -R g+rwX $1");
    site.must(Member, 0o022, APPEND);
    let restore = format!("{WITHOUT_LISTS} ringwal restore backup log");
    let refused = site.run(Root, 0o077, &format!("ringwal backup log backup; {restore}"));
    assert_exit(&refused, 2);
    assert!(stderr(&refused).contains("let them read"), "{}", stderr(&refused));
    site.must(Root, 0o077, &format!("chmod -R g+rX backup; {restore}"));
    site.must(Member, 0o022, APPEND);
}

#[test]
fn an_undone_replacement_on_a_file_system_without_links_keeps_the_rights_of_state() {
    let Some(site) = site_with_strace("an_undone_replacement") else { return };
    let mut undone = 0;
    for nth in 2..6 {
        begin(&site, "setfacl -R -m u:5002:rwX $1; chmod o+x $1");
        let state = site.openers_of("log/state");
        let inode = || site.path("log/state").metadata().unwrap().ino();
        let before = inode();
        let strace = format!(
            "strace -o /dev/null -e trace=linkat,rename -e inject=linkat:error=EPERM \
             -e inject=rename:error=EIO:when={nth}"
        );
        let script = format!("ringwal backup log backup; {strace} ringwal restore backup log");
        assert!(!site.run(Operator, 0o022, &script).status.success());
        site.assert_joined("log", &state, &script);
        let opens = site.run(Service, 0o022, APPEND).status.success();
        undone += usize::from(opens && inode() != before);
    }
    assert!(undone > 0);
}

#[test]
fn a_copy_into_an_empty_directory_names_the_parent_that_it_cannot_write_to() {
    let Some(site) = site("a_copy_into_an_empty_directory_names_the_parent") else { return };
    for command in
        ["ringwal backup log", "ringwal salvage log --to", "ringwal import --from jsonl lines"]
    {
        begin(&site, "mkdir -p parent/empty; chown 5001 parent/empty");
        site.must(Service, 0o022, "ringwal export log > lines");
        let refused = site.run(Service, 0o022, &format!("{command} parent/empty"));
        assert_exit(&refused, 2);
        let said = stderr(&refused);
        assert!(said.contains("/parent: ") && said.contains("inside parent/empty"), "{said}");
        site.must(Service, 0o022, &format!("{command} parent/empty/new"));
        assert!(!site.openers_of("parent/empty/new/state").readers.contains(&Stranger));
    }
}
