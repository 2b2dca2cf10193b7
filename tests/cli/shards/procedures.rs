//! The manual's commands for a backup, a restore and a salvage, with and without shards.

use std::fs;
use std::path::Path;

use ringwal::Log;
use ringwal::replication::{ShardId, ShardRouter};

use super::FOUR;
use super::service::{KINDS, Kind, Service};
use crate::command::{assert_exit, new_dir, run};
use crate::operator::procedures::{commands, follow, paste};

const BACKUP: &str = include_str!("../../../docs/backup.md");
const RECOVERY: &str = include_str!("../../../docs/recovery.md");
const SHARDS: &str = include_str!("../../../docs/shards.md");

const LAYOUTS: [Service; 4] = [
    Service { kind: Kind::Raw, count: 1 },
    Service { kind: Kind::Events, count: 1 },
    FOUR,
    Service { kind: Kind::Events, count: 4 },
];

/// The commands that replace a shard with its salvage, adapted as the page says.
pub(super) fn salvage_of(service: Service, shard: u16) -> String {
    let blocks = commands(SHARDS, "## Replacing one shard");
    let block = blocks[usize::from(shard == 0)].replace("shard=2", &format!("shard={shard}"));
    assert!(SHARDS.contains("write `/srv/log/wal` for `/srv/log` in every line"));
    if service.kind == Kind::Events { block.replace("/srv/log", "/srv/log/wal") } else { block }
}

/// The commands that replace a shard with that of the backup.
fn restore_of(service: Service, shard: u16) -> String {
    let mut line = SHARDS
        .split_once("that has `salvage` with\n`")
        .unwrap()
        .1
        .split('`')
        .next()
        .unwrap()
        .to_owned();
    if service.kind == Kind::Events {
        line = line.replace("/srv/log", "/srv/log/wal").replace("monday", "monday/wal");
    }
    let block = salvage_of(service, shard);
    let (before, rest) = block.split_once("{ ringwal salvage").unwrap();
    format!("{before}{line}{}", rest.split_once("} &&").unwrap().1)
}

/// Every path below `dir`, with the bytes of each file.
fn contents(dir: &Path) -> Vec<(std::path::PathBuf, Option<Vec<u8>>)> {
    support::tree(dir).into_iter().map(|path| (path.clone(), fs::read(path).ok())).collect()
}

#[track_caller]
fn assert_stops(command: &str, root: &Path) {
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
        assert!(root.path().join("log.old/own").exists());
        assert_stops(&commands(BACKUP, "## Restoring")[0], root.path());
    }
}

