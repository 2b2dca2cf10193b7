//! Mounts on which a sync does not make data durable.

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
