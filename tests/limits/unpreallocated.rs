//! The way out of a full disk or a quota, where the segments of a log are not preallocated.

use std::assert_matches;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use ringwal::kv::{DataWal, WriteBatch};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{BackendKind, Blocks, ConsumerOptions, Durability, Error, Log, Seq};

use crate::{Case, EXT4, append, append_until_refused, assert_content, builder, run_case, skip};

pub(crate) const BTRFS: &str = "truncate -s 120M \"$IMAGE\" && mkfs.btrfs -q \"$IMAGE\"";
const VALUE: &[u8] = &[7; 100_000];
const VOLUME: &str = "volume";

fn btrfs(args: &[&str], path: &Path) {
    let output = Command::new("btrfs").args(args).arg(path).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Creates a subvolume with a quota next to `dir`, and returns the path for a log in it.
fn with_quota(dir: &Path) -> PathBuf {
    let volume = dir.with_file_name(VOLUME);
    btrfs(&["quota", "enable"], dir.parent().unwrap());
    btrfs(&["subvolume", "create"], &volume);
    btrfs(&["qgroup", "limit", "16M"], &volume);
    volume.join("log")
}

/// Runs `case` in a subvolume with a quota, and then on the rest of the disk.
pub(crate) fn with_and_without_quota(dir: &Path, backend: BackendKind, case: Case) {
    eprintln!("at a quota");
    case(&with_quota(dir), backend);
    eprintln!("on a full disk");
    case(dir, backend);
}

/// Another program takes all free space, including what the next commit of the file system frees.
pub(crate) fn take_free_space(dir: &Path) {
    let path = dir.with_extension("filler");
    let Ok(mut filler) = fs::File::options().append(true).create(true).open(path) else { return };
    for bytes in [256 << 10, 4096, 4096] {
        assert!(Command::new("sync").arg("-f").arg(dir).status().unwrap().success());
        let piece = vec![1; bytes];
        assert!((0..100_000).any(|_| filler.write_all(&piece).is_err()), "the disk never fills");
    }
}

/// Calls `write` until the disk is full, and returns how often it has succeeded. At a quota, the
/// log must stay usable. A full btrfs can run out of space for metadata, which fails any write.
fn fill<T>(dir: &Path, write: impl Fn(usize) -> ringwal::Result<T>) -> usize {
    let (count, error) = (0..10_000).find_map(|nth| Some((nth, write(nth).err()?))).unwrap();
    assert!(matches!(error, Error::NoSpace { .. }) || !has_quota(dir), "{error}");
    count
}

fn has_quota(dir: &Path) -> bool {
    dir.parent().unwrap().ends_with(VOLUME)
}

fn files(dir: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path())
}

#[test]
fn a_small_store_is_small_without_preallocation() {
    let dir = tempfile::tempdir().unwrap();
    let store = DataWal::builder(dir.path()).preallocate(Some(Blocks::AsTheyCome)).open().unwrap();
    store.put("colour", "green").unwrap();
    let bytes: u64 = files(dir.path()).flat_map(fs::metadata).map(|file| file.len()).sum();
    assert!(bytes < 8 << 20, "{bytes} bytes");
}

#[test]
fn short_segments_give_back_their_unused_space_on_btrfs() {
    run_case("short_segments_give_back_their_unused_space_on_btrfs", short_segments, Some(BTRFS));
}

fn short_segments(dir: &Path, backend: BackendKind) {
    let dir = &with_quota(dir);
    // Together, the preallocated segments are larger than the quota.
    for key in 0..12_u8 {
        let builder = DataWal::builder(dir).backend(backend).first_segment_bytes(2 << 20);
        builder.segment_bytes(2 << 20).open().unwrap().put([key], "value").unwrap();
    }
}

#[test]
fn the_large_extent_of_an_earlier_release_is_freed_on_btrfs() {
    run_case("the_large_extent_of_an_earlier_release_is_freed_on_btrfs", large_extent, Some(BTRFS));
}

fn large_extent(dir: &Path, backend: BackendKind) {
    let dir = &with_quota(dir);
    let open = || DataWal::builder(dir).backend(backend).open().unwrap();
    let allocate =
        |path| Command::new("fallocate").arg("-l10M").arg(path).status().unwrap().success();
    open().put("colour", "green").unwrap();
    remove_ballast(dir);
    let emergency = dir.join("spare-04000000000000000000.tmp");
    let file = fs::File::create(&emergency).unwrap();
    assert!(allocate(emergency));
    file.set_len(80 << 10).unwrap();
    open().close().unwrap();
    assert!(allocate(dir.with_extension("filler")));
}

