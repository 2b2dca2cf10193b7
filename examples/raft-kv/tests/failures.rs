//! A node whose log is damaged, or whose disk is full, says so and stops.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use openraft::storage::RaftLogStorage;
use ringwal_openraft::RaftLogs;

openraft::declare_raft_types!(pub TypeConfig: D = String, R = String);

/// Runs a cluster of one node until it ends.
fn run_node(dir: &Path, before: &str) -> Output {
    let node = env!("CARGO_BIN_EXE_ringwal-raft-kv");
    let script = format!("{before} exec '{node}' node --id 1 --peers 127.0.0.1:0 --dir \"$0\"");
    Command::new("sh").arg("-c").arg(script).arg(dir).output().unwrap()
}

fn require_stop(output: &Output, reason: &str) {
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains(reason), "{said}");
}

#[tokio::test]
async fn a_node_with_a_damaged_log_does_not_start() {
    let dir = tempfile::tempdir().unwrap();
    {
        let mut group = RaftLogs::open(dir.path()).unwrap().group::<TypeConfig>(0).unwrap();
        for term in 1..=5 {
            group.save_vote(&openraft::Vote::new(term, 1)).await.unwrap();
        }
    }
    let files = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
    let mut segments = files.filter(|path| path.extension().is_some_and(|end| end == "seg"));
    let segment = segments.next().unwrap();
    let mut bytes = fs::read(&segment).unwrap();
    bytes[100] ^= 1;
    fs::write(&segment, &bytes).unwrap();
    require_stop(&run_node(dir.path(), ""), "damaged");
    assert_eq!(fs::read(&segment).unwrap(), bytes, "it changed the evidence");
}

#[test]
fn a_node_without_disk_space_stops() {
    let dir = tempfile::tempdir().unwrap();
    // No file may be longer than 64 KiB, as on a disk that is full.
    require_stop(&run_node(dir.path(), "trap '' XFSZ; ulimit -f 128;"), "not enough disk space");
}
