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

/// openraft applies an entry that a quorum has, even before this node has synced it.
#[tokio::test]
async fn a_state_machine_that_is_ahead_of_the_log_gets_a_snapshot_that_covers_the_purge() {
    let disk = SimDisk::new(1);
    let (logs, mut group) = open(&disk).unwrap();
    let mut machine = Machine::default();
    let start = async {
        group.append(entries().take(5), IOFlushed::noop()).await.unwrap();
        logs.streams().flush_async().await.unwrap();
        let last = Some(log_id(1, 2));
        let meta = SnapshotMetaOf::<TypeConfig> { last_log_id: last, ..Default::default() };
        machine.install_snapshot(&meta, Applied { last, ..Applied::default() }).await.unwrap();
        let applied = futures_util::stream::iter(entries().skip(3).map(|it| Ok((it, None))));
        machine.apply(applied).await.unwrap();

        let mut helper = StorageHelper::new(&mut group, &mut machine).with_id(1);
        helper.get_initial_state().await.unwrap();
        let purged = group.get_log_state().await.unwrap().last_purged_log_id;
        let snapshot = machine.get_current_snapshot().await.unwrap().unwrap();
        assert_eq!([purged, snapshot.meta.last_log_id], [Some(log_id(1, 9)); 2]);
    };
    run(&disk, &logs, start).await.unwrap();
}
