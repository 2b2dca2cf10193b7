//! Mounts on which a sync does not make data durable, such as a tmpfs.

use std::assert_matches;
use std::os::unix::fs::MetadataExt;

use super::*;

#[test]
fn the_backend_warns_of_a_mount_that_ignores_syncs() {
    run_case("the_backend_warns_of_a_mount_that_ignores_syncs", syncs_ignored, Some(EXT4));
}

fn syncs_ignored(dir: &Path, backend: BackendKind) {
    let disk = dir.parent().unwrap();
    std::env::set_current_dir(disk).unwrap();
    let overlay = |name: &str, options: &str| {
        let layers = format!("lowerdir={name}.l,upperdir={name}.u,workdir={name}.w{options}");
        format!("mkdir {name}.l {name}.u {name}.w && mount -t overlay -o {layers} none {name}")
    };
    for (name, mount, warning) in [
        ("plain", "true".to_owned(), None),
        ("layered", overlay("layered", ""), None),
        ("throwaway", overlay("throwaway", ",volatile"), Some("volatile")),
        ("memory", "mount -t tmpfs none memory".to_owned(), Some("tmpfs")),
        ("unflushed", "mount -o remount,nobarrier \"$DISK\"".to_owned(), Some("nobarrier")),
    ] {
        fs::create_dir(name).unwrap();
        if !Command::new("sh").args(["-c", &mount]).status().unwrap().success() {
            skip(format!("`{mount}` failed"));
            continue;
        }
        let log = builder(&disk.join(name), backend).open().unwrap();
        if name == "memory" && log.backend().copy_on_write {
            skip("the new tmpfs is reported as a file system that copies on write");
            continue;
        }
        let report = log.backend().to_string();
        let found = report.lines().find(|line| line.starts_with("warning: "));
        assert_eq!(found.is_some(), warning.is_some(), "{name}: {report}");
        assert!(found.zip(warning).is_none_or(|(line, word)| line.contains(word)), "{report}");
    }
}

#[test]
fn an_option_that_tune2fs_has_stored_gets_a_warning_whose_remedies_work() {
    run_case("an_option_that_tune2fs_has_stored_gets_a_warning", stored_option, Some(EXT4));
}

