//! Restarts of a node whose state machine keeps its data outside the log.

use openraft::alias::{EntryOf, SnapshotMetaOf};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftStateMachine, StorageHelper};
use ringwal::SimDisk;

use super::Group;
use super::reopened::{open, run};
use super::support::{Applied, Machine, TypeConfig, log_id};

fn entries() -> impl Iterator<Item = EntryOf<TypeConfig>> + Send {
    (0..=9).map(|index| EntryOf::<TypeConfig>::new_blank(log_id(1, index)))
}

/// Repeats the calls that openraft makes when a snapshot conflicts with a follower's entries.
#[tokio::test]
async fn a_follower_starts_after_a_crash_between_a_snapshot_and_its_purge() {
    for seed in 0..8 {
        let disk = SimDisk::new(seed);
        let (logs, mut group) = open(&disk).unwrap();
        let mut machine = Machine::default();
        let last = Some(log_id(2, 7));
        let install = async {
            group.append(entries(), IOFlushed::noop()).await.unwrap();
            logs.streams().flush_async().await.unwrap();
            group.truncate_after(Some(log_id(1, 5))).await.unwrap();
            let meta = SnapshotMetaOf::<TypeConfig> { last_log_id: last, ..Default::default() };
            machine.install_snapshot(&meta, Applied { last, ..Applied::default() }).await.unwrap();
        };
        run(&disk, &logs, install).await.unwrap();

        let disk = disk.crash();
        let (logs, mut group) = open(&disk).unwrap();
        let start = async {
            let mut helper = StorageHelper::new(&mut group, &mut machine).with_id(1);
            helper.get_initial_state().await.unwrap();
            assert_eq!(group.get_log_state().await.unwrap().last_log_id, last);
        };
        run(&disk, &logs, start).await.unwrap();
    }
}

/// openraft takes every entry that it finds at startup as durable, and reports it to the leader.
#[tokio::test]
async fn a_group_restarted_in_the_same_process_reports_only_durable_entries() {
    for seed in 0..8 {
        let disk = SimDisk::new(seed);
        let (logs, mut group) = open(&disk).unwrap();
        run(&disk, &logs, group.append(entries(), IOFlushed::noop())).await.unwrap().unwrap();
        drop(group);
        let mut group: Group = logs.group(7).unwrap();
        let reported = run(&disk, &logs, group.get_log_state()).await.unwrap().unwrap();
        assert_eq!(reported.last_log_id, Some(log_id(1, 9)));

        let disk = disk.crash();
        let (logs, mut group) = open(&disk).unwrap();
        assert_eq!(run(&disk, &logs, group.get_log_state()).await.unwrap().unwrap(), reported);
    }
}
