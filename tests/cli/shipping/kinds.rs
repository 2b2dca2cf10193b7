//! Each kind of log, at its default options, is followed while it is open, and changes sides.

use std::any::Any;
use std::path::Path;

use ringwal::Log;
use ringwal::kv::DataWal;
use ringwal::replication::{ShardId, ShardRouter};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use support::poll_until;

use super::{assert_says, follow_via, once};
use crate::command::{assert_exit, new_dir, run, stderr};

/// Opens a log, checks that it has the given number of writes, adds one, and returns its handle.
type Write = fn(&Path, u8) -> Box<dyn Any>;

fn change_sides(write: Write, shards: &[&str]) {
    let (_parent, mut leader) = new_dir();
    let mut replica = leader.with_extension("other");
    for writes in 0..2 {
        let handle = write(&leader, writes);
        for shard in shards {
            let mut follow = follow_via(&replica, &["--once", "--shard", shard], &[], &leader);
            follow.args(["--shard", shard]);
            // On a loaded machine, the writer may take too long to sync. `follow` must say so.
            poll_until(|| {
                let output = follow.output().unwrap();
                let is_done = output.status.success();
                let (code, text) = if is_done { (0, "lag 0") } else { (1, "lacks records") };
                assert_says(&output, code, text);
                is_done
            });
            assert_exit(&run(&["promote", "--shard", shard], &replica), 0);
        }
        drop(handle);
        shards.iter().for_each(|it| assert_exit(&run(&["demote", "--shard", it], &leader), 0));
        (leader, replica) = (replica, leader);
    }
    write(&leader, 2);
}

#[test]
fn a_raw_log_changes_sides() {
    let write: Write = |dir, writes| {
        let log = Log::open(dir).unwrap();
        assert_eq!(log.append([writes]).unwrap().get(), u64::from(writes) + 1);
        Box::new(log)
    };
    change_sides(write, &["0"]);
}

#[test]
fn an_event_log_changes_sides() {
    let write: Write = |dir, writes| {
        let config = WalConfig { dir: dir.into(), ..WalConfig::default() };
        let ((wal, events, _), entity_id) = (WalHandle::open(config).unwrap(), writes.into());
        assert_eq!(events.len(), usize::from(writes));
        wal.append(SignalEvent { entity_id, signal_type: 0, weight: 1.0, timestamp_nanos: 5 })
            .unwrap();
        Box::new(wal)
    };
    change_sides(write, &["0"]);
}

#[test]
fn streams_change_sides() {
    let write: Write = |dir, writes| {
        let streams = Streams::open(dir).unwrap();
        let stream = streams.stream("orders").unwrap();
        let range = stream.range().unwrap();
        assert_eq!(range.end - range.start, u64::from(writes));
        stream.append([writes]).unwrap();
        Box::new(streams)
    };
    change_sides(write, &["0"]);
}

#[test]
fn the_shards_of_a_store_change_sides() {
    let write: Write = |dir, writes| {
        let open = |shard, label| DataWal::builder(dir).shard(shard).label(label).open();
        let stores = ShardRouter::new(2).unwrap().open(dir, open).unwrap();
        for store in &stores {
            assert_eq!(store.len().unwrap(), usize::from(writes));
            store.put([writes], "value").unwrap();
        }
        Box::new(stores)
    };
    change_sides(write, &["0", "1"]);
}

#[test]
fn ship_needs_a_shard_if_the_directory_has_several() {
    let (_parent, leader) = new_dir();
    let replica = leader.with_extension("replica");
    for shard in [0, 3] {
        Log::builder(&leader).shard(ShardId::new(shard)).open().unwrap().append("one").unwrap();
    }
    assert_says(&once(&replica, &leader), 2, "has shards 0, 3, and this command takes only one");
    assert_eq!(Log::builder(&leader).consumers().list().unwrap().len(), 0);
    assert!(!replica.join("state").exists());
    let mut named = follow_via(&replica, &["--once"], &[], &leader);
    assert_exit(&named.args(["--shard", "0"]).output().unwrap(), 0);
    assert_says(&once(&replica, &leader), 2, "--shard N for both follow and ship");

    let mixed_up = follow_via(&replica, &[], &[], &leader).args(["--shard", "3"]).output().unwrap();
    assert_says(&mixed_up, 2, "another log");
    assert!(!stderr(&mixed_up).contains("connection"), "{}", stderr(&mixed_up));
}
