//! The manual's commands for a backup, a restore and a salvage, with and without shards.

use std::fs;
use std::path::Path;

use ringwal::Log;
use ringwal::replication::{ShardId, ShardRouter};

use super::FOUR;
use super::service::{KINDS, Kind, Service};
use crate::command::{assert_exit, new_dir, run};
use crate::operator::procedures::{commands, follow, paste};
use crate::replace::old_dir;

const BACKUP: &str = include_str!("../../../docs/backup.md");
const PRODUCTION: &str = include_str!("../../../docs/production.md");
const RECOVERY: &str = include_str!("../../../docs/recovery.md");
const SHARDS: &str = include_str!("../../../docs/shards.md");

const LAYOUTS: [Service; 4] = [
    Service { kind: Kind::Raw, count: 1 },
    Service { kind: Kind::Events, count: 1 },
    FOUR,
    Service { kind: Kind::Events, count: 4 },
];

/// The command that replaces a shard with its salvage, with the options that the page names.
pub(super) fn salvage_of(shard: u16) -> String {
    let command = &commands(RECOVERY, "**3. Otherwise, salvage the log.**")[0];
    assert!(RECOVERY.contains("`--skip-damage`") && RECOVERY.contains("`--max-loss N`"));
    format!("{command} --shard {shard} --skip-damage --max-loss 1")
}

/// The command that replaces a shard with that of the backup.
fn restore_of(shard: u16) -> String {
    commands(SHARDS, "## Restoring and salvaging")[1].replace("shard 2", &format!("shard {shard}"))
}

/// Every path below `dir`, with the bytes of each file.
fn contents(dir: &Path) -> Vec<(std::path::PathBuf, Option<Vec<u8>>)> {
    // A lock file names the process that last held it.
    let paths = support::tree(dir).into_iter().filter(|it| !it.to_str().unwrap().ends_with("lock"));
    paths.map(|path| (path.clone(), fs::read(path).ok())).collect()
}

#[track_caller]
pub(super) fn assert_stops(command: &str, root: &Path) {
    let before = contents(&root.join("log"));
    assert_ne!(paste(command, root), 0, "{command}");
    assert!(contents(&root.join("log")) == before, "{command}");
}

#[test]
fn the_steps_for_a_restore_bring_back_the_backup() {
    for service in LAYOUTS {
        let (root, dir) = new_dir();
        service.write(&dir, 1..=3);
        assert_eq!(follow(BACKUP, "## Online backup", root.path()), [0]);
        service.write(&dir, 4..=5);
        fs::write(dir.join("own"), "of the program").unwrap();
        assert_eq!(follow(BACKUP, "## Restoring", root.path()), [0]);
        assert_eq!(service.read(&dir), service.holding(1..=3), "{service:?}");
        assert!(dir.join("own").exists());

        let old = old_dir(&service.log_dir(&dir));
        assert_exit(&run(&["restore", dir.to_str().unwrap()], &old), 0);
        assert_eq!(service.read(&dir), service.holding(1..=5), "{service:?}");
    }
}

#[test]
fn the_steps_for_a_restore_move_nothing_unless_the_copy_is_whole() {
    let restore = &commands(BACKUP, "## Restoring")[0];
    for service in LAYOUTS {
        let (root, dir) = new_dir();
        let copy = root.path().join("log-monday");
        service.write(&dir, 1..=3);
        assert_stops(restore, root.path());

        assert_exit(&run(&["backup", copy.to_str().unwrap(), "--shard", "0"], &dir), 0);
        if service.count == 1 {
            service.damage(&copy, 0);
        }
        assert_stops(restore, root.path());

        fs::remove_dir_all(&copy).unwrap();
        assert_eq!(follow(BACKUP, "## Online backup", root.path()), [0]);
        for is_missing in [true, false] {
            fs::remove_dir_all(&dir).unwrap();
            if !is_missing {
                fs::create_dir(&dir).unwrap();
            }
            assert_eq!(paste(restore, root.path()), 0);
            assert_eq!(service.read(&dir), service.holding(1..=3), "{service:?}");
        }
    }
}

#[test]
fn the_steps_for_a_corrupt_log_leave_one_that_opens() {
    const HEADING: &str = "## If the log does not open";
    for service in LAYOUTS {
        // The first and the last shard.
        for shard in (0..service.count).step_by(3) {
            let (root, dir) = new_dir();
            service.write(&dir, 1..=3);
            assert_eq!(follow(PRODUCTION, "## Scrub", root.path()), [0]);
            service.damage(&dir, shard);
            assert_eq!(follow(PRODUCTION, "## Scrub", root.path()), [1]);
            assert_eq!(paste(&commands(RECOVERY, HEADING)[0], root.path()), 1);
            assert_stops(&salvage_of(shard).replace("loss 1", "loss 0"), root.path());
            if service.kind == Kind::Raw {
                assert_stops(&salvage_of(shard).replace("--skip-damage", ""), root.path());
            }
            // The second time, nothing is left to repair.
            assert_eq!([0, 1].map(|_| paste(&salvage_of(shard), root.path())), [0, 0]);
            let old = old_dir(&service.log_dir(&dir));
            assert_exit(&run(&["verify", "--shard", &shard.to_string()], &old), 1);
            let mut expected = service.holding(1..=3);
            expected[usize::from(shard)].remove(1);
            assert_eq!(service.read(&dir), expected, "{service:?}, shard {shard}");
        }
    }
}

