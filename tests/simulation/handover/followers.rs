//! The cursor of a follower whose replica has consumers, in the copies of its leader.

use ringwal::replication::ConsumerTable;

use super::*;

fn names(listed: Result<Vec<ringwal::ConsumerInfo>>) -> Vec<String> {
    listed.unwrap().into_iter().map(|info| info.name).collect()
}

/// A leader with the followers `db2` and `db3`, and the replica of `db2`, which has a consumer.
fn leader_and_replica() -> (SimDisk, SimDisk) {
    let (leader, standby) = (SimDisk::new(1), SimDisk::new(2));
    append(&leader, 8);
    follow(&SimDisk::new(3), "db3", &leader).unwrap();
    follow(&standby, "db2", &leader).unwrap();
    consume(&standby, NAME, 1, 8);
    follow(&standby, "db2", &leader).unwrap();
    (leader, standby)
}

/// Appends two segments, and frees what the consumers allow. Returns the first record that is left.
fn append_and_free(disk: &SimDisk) -> u64 {
    append(disk, 2);
    append(disk, 2);
    let log = builder().disk(disk).open().unwrap();
    log.checkpoint_and_truncate(log.durable_seq(), "").unwrap();
    let first_seq = log.first_seq().get();
    log.close().unwrap();
    first_seq
}

#[test]
fn every_copy_holds_its_records_for_such_a_follower_and_for_no_other() {
    let (leader, standby) = leader_and_replica();
    let salvaged = SimDisk::new(4);
    builder().disk(&leader).salvage().unwrap().write_to_disk(&salvaged).unwrap();
    let without = leader.fork();
    consumers(&without).remove("db2").unwrap();
    let in_place = restored(&leader, &backup_of(&without));
    for copy in [backup_of(&backup_of(&leader)), in_place, salvaged] {
        assert_eq!(names(consumers(&copy).list()), ["db2"]);
        assert_eq!(append_and_free(&copy), 1);
        let standby = standby.fork();
        follow(&standby, "db2", &copy).unwrap();
        consume(&standby, NAME, 1, 4);
        assert!(append_and_free(&copy) > 12);
    }
}

#[test]
fn a_limit_of_such_a_follower_applies_again_once_it_has_connected() {
    let (leader, standby) = leader_and_replica();
    consumers(&leader).set("db2", ConsumerOptions::new().lag_bytes_max(Some(0))).unwrap();
    let copy = backup_of(&leader);
    assert_eq!(append_and_free(&copy), 1);
    follow(&standby, "db2", &copy).unwrap();
    assert!(append_and_free(&copy) > 13);
}

#[test]
fn only_another_replica_takes_its_cursor_from_a_table() {
    let (leader, standby) = leader_and_replica();
    let other = SimDisk::new(4);
    follow(&other, "db4", &leader).unwrap();
    let table = ConsumerTable::from_bytes(&consumers(&leader).table().unwrap().to_bytes()).unwrap();
    for (disk, has_it) in [(standby, false), (other, true)] {
        let mut replica = replica(&disk);
        replica.take_consumers(&table).unwrap();
        assert_eq!(names(consumers(&disk).list_of_leader()).contains(&"db2".into()), has_it);
        replica.promote(u64::MAX).unwrap();
        assert_eq!(names(consumers(&disk).list()).contains(&"db2".into()), has_it);
    }
}

#[test]
fn a_promotion_drops_the_cursor_of_the_replicas_own_follower() {
    let (leader, standby) = leader_and_replica();
    // An earlier release takes every cursor of a table.
    let carried = backup_of(&leader).content("s00003-consumer-db2.cursor").unwrap();
    let file = standby.open("s00003-consumer-db2.leader", ringwal::io::Access::Create).unwrap();
    file.write_at(&carried, 0).unwrap();
    replica(&standby).promote(u64::MAX).unwrap();
    assert_eq!(names(consumers(&standby).list()), [NAME, "db3"]);
}
