//! An event log that has lost its `state` file, and with it its checkpoint.

use std::fs;

use ringwal::wal::WalHandle;
use ringwal::{CorruptionKind, Error, RecoveryPolicy};
use support::snapshot;

use super::{config, events};

#[test]
fn a_lost_state_is_refused_until_it_is_restored_salvaged_or_tolerated() {
    let root = tempfile::tempdir().unwrap();
    let builder = |name: &str| WalHandle::builder(config(&root.path().join(name)));
    let (wal, _, _) = builder("log").open().unwrap();
    wal.append(&events(0..5)).unwrap();
    wal.checkpoint(3).unwrap();
    let dir = wal.log_dir().to_path_buf();
    wal.shutdown().unwrap();
    let (state, aside) = (dir.join("state"), root.path().join("aside"));
    fs::rename(&state, &aside).unwrap();

    let before = snapshot(&dir);
    for refused in [
        builder("log").open().map(drop),
        builder("log").fast_open(true).open().map(drop),
        builder("log").backup_to(root.path().join("backup")).map(drop),
    ] {
        let Err(Error::Corrupt(damage)) = refused else { panic!("{refused:?}") };
        assert_eq!(damage.kind, CorruptionKind::StateUnreadable);
        assert!(damage.to_string().contains("restore the file, or salvage"), "{damage}");
    }
    assert!(snapshot(&dir) == before);

    builder("log").salvage().unwrap().write_to(root.path().join("salvaged")).unwrap();
    assert_eq!(builder("salvaged").open().unwrap().1, events(0..5));

    fs::rename(&aside, &state).unwrap();
    assert_eq!(builder("log").open().unwrap().1, events(3..5));

    fs::remove_file(&state).unwrap();
    let (wal, replayed, report) =
        builder("log").recovery(RecoveryPolicy::TolerateTail).open().unwrap();
    assert!(replayed == events(0..5) && report.recovery.state_missing);
    wal.checkpoint(3).unwrap();
    drop(wal);
    assert_eq!(builder("log").open().unwrap().1, events(3..5));
}
