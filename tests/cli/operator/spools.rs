//! A full spool is restored, salvaged or imported as the manual says, and its sink misses nothing.

use std::fs;
use std::path::Path;

use ringwal::{Builder, Log, Retention};

use super::flip_bit_in;
use super::procedures::{follow, paste};
use crate::command::new_dir;

const BACKUP: &str = include_str!("../../../docs/backup.md");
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

#[test]
fn the_sink_of_a_restored_spool_gets_every_record() {
    for is_lost in [false, true] {
        let (root, dir) = new_dir();
        let stored = fill(&dir);
        assert_eq!(follow(BACKUP, "## Online backup", root.path()), [0]);
        if is_lost {
            fs::remove_dir_all(&dir).unwrap();
        }
        assert_eq!(follow(BACKUP, "## Restoring", root.path()), [0]);
        assert!(deliver(root.path()) == stored);
    }
}

#[test]
fn the_sink_of_a_salvaged_spool_gets_every_record_that_survived() {
    let (root, dir) = new_dir();
    let mut stored = fill(&dir);
    flip_bit_in(&dir, b"record 003", 0);
    stored.remove(3);
    assert_eq!(follow(RECOVERY, "## If the log does not open", root.path()), [1, 1, 1, 2]);
    assert_eq!(paste("ringwal salvage log --replace --skip-damage", root.path()), 1);
    assert!(deliver(root.path()) == stored);
}

#[test]
fn the_sink_of_an_imported_spool_gets_every_record() {
    let (root, dir) = new_dir();
    let stored = fill(&dir);
    assert_eq!(follow(BACKUP, "## Export", root.path()), [0; 2]);
    fs::remove_dir_all(&dir).unwrap();
    assert_eq!(paste("ringwal restore log.new log", root.path()), 0);
    assert!(deliver(root.path()) == stored);
}
