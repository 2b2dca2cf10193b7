//! A full spool is restored, salvaged or imported as the manual says, and its sink misses nothing.

use std::fs;
use std::path::Path;

use ringwal::{Builder, Log, Retention};

use super::flip_bit_in;
use super::procedures::{follow, paste};
use crate::command::{new_dir, run, stderr};

const BACKUP: &str = include_str!("../../../docs/backup.md");
const CONSUMERS: &str = include_str!("../../../docs/consumers.md");
const RECOVERY: &str = include_str!("../../../docs/recovery.md");

fn spool(dir: &Path) -> Builder {
    let retention = Retention::new().bytes(1 << 20).beyond_checkpoint(true).refuse_when_full(true);
    Log::builder(dir).retention(retention)
}

/// Fills a spool whose sink is down, and returns its records.
fn fill(dir: &Path) -> Vec<Vec<u8>> {
    let log = spool(dir).open().unwrap();
    drop(log.consumer("billing").unwrap());
    let records = (0..100).map(|number| format!("record {number:03}{:20000}", "").into_bytes());
    let stored: Vec<_> = records.take_while(|record| log.append(record).is_ok()).collect();
    assert!((5..100).contains(&stored.len()), "{} records fill the spool", stored.len());
    log.close().unwrap();
    stored
}

/// Starts a follower and then the service, and returns what the sink gets.
fn deliver(root: &Path) -> Vec<Vec<u8>> {
    assert_eq!(paste("ringwal follow standby --name db2 --once -- ringwal ship log", root), 0);
    let log = spool(&root.join("log")).open().unwrap();
    log.apply_retention().unwrap();
    let sink = log.consumer("billing").unwrap();
    log.close().unwrap();
    sink.map(|record| record.unwrap().into_data()).collect()
}

fn create_consumers(root: &Path) {
    assert_eq!(follow(CONSUMERS, "## After a restore or a salvage", root), [0]);
}

#[test]
fn the_sink_of_a_restored_spool_gets_every_record_only_if_its_consumer_comes_first() {
    for way in ["created", "copied", "forgotten"] {
        let (root, dir) = new_dir();
        let stored = fill(&dir);
        assert_eq!(follow(BACKUP, "## Online backup", root.path()), [0]);
        assert_eq!(follow(BACKUP, "## Restoring", root.path()), [0]);
        if way == "created" {
            create_consumers(root.path());
        } else if way == "copied" {
            assert!(CONSUMERS.contains("`*consumer-*.cursor` with `cp -p`"));
            assert_eq!(paste("cp -p log.old/*consumer-*.cursor log", root.path()), 0);
        }
        assert_eq!(deliver(root.path()) == stored, way != "forgotten", "{way}");
    }
}

#[test]
fn the_sink_of_a_salvaged_spool_gets_every_record_that_survived() {
    let (root, dir) = new_dir();
    let mut stored = fill(&dir);
    flip_bit_in(&dir, b"record 003", 0);
    stored.remove(3);
    assert_eq!(follow(RECOVERY, "## If the log does not open", root.path()), [1, 1, 1, 0]);
    create_consumers(root.path());
    assert!(deliver(root.path()) == stored);
}

#[test]
fn the_sink_of_an_imported_spool_gets_every_record() {
    let (root, dir) = new_dir();
    let stored = fill(&dir);
    assert_eq!(follow(BACKUP, "## Export", root.path()), [0; 2]);
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(root.path().join("log.new"), &dir).unwrap();
    create_consumers(root.path());
    assert!(deliver(root.path()) == stored);
}

#[test]
fn each_command_that_leaves_the_consumers_out_says_to_create_them_first() {
    let (root, dir) = new_dir();
    fill(&dir);
    let [backup, saved, imported, lines] =
        ["backup", "saved", "imported", "lines"].map(|name| root.path().join(name));
    let export = run(&["export"], &dir);
    fs::write(&lines, &export.stdout).unwrap();
    for done in [
        export,
        run(&["backup", backup.to_str().unwrap()], &dir),
        run(&["salvage", "--to", saved.to_str().unwrap()], &dir),
        run(&["import", imported.to_str().unwrap(), "--from", "jsonl"], &lines),
    ] {
        let said = stderr(&done);
        assert!(said.contains("before the service, an archiver or a follower starts"), "{said}");
    }
}