#[test]
fn a_store_without_preallocation_frees_space_on_a_full_ext4() {
    let test = "a_store_without_preallocation_frees_space_on_a_full_ext4";
    run_case(test, store_frees_space, Some(EXT4));
}

#[test]
fn a_store_frees_space_on_btrfs() {
    let case: Case = |dir, backend| with_and_without_quota(dir, backend, store_frees_space);
    run_case("a_store_frees_space_on_btrfs", case, Some(BTRFS));
}

fn store_frees_space(dir: &Path, backend: BackendKind) {
    let builder = DataWal::builder(dir)
        .durability(Durability::Written)
        .backend(backend)
        .preallocate(Some(Blocks::AsTheyCome));
    let store = builder.clone().open().unwrap();
    let keys = fill(dir, |key| store.put(key.to_string(), VALUE));
    let closed = store.close();
    assert!(closed.is_ok() || !has_quota(dir), "{closed:?}");
    take_free_space(dir);

    let store = builder.clone().open().unwrap();
    let mut batch = WriteBatch::new();
    for key in keys / 4..=keys {
        batch.delete(key.to_string()).unwrap();
    }
    store.write(&batch).unwrap();
    store.compact().unwrap();
    store.put("new", VALUE).unwrap();
    store.close().unwrap();
    assert_eq!(builder.open().unwrap().len().unwrap(), keys / 4 + 1);
}

