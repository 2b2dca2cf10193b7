//! The mark in the id of a salvaged log. The golden log is the salvage of one that had lost
//! record 2 of 3.

use std::assert_matches;
use std::path::Path;

use ringwal::replication::{Follower, WalShipper};
use ringwal::{Error, Log, ReplicationError};

fn golden(dir: &Path) {
    let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/format/golden_salvage");
    support::copy_tree(golden.as_ref(), dir);
}

fn id_of(dir: &Path) -> [u8; 16] {
    Log::builder(dir).consumers().identity().unwrap().id
}

#[test]
fn the_golden_salvage_opens_and_its_own_salvage_gets_the_same_mark_and_another_tag() {
    let root = tempfile::tempdir().unwrap();
    let [dir, again] = ["log", "again"].map(|name| root.path().join(name));
    golden(&dir);
    assert_eq!(&std::fs::read(dir.join("state")).unwrap()[24..32], b"salvaged");
    assert_eq!(support::contents(&Log::open(&dir).unwrap()), [&b"one"[..], b"three"]);

    Log::builder(&dir).salvage().unwrap().write_to(&again).unwrap();
    assert_eq!(id_of(&again)[8..], id_of(&dir)[8..]);
    assert_ne!(id_of(&again)[..8], id_of(&dir)[..8]);
}

#[test]
fn a_log_with_the_same_last_record_is_not_taken_for_a_copy_of_the_golden_salvage() {
    let root = tempfile::tempdir().unwrap();
    let [dir, other] = ["log", "other"].map(|name| root.path().join(name));
    golden(&dir);
    let last = Log::builder(&dir).read_only().unwrap().last().unwrap().unwrap();
    let mut rebuild = Log::builder(&other).rebuild(last.seq()).unwrap();
    rebuild.push(last.time_nanos(), [last.data()]).unwrap();
    rebuild.finish().unwrap();

    let mut follower = Follower::new(Log::builder(&other).demote().unwrap(), "other").unwrap();
    let followed =
        support::catch_up(&mut follower, &WalShipper::new(Log::builder(&dir).consumers()));
    assert_matches!(followed, Err(Error::Replication(ReplicationError::OtherLog)));
}