#[test]
fn one_shard_of_any_kind_is_restored_and_the_others_keep_their_consumers() {
    for kind in KINDS {
        let service = Service { kind, count: 3 };
        for (shard, has_vanished) in [(0, true), (2, true), (0, false), (2, false)] {
            let (root, dir) = new_dir();
            service.write(&dir, 1..=3);
            assert_eq!(follow(SHARDS, "## Checking and backing up", root.path()), [0, 0]);
            service.write(&dir, 4..=5);
            assert_exit(&run(&["consumers", "--set", "audit", "--shard", "1"], &dir), 0);
            if has_vanished {
                service.remove(&dir, shard, |_| true);
            }
            assert_eq!(paste(&restore_of(shard), root.path()), 0, "{service:?}, {shard}");
            let mut expected = service.holding(1..=5);
            expected[usize::from(shard)].truncate(3);
            assert_eq!(service.read(&dir), expected, "{service:?}, shard {shard}");
            let other = Log::builder(service.log_dir(&dir)).shard(ShardId::new(1));
            assert_eq!(other.consumers().list().unwrap().len(), 1);
        }
    }
}

#[test]
fn shards_that_have_lost_their_state_are_salvaged_one_after_the_other() {
    for lost in [0..1, 2..4, 0..3, 0..4] {
        let (root, dir) = new_dir();
        FOUR.write(&dir, 1..=3);
        for shard in lost.clone() {
            FOUR.remove(&dir, shard, |name| name.ends_with("state"));
        }
        for shard in lost.clone() {
            // Without `state`, nothing shows that no record is lost.
            assert_eq!(paste(&salvage_of(shard), root.path()), 1);
        }
        if lost.len() == 4 {
            let open = |shard, label| Log::builder(&dir).shard(shard).label(label).open();
            let message = ShardRouter::new(4).unwrap().open(&dir, open).unwrap_err().to_string();
            assert!(message.contains("open shard 0 once with the label `of-00004`"), "{message}");
            assert!(SHARDS.contains(r#"`.label(*b"of-00004")`"#));
            Log::builder(&dir).label(*b"of-00004").open().unwrap().close().unwrap();
        }
        assert_eq!(FOUR.read(&dir), FOUR.holding(1..=3), "{lost:?}");
    }
}

#[test]
fn shards_that_were_copied_one_by_one_are_restored_one_by_one() {
    for service in [FOUR, Service { kind: Kind::Events, count: 4 }] {
        let (root, dir) = new_dir();
        service.write(&dir, 1..=3);
        for shard in [2, 0, 3, 1] {
            let option = format!("--shard {shard}");
            assert_eq!(paste(&format!("ringwal backup log part-{shard} {option}"), root.path()), 0);
            assert_eq!(paste(&format!("ringwal restore part-{shard} new"), root.path()), 2);
            assert_eq!(
                paste(&format!("ringwal restore part-{shard} new {option}"), root.path()),
                0
            );
        }
        assert_eq!(service.read(&root.path().join("new")), service.holding(1..=3), "{service:?}");
    }
}

#[test]
fn an_old_leader_with_shards_is_backed_up_and_replaced() {
    let page = include_str!("../../../docs/failover.md");
    assert!(page.contains("`ringwal backup` copies every"));
    let (root, dir) = new_dir();
    let for_each = |line: &str| {
        for shard in 0..4 {
            let line = line.replace('N', &format!("--shard {shard}"));
            assert_eq!(paste(&line, root.path()), 0, "{line}");
        }
    };
    FOUR.write(&dir, 1..=3);
    for_each("ringwal follow other N --name db2 --once -- ringwal ship log N");
    FOUR.write(&dir, 4..=4);
    for_each("ringwal promote other N");
    for_each("ringwal demote log N");
    assert_eq!(paste("ringwal backup log kept", root.path()), 0);
    assert_eq!(FOUR.read(&root.path().join("kept")), FOUR.holding(1..=4));

    // One shard is rewound, and can then continue.
    assert_eq!(paste("ringwal follow log --shard 1 --rewind-to 3", root.path()), 0);
    for_each("ringwal follow log N --name db1 --once --start-anew -- ringwal ship other N");
    for_each("ringwal promote log N");
    assert_eq!(FOUR.read(&dir), FOUR.holding(1..=3));
}
