//! What a log store refuses, and what the groups of a node share.

use std::io::ErrorKind;

use openraft::alias::{EntryOf, VoteOf};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use ringwal::SimDisk;
use ringwal::streams::{StreamId, Streams};
use ringwal_openraft::RaftLogs;

use super::Group;
use super::support::{TypeConfig, log_id};

fn entries(indexes: std::ops::Range<u64>) -> impl Iterator<Item = EntryOf<TypeConfig>> + Send {
    indexes.map(|index| EntryOf::<TypeConfig>::new_normal(log_id(1, index), format!("e{index}")))
}

/// Appends and waits until it is durable.
async fn append(group: &mut Group, indexes: std::ops::Range<u64>) -> std::io::Result<()> {
    let (sender, flushed) = TypeConfig::oneshot();
    group.append(entries(indexes), IOFlushed::signal(sender)).await?;
    flushed.await.unwrap()
}

#[tokio::test]
async fn a_vote_never_goes_back() {
    let dir = tempfile::tempdir().unwrap();
    let logs = RaftLogs::open(dir.path()).unwrap();
    let mut group: Group = logs.group(1).unwrap();
    let vote = VoteOf::<TypeConfig>::new(3, 2);
    group.save_vote(&vote).await.unwrap();
    group.save_vote(&vote).await.unwrap();
    let refused = group.save_vote(&VoteOf::<TypeConfig>::new(2, 9)).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::InvalidInput);
    assert!(refused.to_string().contains("cannot go back"), "{refused}");
    assert_eq!(group.get_log_reader().await.read_vote().await.unwrap(), Some(vote));
}

#[tokio::test]
async fn reading_the_hard_state_never_waits_for_the_disk() {
    let disk = SimDisk::new(1);
    let logs = RaftLogs::new(Streams::builder("sim").disk(&disk).open().unwrap());
    let mut group: Group = logs.group(1).unwrap();
    // After this, a write needs no new segment.
    logs.streams().stream("other").unwrap().append("record").unwrap();
    let calls = disk.calls();
    for index in 0..2 {
        group.save_committed(Some(log_id(1, index))).await.unwrap();
    }
    assert_eq!(group.read_committed().await.unwrap(), Some(log_id(1, 1)));
    assert_eq!(group.get_log_reader().await.read_vote().await.unwrap(), None);
    assert_eq!(disk.calls(), calls);
}

#[tokio::test]
async fn an_entry_that_leaves_a_hole_is_refused_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut group: Group = RaftLogs::open(dir.path()).unwrap().group(1).unwrap();
    append(&mut group, 0..3).await.unwrap();
    for hole in [4..6, 1..2] {
        let refused = append(&mut group, hole).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::InvalidInput, "{refused}");
        assert!(refused.to_string().contains("leaves a hole"), "{refused}");
    }
    // The hole may be in a later batch than the first.
    let large = |index| EntryOf::<TypeConfig>::new_normal(log_id(1, index), "x".repeat(200_000));
    let holed = [3, 4, 5, 7].map(large);
    assert!(group.append(holed, IOFlushed::noop()).await.is_err());
    assert_eq!(group.get_log_state().await.unwrap().last_log_id, Some(log_id(1, 2)));
    group.purge(log_id(1, 9)).await.unwrap();
    assert!(append(&mut group, 11..12).await.is_err(), "10 is missing");
    append(&mut group, 10..12).await.unwrap();
    let read = group.get_log_reader().await.try_get_log_entries(..).await.unwrap();
    assert_eq!(read, entries(10..12).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_group_has_one_store_and_goes_when_it_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let logs = RaftLogs::open(dir.path()).unwrap();
    let mut group: Group = logs.group(1).unwrap();
    assert_eq!(logs.group::<TypeConfig>(1).unwrap_err().kind(), ErrorKind::ResourceBusy);
    assert_eq!(logs.delete(1).unwrap_err().kind(), ErrorKind::ResourceBusy);
    assert_eq!(logs.delete(2).unwrap_err().kind(), ErrorKind::NotFound);
    append(&mut group, 0..1).await.unwrap();
    drop(group);
    assert_eq!(logs.groups().unwrap(), [1]);
    logs.delete(1).unwrap();
    assert_eq!(logs.groups().unwrap(), []);
}

#[tokio::test]
async fn groups_share_syncs_and_a_log_with_streams_of_the_users_own() {
    // A simulated disk syncs only while a caller waits, so it cannot overtake the appends.
    let streams = Streams::builder("raft").disk(&SimDisk::new(1)).open().unwrap();
    streams.stream("mine").unwrap().append("hello").unwrap();
    let logs = RaftLogs::new(streams);
    let before = logs.streams().metrics().synced_batches;
    let mut groups: Vec<Group> = (0..50).map(|id| logs.group(id).unwrap()).collect();
    let mut flushed = Vec::new();
    for group in &mut groups {
        let (sender, receiver) = TypeConfig::oneshot();
        group.append(entries(0..4), IOFlushed::signal(sender)).await.unwrap();
        flushed.push(receiver);
    }
    logs.streams().flush().unwrap();
    for receiver in flushed {
        receiver.await.unwrap().unwrap();
    }
    let syncs = logs.streams().metrics().synced_batches - before;
    assert_eq!(syncs, 1, "for 50 groups");
    assert_eq!(logs.groups().unwrap().len(), 50);
    assert!(logs.streams().ids().unwrap().contains(&StreamId::from("mine")));
}

#[tokio::test]
async fn a_large_append_is_split_and_completes_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut group: Group = RaftLogs::open(dir.path()).unwrap().group(1).unwrap();
    let large = |index| {
        EntryOf::<TypeConfig>::new_normal(log_id(1, index), "x".repeat(100_000 + index as usize))
    };
    let (sender, flushed) = TypeConfig::oneshot();
    group.append((0..20).map(large), IOFlushed::signal(sender)).await.unwrap();
    flushed.await.unwrap().unwrap();
    let mut reader = group.get_log_reader().await;
    let all = reader.try_get_log_entries(..).await.unwrap();
    assert_eq!(all, (0..20).map(large).collect::<Vec<_>>());
    let some = reader.limited_get_log_entries(3, 1000).await.unwrap();
    assert_eq!(some, all[3..]);
}
