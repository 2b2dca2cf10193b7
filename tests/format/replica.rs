//! The golden replica, whose marker says how far its leader was.

use std::fs;

use ringwal::{Log, Seq};

#[test]
fn the_golden_replica_knows_that_its_leader_had_more_records() {
    let dir = tempfile::tempdir().unwrap();
    let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/format/golden_replica");
    for file in fs::read_dir(golden).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), dir.path().join(file.file_name())).unwrap();
    }
    let replica = Log::builder(dir.path()).replica().unwrap();
    assert_eq!(replica.leader_end(), Some(Seq::new(3)));
    assert_eq!(replica.promote(u64::MAX).unwrap(), Seq::FIRST);
}