#[test]
fn a_slow_test_for_free_space_poisons_no_log_at_a_btrfs_quota() {
    const TEST: &str = "a_slow_test_for_free_space_poisons_no_log_at_a_btrfs_quota";
    const IS_SLOW: &str = "RINGWAL_CLOSES_SLOWLY";
    let case: Case = |dir, backend| {
        if std::env::var_os(IS_SLOW).is_some() {
            return neighbours_fill_a_quota(&with_quota(dir), backend);
        }
        // The test for free space holds that space until it closes its file.
        let options =
            "-f --seccomp-bpf -o /dev/null -e trace=close -e inject=close:delay_enter=15ms";
        let slowly = |command: &[String]| {
            Command::new("strace").args(options.split(' ')).args(command).env(IS_SLOW, "").output()
        };
        if !slowly(&["true".to_owned()]).is_ok_and(|output| output.status.success()) {
            return skip("it needs strace");
        }
        let output = slowly(&support::subprocess::program(TEST)).unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    run_case(TEST, case, Some(BTRFS));
}

/// A store writes small records all the while another one, in the same subvolume, takes the rest.
fn neighbours_fill_a_quota(dir: &Path, backend: BackendKind) {
    let open = |dir: &Path| DataWal::builder(dir).backend(backend).open().unwrap();
    let large = open(dir);
    let small = open(&dir.with_extension("small"));
    std::thread::scope(|scope| {
        let filling = scope.spawn(|| fill(dir, |key| large.put(key.to_string(), VALUE)));
        support::poll_until(|| {
            assert_matches!(small.put("key", "value"), Ok(()) | Err(Error::NoSpace { .. }));
            filling.is_finished()
        });
    });
    large.close().unwrap();
    small.close().unwrap();
}

#[test]
fn unsynced_writes_are_refused_and_do_not_poison_once_another_program_fills_btrfs() {
    let test = "unsynced_writes_are_refused_and_do_not_poison_once_another_program_fills_btrfs";
    run_case(test, open_store_frees_space, Some(BTRFS));
}

fn open_store_frees_space(dir: &Path, backend: BackendKind) {
    // With background compaction, thousands of puts would each wait for one before any is refused.
    let builder = DataWal::builder(dir).compact_above_percent(None);
    let store = builder.durability(Durability::Written).backend(backend).open().unwrap();
    let put = |key: u32| store.put(key.to_string(), [7; 100]);
    (0..100).for_each(|key| put(key).unwrap());
    store.fsync().unwrap();
    take_free_space(dir);
    let refused = (100..100_000).find_map(|key| put(key).err());
    assert_matches!(refused, Some(Error::NoSpace { .. }));
    for key in 0..10 {
        assert!(store.delete(key.to_string()).unwrap());
    }
    store.compact().unwrap();
    assert_eq!(store.get("10").unwrap().unwrap(), [7; 100]);
}

#[test]
fn streams_free_space_on_btrfs() {
    let case: Case = |dir, backend| with_and_without_quota(dir, backend, streams_free_space);
    run_case("streams_free_space_on_btrfs", case, Some(BTRFS));
}

fn streams_free_space(dir: &Path, backend: BackendKind) {
    let open = || Streams::builder(dir).backend(backend).open().unwrap();
    let streams = open();
    let stream = streams.stream("queue").unwrap();
    let count = fill(dir, |_| stream.append(VALUE)) as u64;
    let closed = streams.close();
    assert!(closed.is_ok() || !has_quota(dir), "{closed:?}");
    // As an earlier release left it.
    remove_ballast(dir);
    take_free_space(dir);

    let streams = open();
    let stream = streams.stream("queue").unwrap();
    stream.truncate_before(count - 1).unwrap();
    stream.append(VALUE).unwrap();
    assert_eq!(stream.read(count - 1).unwrap().into_data(), VALUE);
    streams.close().unwrap();
}

fn remove_ballast(dir: &Path) {
    fs::remove_file(dir.join("spare-04000000000000000099.tmp")).unwrap();
}

#[test]
fn a_log_opens_and_truncates_on_btrfs() {
    let case: Case = |dir, backend| with_and_without_quota(dir, backend, log_frees_space);
    run_case("a_log_opens_and_truncates_on_btrfs", case, Some(BTRFS));
}

/// The number of records that take as much space as `count` do with a unit of 4 KiB.
fn scaled(log: &Log, count: u64) -> u64 {
    count * (crate::RECORD_BYTES as u64).next_multiple_of(4096) / crate::batch_bytes(log)
}

fn log_frees_space(dir: &Path, backend: BackendKind) {
    let open = || Log::builder(dir).backend(backend).open().unwrap();
    let log = open();
    drop(log.consumer("reader").unwrap());
    let count = scaled(&log, 300);
    append(&log, count);
    drop(log);
    // A service that is restarted again and again must not use up the way out.
    let mut acked = Seq::NONE;
    for _ in 0..4 {
        let log = open();
        take_free_space(dir);
        append_until_refused(&log);
        acked = log.durable_seq();
    }
    take_free_space(dir);
    let log = open();
    assert_content(&log, acked);
    assert!(dir.join("history").exists());

    take_free_space(dir);
    log.truncate_after(Seq::new(count - 1)).unwrap();
    take_free_space(dir);
    let mut consumer = log.consumer("reader").unwrap();
    let last = consumer.nth(count as usize - 2).unwrap().unwrap();
    consumer.commit(last.position()).unwrap();
    drop(consumer);
    take_free_space(dir);
    assert_eq!(log.checkpoint_and_truncate(Seq::new(count - 1), "").unwrap().segments, 1);
    append(&log, scaled(&log, 40));
    log.close().unwrap();
}

#[test]
fn a_log_beyond_its_quota_asks_for_space_and_opens_with_it() {
    run_case("a_log_beyond_its_quota_asks_for_space_and_opens_with_it", beyond, Some(BTRFS));
}

fn beyond(dir: &Path, backend: BackendKind) {
    let disk = dir.parent().unwrap();
    let log = builder(dir, backend).open().unwrap();
    let count = scaled(&log, 60);
    append(&log, count);
    drop(log);
    let last = files(dir).max().unwrap();
    fs::File::options().append(true).open(last).unwrap().write_all(VALUE).unwrap();
    // Some kernels charge a change of limits to the subvolume through which it is made.
    let unlimited = disk.join("unlimited");
    btrfs(&["subvolume", "create"], &unlimited);
    btrfs(&["quota", "enable"], disk);
    btrfs(&["quota", "rescan", "-w"], disk);
    btrfs(&["qgroup", "limit", "64K"], disk);
    let error = builder(dir, backend).open().unwrap_err();
    assert_matches!(error, Error::NoSpace { .. });
    assert_eq!(builder(dir, backend).read_only().unwrap().count() as u64, count);
    btrfs(&["qgroup", "limit", "2M", "0/5"], &unlimited);
    let log = builder(dir, backend).open().unwrap();
    assert!(log.truncate_before(Seq::new(count)).unwrap().segments > 0);
}

#[test]
fn an_event_log_frees_space_on_btrfs() {
    let case: Case = |dir, backend| with_and_without_quota(dir, backend, events_free_space);
    run_case("an_event_log_frees_space_on_btrfs", case, Some(BTRFS));
}

fn events_free_space(dir: &Path, backend: BackendKind) {
    // At a quota, a window would hold its segments until the log has been refused a spare.
    let dedup_window = std::time::Duration::ZERO;
    let config = WalConfig { dir: dir.to_path_buf(), dedup_window, ..WalConfig::default() };
    let open = || WalHandle::builder(config.clone()).backend(backend).open().unwrap();
    let event =
        |entity_id| SignalEvent { entity_id, signal_type: 1, weight: 0.5, timestamp_nanos: 9 };
    let (wal, ..) = open();
    wal.append(event(0)).unwrap();
    take_free_space(dir);
    let acked = 1 + (1..10_000).take_while(|&id| wal.append(event(id)).is_ok()).count();
    drop(wal);
    take_free_space(dir);
    let (wal, events, _) = open();
    assert!(events.len() >= acked);
    assert_eq!(wal.checkpoint_and_truncate(wal.durable_seq()).unwrap().segments, 1);
}

#[test]
fn a_replica_frees_space_and_changes_roles_on_btrfs() {
    let case: Case = |dir, backend| with_and_without_quota(dir, backend, replica_frees_space);
    run_case("a_replica_frees_space_and_changes_roles_on_btrfs", case, Some(BTRFS));
}

fn replica_frees_space(dir: &Path, backend: BackendKind) {
    let other_disk = tempfile::tempdir().unwrap();
    let leader = builder(other_disk.path(), backend).open().unwrap();
    append(&leader, 60);
    let mut feed = leader.consumers().feed("copy", ConsumerOptions::new(), None).unwrap();
    let mut replica = Log::builder(dir).replica().unwrap();
    replica.create(leader.consumers().identity().unwrap(), Seq::FIRST).unwrap();
    support::poll_until(|| {
        let update = feed.next(Duration::ZERO).unwrap();
        update.batches.iter().for_each(|batches| replica.append(batches).unwrap());
        replica.sync().unwrap().seq() == Seq::new(60)
    });
    feed.commit(replica.sync().unwrap()).unwrap();
    drop(replica);
    take_free_space(dir);

    let mut replica = Log::builder(dir).replica().unwrap();
    let first_seq = leader.truncate_before(Seq::new(50)).unwrap().first_seq;
    take_free_space(dir);
    support::poll_until(|| {
        let update = feed.next(Duration::ZERO).unwrap();
        update.point.iter().for_each(|point| replica.retain(point).unwrap());
        replica.consumers().state().unwrap().first_seq == first_seq.get()
    });
    take_free_space(dir);
    replica.rewind(Seq::new(59)).unwrap();
    take_free_space(dir);
    assert_eq!(replica.promote(u64::MAX).unwrap(), Seq::new(59));
    take_free_space(dir);
    Log::builder(dir).demote().unwrap();
}

#[test]
fn at_a_quota_deletes_survive_the_looks_for_space_and_the_store_recovers_without_a_put() {
    let test =
        "at_a_quota_deletes_survive_the_looks_for_space_and_the_store_recovers_without_a_put";
    run_case(test, recovers_at_a_quota, Some(BTRFS));
}

fn recovers_at_a_quota(dir: &Path, backend: BackendKind) {
    let dir = with_quota(dir);
    let store = DataWal::builder(&dir).backend(backend).delete_missing(true);
    let store = store.compact_above_percent(None).open().unwrap();
    fill(&dir, |nth| store.put(nth.to_le_bytes(), VALUE));
    let emergency_segments = store.stats().reserve_segments;
    support::repeat_while(|| {
        store.delete([7; 30_000]).unwrap();
        store.stats().reserve_segments == emergency_segments
    });
    let refused = store.metrics().spares_refused;
    support::poll_until(|| store.metrics().spares_refused > refused);
    store.delete("missing").unwrap();
    assert!(matches!(store.health(), Err(Error::NoSpace { .. })));

    btrfs(&["qgroup", "limit", "none"], dir.parent().unwrap());
    support::poll_until(|| store.health().is_ok());
    store.put("key", VALUE).unwrap();
}
