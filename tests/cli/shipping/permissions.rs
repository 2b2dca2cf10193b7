//! The owner and the modes of a replica's files.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use support::tree;

use super::{append, once};
use crate::command::{assert_exit, new_dir, run};

const SERVICE: u32 = 54321;

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().mode() & 0o777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

#[test]
fn the_replica_of_a_private_log_is_private() {
    let (parent, leader) = new_dir();
    append("secret\n", &leader);
    let follow = |name: &str, prepared: Option<u32>| {
        let replica = parent.path().join(name);
        if let Some(prepared) = prepared {
            fs::create_dir(&replica).unwrap();
            set_mode(&replica, prepared);
        }
        assert_exit(&once(&replica, &leader), 0);
        assert_exit(&run(&["consumers", "--remove", "standby"], &leader), 0);
        mode(&replica)
    };
    let open_up = || {
        let open = |path: &PathBuf| set_mode(path, if path.is_dir() { 0o755 } else { 0o644 });
        tree(&leader).iter().chain([&parent.path().to_path_buf()]).for_each(open);
    };
    let private = [(parent.path(), 0o750), (&leader, 0o700), (&leader.join("state"), 0o640)];
    for (number, (path, closed)) in private.into_iter().enumerate() {
        open_up();
        set_mode(path, closed);
        assert_eq!(follow(&format!("new-{number}"), None), 0o700, "{path:?}");
    }
    for (prepared, left) in [(0o755, 0o700), (0o750, 0o750), (0o775, 0o770), (0o777, 0o777)] {
        assert_eq!(follow(&format!("prepared-{prepared:o}"), Some(prepared)), left);
    }
    open_up();
    if leader.ancestors().any(|dir| mode(dir) & 0o011 != 0o011) {
        return support::skipped!("the_replica_of_a_private_log: TMPDIR is private");
    }
    assert_eq!(follow("public", Some(0o755)), 0o755);
}

#[test]
fn root_leaves_the_files_of_both_sides_to_the_service() {
    for is_events in [false, true] {
        let (_parent, leader) = new_dir();
        let replica = leader.with_extension("replica");
        if is_events {
            let config = WalConfig { dir: leader.clone(), ..WalConfig::default() };
            let event =
                SignalEvent { entity_id: 1, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
            WalHandle::open(config).unwrap().0.append(event).unwrap();
        } else {
            append("one\n", &leader);
        }
        fs::create_dir(&replica).unwrap();
        for path in tree(&leader).iter().chain([&replica]) {
            set_mode(path, if path.is_dir() { 0o750 } else { 0o640 });
            if chown(path, Some(SERVICE), Some(SERVICE)).is_err() {
                return support::skipped!("root_leaves_the_files_of_both_sides: not root");
            }
        }
        let check = |output| {
            assert_exit(&output, 0);
            for path in tree(&leader).iter().chain(&tree(&replica)) {
                let found = path.metadata().unwrap();
                assert_eq!((found.uid(), found.gid()), (SERVICE, SERVICE), "{path:?}");
            }
            assert!(tree(&leader).iter().all(|path| path.is_dir() || mode(path) == 0o640));
        };
        check(run(&["tail", "--consumer", "audit", "--commit-on-read"], &leader));
        check(once(&replica, &leader));
        for history in tree(leader.parent().unwrap()).iter().filter(|it| it.ends_with("history")) {
            fs::remove_file(history).unwrap();
        }
        check(run(&["promote"], &replica));
        check(run(&["tail", "--consumer", "billing", "--commit-on-read"], &replica));
        check(run(&["demote"], &leader));
        check(once(&leader, &replica));
        check(run(&["follow", "--rewind-to", "0"], &leader));
        check(run(&["promote"], &leader));
    }
}