#[test]
fn the_steps_for_a_restore_move_nothing_unless_the_copy_is_whole() {
    let restore = &commands(BACKUP, "## Restoring")[0];
    for service in LAYOUTS {
        let (root, dir) = new_dir();
        let [copy, new] = ["log-monday", "log.new"].map(|name| root.path().join(name));
        service.write(&dir, 1..=3);
        assert_stops(restore, root.path());

        assert_exit(&run(&["backup", copy.to_str().unwrap(), "--shard", "0"], &dir), 0);
        if service.count == 1 {
            service.damage(&copy, 0);
        }
        assert_stops(restore, root.path());

        // The failed attempt has left its copy.
        fs::remove_dir_all(&copy).unwrap();
        assert_eq!(follow(BACKUP, "## Online backup", root.path()), [0]);
        assert_stops(restore, root.path());
        fs::rename(new, root.path().join("earlier")).unwrap();
        fs::remove_dir_all(&dir).unwrap();
        assert!(BACKUP.contains("no longer exists, leave out the first `mv`"));
        assert_eq!(paste(&restore.replace("mv /srv/log /srv/log.old &&", ""), root.path()), 0);
        assert_eq!(service.read(&dir), service.holding(1..=3), "{service:?}");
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
            assert_eq!(follow(RECOVERY, "## Scrubbing", root.path()), [0]);
            service.damage(&dir, shard);
            assert_eq!(follow(RECOVERY, "## Scrubbing", root.path()), [1]);
            if service.count == 1 {
                assert_eq!(follow(RECOVERY, HEADING, root.path()), [1, 1, 1, 0]);
            } else {
                let steps = commands(RECOVERY, HEADING);
                assert_eq!(paste(&steps[0], root.path()), 1);
                assert_stops(&steps[3], root.path());
                assert_eq!(paste(&salvage_of(service, shard), root.path()), 0);
                assert_stops(&salvage_of(service, shard), root.path());
            }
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
            assert_eq!(paste(&restore_of(service, shard), root.path()), 0, "{service:?}, {shard}");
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
            let is_last = shard + 1 == lost.end;
            assert_eq!(paste(&salvage_of(FOUR, shard), root.path()), i32::from(!is_last));
            fs::rename(root.path().join("log.old"), root.path().join(format!("old-{shard}")))
                .unwrap();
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
fn shard_0_is_replaced_once_the_files_are_in_a_subdirectory() {
    let (root, volume) = new_dir();
    FOUR.write(&volume, 1..=3);
    FOUR.damage(&volume, 0);
    assert!(SHARDS.contains("move all files\n  into a [subdirectory]"));
    let dir = volume.join("log");
    let names = support::files(&volume);
    fs::create_dir(&dir).unwrap();
    names.iter().for_each(|name| fs::rename(volume.join(name), dir.join(name)).unwrap());
    assert_eq!(paste(&salvage_of(FOUR, 0), &volume), 0);
    let mut expected = FOUR.holding(1..=3);
    expected[0].remove(1);
    assert_eq!(FOUR.read(&dir), expected);
    assert_eq!(support::files(root.path()), ["log"]);
}

#[test]
fn the_steps_for_one_shard_move_nothing_after_a_mistake() {
    let twelve = Service { kind: Kind::Raw, count: 12 };
    let events = Service { kind: Kind::Events, count: 4 };
    for (service, command) in [
        (FOUR, salvage_of(FOUR, 2).replace("shard=2", "shard=0")),
        (FOUR, salvage_of(FOUR, 0).replace("shard=0", "shard=2")),
        // `printf` takes this for the octal number 8.
        (twelve, salvage_of(FOUR, 2).replace("shard=2", "shard=00010")),
        // These lack `/wal`.
        (events, salvage_of(FOUR, 0)),
        (events, salvage_of(FOUR, 2)),
    ] {
        let (root, dir) = new_dir();
        service.write(&dir, 1..=1);
        assert_stops(&command, root.path());
    }
}

#[test]
fn shards_that_were_copied_one_by_one_are_joined_and_restored() {
    for service in [FOUR, Service { kind: Kind::Events, count: 4 }] {
        let (root, dir) = new_dir();
        service.write(&dir, 1..=3);
        fs::create_dir(root.path().join("parts")).unwrap();
        for shard in 0..4 {
            let part = root.path().join(format!("parts/{shard}"));
            let number = shard.to_string();
            assert_exit(&run(&["backup", part.to_str().unwrap(), "--shard", &number], &dir), 0);
            let is_whole = shard == 3;
            assert_eq!(follow(SHARDS, "## Joining shards", root.path()), [i32::from(!is_whole)]);
            if !is_whole {
                fs::remove_dir_all(root.path().join("log-monday")).unwrap();
            }
        }
        service.write(&dir, 4..=5);
        assert_eq!(follow(BACKUP, "## Restoring", root.path()), [0]);
        assert_eq!(service.read(&dir), service.holding(1..=3), "{service:?}");
    }
}

#[test]
fn an_old_leader_with_shards_is_backed_up_and_replaced_as_a_whole() {
    let page = include_str!("../../../docs/failover.md");
    assert!(page.contains("`ringwal backup` copies every shard"));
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

    // Only one shard is rewound and follows, so only its name is taken.
    let rewind = "ringwal follow log --shard 1 --rewind-to 3 &&
        ringwal follow log --shard 1 --name db1 --once -- ringwal ship other --shard 1 &&
        mv log log.old && ringwal consumers other --shard 1 --remove db1";
    assert_eq!(paste(rewind, root.path()), 0);
    for_each("ringwal follow log N --name db1 --once -- ringwal ship other N");
    for_each("ringwal promote log N");
    assert_eq!(FOUR.read(&dir), FOUR.holding(1..=3));
}