fn stored_option(dir: &Path, backend: BackendKind) {
    let warning_after = |script: &str, mount_options: &str| {
        let script =
            format!(r#"umount "$DISK"; {script}; mount -o loop{mount_options} "$IMAGE" "$DISK""#);
        let output = Command::new("sh").args(["-ec", &script]).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        builder(dir, backend).open().unwrap().backend().warnings.first().cloned()
    };
    let page = include_str!("../../docs/file-systems.md");
    for (store, remove) in
        [("-o nobarrier", "-o ^nobarrier"), ("-E mount_opts=nobarrier", "-E mount_opts=")]
    {
        let warning = warning_after(&format!(r#"tune2fs {store} "$IMAGE""#), "").expect(store);
        assert!(warning.contains("`nobarrier`") && warning.contains(remove), "{warning}");
        assert!(warning.contains("mount it with `barrier`"), "{warning}");
        assert_eq!(warning_after("true", ",barrier"), None, "{store}");
        // `mountinfo` omits an option that repeats the stored one.
        assert!(warning_after("true", ",nobarrier").is_some(), "{store}");

        let unreadable = warning_after("mount -t tmpfs none /proc/fs", "");
        assert_eq!(unreadable, None, "the log opens without the list of options");
        assert!(warning_after("umount /proc/fs", "").is_some(), "{store}");

        assert!(page.contains(&format!("`tune2fs {remove} DEVICE`")), "{remove}");
        assert_eq!(warning_after(&format!(r#"tune2fs {remove} "$IMAGE""#), ""), None, "{remove}");
    }
}

/// Runs `script` on the unmounted disk, and mounts it again as if the kernel had this `release`.
fn remount(script: &str, release: &str) {
    let script = format!(
        r#"umount "$DISK"; {script}; mount -o loop "$IMAGE" "$DISK"
        echo {release} > "$IMAGE.release"
        mount --bind "$IMAGE.release" /proc/sys/kernel/osrelease"#
    );
    let output = Command::new("sh").args(["-ec", &script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

fn warnings(builder: Builder) -> Vec<String> {
    builder.open().unwrap().backend().warnings.clone()
}

/// Asserts that the only warning advises these steps in order, as the manual does, and that they
/// end it.
#[track_caller]
fn assert_remedy(builder: impl Fn() -> Builder, steps: &[&str]) {
    remount("true", "6.1.0");
    let found = warnings(builder());
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(!found[0].contains("Linux"), "no kernel is advised: {found:?}");
    let mut warning = found[0].as_str();
    let mut page = include_str!("../../docs/file-systems.md");
    for step in steps {
        warning = warning.split_once(&format!("`{step} /dev/")).expect(step).1;
        page = page.split_once(&format!("`{step} DEVICE`")).expect(step).1;
        // Without a terminal, e2fsck cannot ask. It exits 1 after a repair.
        let step = step.replace("e2fsck -f", "e2fsck -fy");
        remount(&format!(r#"{step} "$IMAGE" || [ $? = 1 ]"#), "6.1.0");
    }
    assert_eq!(warnings(builder()), [""; 0]);
}

#[test]
fn ext4_without_a_journal_gets_a_warning_unless_the_kernel_has_the_fix() {
    let disk = "mkfs.ext4 -q -O ^has_journal \"$IMAGE\" 20M";
    run_case("ext4_without_a_journal_gets_a_warning", no_journal, Some(disk));
}

fn no_journal(dir: &Path, backend: BackendKind) {
    for (release, has_fix) in [
        ("4.19.0-27-amd64", false),
        ("6.5.0", false),
        ("6.6.131", false),
        ("6.12.79+deb13-amd64", false),
        ("6.12.80", true),
        ("6.12.117+deb13-cloud-amd64", true),
        ("6.13.90", false),
        ("6.18-amd64", false),
        ("6.18.20", false),
        ("6.18.21.1-custom", true),
        ("6.19.30", false),
        ("7.0.0-14-generic", true),
        ("10.1-amd64", true),
        ("unknown", false),
    ] {
        remount("true", release);
        assert_eq!(warnings(builder(dir, backend)).is_empty(), has_fix, "{release}");
    }
    assert_remedy(|| builder(dir, backend), &["e2fsck -f", "tune2fs -O has_journal"]);
}

#[test]
fn ext4_with_fast_commit_gets_a_warning_at_the_first_open_after_a_mount() {
    let disk = "mkfs.ext4 -q -b 4096 -O fast_commit \"$IMAGE\" 100M";
    run_case("ext4_with_fast_commit_gets_a_warning", fast_commit, Some(disk));
}

fn fast_commit(dir: &Path, backend: BackendKind) {
    let variants: [fn(Builder) -> Builder; 4] = [
        |it| it,
        |it| it.durability(ringwal::Durability::Written),
        |it| it.fast_open(true).spare_segments(0),
        |it| it.direct_io(false).preallocate(Some(Blocks::AsTheyCome)),
    ];
    // Each new file there gets an extended attribute, so its sync is no fast commit.
    let listed = dir.with_extension("listed");
    fs::create_dir(&listed).unwrap();
    let done = Command::new("setfacl").args(["-m", "d:u:4712:r"]).arg(&listed).status();
    if !done.is_ok_and(|status| status.success()) {
        skip("a directory with a default list needs setfacl");
    }
    for (number, variant) in variants.iter().enumerate() {
        for parent in [dir, &listed] {
            for log in ["new", "existing"] {
                remount("true", "7.2.13");
                let open = || warnings(variant(builder(&parent.join(number.to_string()), backend)));
                let mut found = open();
                // With other options, a kernel may make no fast commit before the check. What it
                // has counted since may be later than the check, so only the next open must see it.
                if number > 0 && found.is_empty() {
                    if !has_counted_fast_commit(dir) {
                        continue;
                    }
                    found = open();
                }
                assert_eq!(found.len(), 1, "variant {number}, {log} log in {parent:?}");
            }
        }
    }
    assert_remedy(|| builder(&listed.join("0"), backend), &["tune2fs -O ^fast_commit"]);
}

/// Whether the kernel has counted a fast commit, or the inodes of one, on the disk of `dir`.
fn has_counted_fast_commit(dir: &Path) -> bool {
    let device = fs::metadata(dir.parent().unwrap()).unwrap().dev();
    let (major, minor) = (libc::major(device), libc::minor(device));
    let device = fs::read_link(format!("/sys/dev/block/{major}:{minor}")).unwrap();
    let counts = Path::new("/proc/fs/ext4").join(device.file_name().unwrap()).join("fc_info");
    let counts = fs::read_to_string(counts).unwrap();
    let mut counts = counts.lines().filter_map(|line| line.split_once(' '));
    counts.any(|(count, name)| ["commits", "inodes"].contains(&name) && count != "0")
}

#[test]
fn ext4_with_asynchronous_commits_gets_a_warning_whose_remedies_work() {
    run_case("ext4_with_asynchronous_commits_gets_a_warning", async_commit, Some(EXT4));
}

fn async_commit(dir: &Path, backend: BackendKind) {
    // The kernel refuses the option with `data=ordered`.
    remount(r#"tune2fs -o journal_data_writeback "$IMAGE""#, "6.1.0");
    let script = r#"umount "$DISK"; mount -o loop,journal_async_commit "$IMAGE" "$DISK""#;
    assert!(Command::new("sh").args(["-ec", script]).status().unwrap().success());
    let found = warnings(builder(dir, backend));
    assert!(found.len() == 1 && found[0].contains("mount it without that option"), "{found:?}");
    remount("true", "6.1.0");
    assert_eq!(warnings(builder(dir, backend)), [""; 0]);

    remount(r#"tune2fs -E mount_opts=journal_async_commit "$IMAGE""#, "6.1.0");
    assert_remedy(|| builder(dir, backend), &["tune2fs -E mount_opts="]);
}

#[test]
fn after_a_crash_the_manuals_order_removes_fast_commit_and_keeps_the_records() {
    let disk = "mkfs.ext4 -q -b 4096 -O fast_commit \"$IMAGE\" 100M";
    let case: Case = |dir, backend| {
        let script = r#"mount -o loop "$IMAGE" "$DISK"; umount "$DISK"
            tune2fs -O ^fast_commit "$IMAGE""#;
        assert_repairs_a_crash(dir, backend, script);
    };
    run_case("after_a_crash_the_manuals_order_removes_fast_commit", case, Some(disk));
}

#[test]
fn after_a_crash_the_manuals_order_adds_a_journal_and_keeps_the_records() {
    let disk = "mkfs.ext4 -q -b 4096 -O ^has_journal \"$IMAGE\" 100M";
    let case: Case = |dir, backend| {
        let script = r#"e2fsck -fy "$IMAGE" || [ $? = 1 ]; tune2fs -O has_journal "$IMAGE""#;
        assert_repairs_a_crash(dir, backend, script);
    };
    run_case("after_a_crash_the_manuals_order_adds_a_journal", case, Some(disk));
}

/// Runs `script` on a disk that has crashed. It must keep every record.
fn assert_repairs_a_crash(dir: &Path, backend: BackendKind, script: &str) {
    let log = builder(dir, backend).open().unwrap();
    append(&log, 100);
    log.close().unwrap();
    drop(log);
    if let Err(error) = shut_down(dir) {
        return skip(format!("the disk cannot be shut down: {error}"));
    }
    // These kinds of ext4 can lose records, or refuse the next mount, before any remedy.
    let mount = r#"umount "$DISK"; cp "$IMAGE" "$IMAGE.crashed"; mount -o loop "$IMAGE" "$DISK""#;
    let is_mounted = Command::new("sh").args(["-ec", mount]).status().unwrap().success();
    if !is_mounted || !builder(dir, backend).verify().is_ok_and(|found| found.records == 100) {
        return skip("the crash itself has lost records on this kernel");
    }
    remount(&format!(r#"cp "$IMAGE.crashed" "$IMAGE"; {script}"#), "6.1.0");
    assert_eq!(warnings(builder(dir, backend)), [""; 0]);
    assert_goes_on(dir, backend, Seq::new(100));
}

#[test]
fn an_ordinary_file_system_gets_no_warning() {
    let case: Case = |dir, backend| {
        for _ in 0..2 {
            let log = builder(dir, backend).open().unwrap();
            append(&log, 3);
            assert_eq!(log.backend().warnings, [""; 0]);
        }
    };
    for kind in ["ext4", "xfs", "btrfs"] {
        let disk = format!("truncate -s 400M \"$IMAGE\" && mkfs.{kind} -q \"$IMAGE\"");
        run_case("an_ordinary_file_system_gets_no_warning", case, Some(&disk));
        if subprocess::own_dir().is_some() {
            return;
        }
    }
}

#[cfg(target_arch = "x86_64")]
#[test]
fn a_tmpfs_refuses_a_spare_without_allocating_its_free_pages() {
    let case: Case = |dir, backend| {
        fs::create_dir(dir).unwrap();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=4m", "none"]).arg(dir);
        if !mount.status().unwrap().success() {
            return skip("no tmpfs can be mounted");
        }
        let dir = dir.join("log");
        if backend != BackendKind::Std || !preallocates(&dir) {
            return;
        }
        // An attempt would poison the log.
        let action = libc::SECCOMP_RET_ERRNO | libc::EIO as u32;
        if let Err(error) = resource::filter_call(libc::SYS_fallocate, action) {
            return skip(format!("no system call filter: {error}"));
        }
        let builder = builder(&dir, backend).segment_bytes(4 << 20);
        let log = builder.first_segment_bytes(1 << 20).open().unwrap();
        let error = append_until_refused(&log);
        assert_matches!(error, Error::NoSpace { .. });
    };
    run_case("a_tmpfs_refuses_a_spare_without_allocating_its_free_pages", case, Some(EXT4));
}
