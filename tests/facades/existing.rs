//! With `create_if_missing(false)`, every kind of log opens only if it exists. A new one begins
//! only in a directory whose other entries are harmless.

use std::assert_matches;
use std::fs;
use std::path::Path;

use ringwal::kv::DataWal;
use ringwal::replication::{ShardId, ShardRouter};
use ringwal::streams::Streams;
use ringwal::wal::{WalConfig, WalHandle};
use ringwal::{Error, Log, Result};
use support::{files, harmless, tree};

type Open = fn(&Path, ShardId, bool) -> Result<()>;

const KINDS: [Open; 5] = [
    |dir, shard, create| Log::builder(dir).shard(shard).create_if_missing(create).open()?.close(),
    |dir, shard, create| {
        let builder = Log::builder(dir).shard(shard).create_if_missing(create);
        builder.open_restoring(|_| Ok(()))?.close()
    },
    |dir, shard, create| {
        let builder = WalHandle::builder(config(dir)).shard(shard).create_if_missing(create);
        builder.open()?.0.shutdown()
    },
    |dir, shard, create| {
        DataWal::builder(dir).shard(shard).create_if_missing(create).open()?.close()
    },
    |dir, shard, create| {
        Streams::builder(dir).shard(shard).create_if_missing(create).open()?.close()
    },
];

fn config(dir: &Path) -> WalConfig {
    WalConfig { dir: dir.to_path_buf(), ..WalConfig::default() }
}

fn is_events(open: Open) -> bool {
    let dir = tempfile::tempdir().unwrap();
    open(dir.path(), ShardId::SINGLE, true).unwrap();
    dir.path().join("wal").exists()
}

#[track_caller]
fn assert_missing<T>(opened: Result<T>) {
    let error = opened.err().unwrap();
    assert_matches!(error, Error::NotALog { .. });
    assert!(error.to_string().contains("create_if_missing(true)"), "{error}");
}

#[test]
fn a_log_that_must_exist_is_not_created() {
    for open in KINDS {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("empty")).unwrap();
        fs::create_dir_all(root.path().join("mount/lost+found")).unwrap();
        open(&root.path().join("other-shard"), ShardId::new(7), true).unwrap();
        for name in ["missing/log", "empty", "mount", "other-shard"] {
            for shard in [ShardId::SINGLE, ShardId::new(3)] {
                let dir = root.path().join(name);
                let before = tree(root.path());
                assert_missing(open(&dir, shard, false));
                assert_eq!(tree(root.path()), before);
                open(&dir, shard, true).unwrap();
                open(&dir, shard, false).unwrap();
            }
        }
    }
}

#[test]
fn every_kind_of_log_and_shard_begins_beside_harmless_entries_and_leaves_them_alone() {
    for open in KINDS {
        let is_events = is_events(open);
        for shard in [ShardId::SINGLE, ShardId::new(3)] {
            let root = tempfile::tempdir().unwrap();
            // An event log begins in the subdirectory `wal`.
            let dir = root.path().join("wal");
            harmless::create(&dir);
            let given = if is_events { root.path() } else { &dir };
            assert_missing(open(given, shard, false));
            open(given, shard, true).unwrap();
            open(given, shard, false).unwrap();
            harmless::assert_intact(&dir);
            assert!(Log::builder(&dir).shard(shard).consumers().other_files().unwrap().is_empty());
        }
    }
}

#[test]
fn any_other_hidden_file_refuses_a_new_log_with_advice_that_works() {
    for open in KINDS {
        let is_events = is_events(open);
        for name in [".state.icloud", ".git", ".gitkeep2", ".snapshots"] {
            let root = tempfile::tempdir().unwrap();
            let dir = root.path().join("wal");
            harmless::create(&dir);
            fs::write(dir.join(name), "").unwrap();
            let given = if is_events { root.path() } else { &dir };
            let before = tree(&dir);
            let error = open(given, ShardId::SINGLE, true).unwrap_err();
            assert_matches!(error, Error::NotALog { .. });
            let said = error.to_string();
            assert!(said.contains(&format!("{name:?}")) && said.contains("subdirectory"), "{said}");
            assert_eq!(tree(&dir), before);
            open(&dir.join("log"), ShardId::SINGLE, true).unwrap();
        }
    }
}

#[test]
fn a_router_creates_no_shard_that_must_exist() {
    let dir = tempfile::tempdir().unwrap();
    let open = |create| {
        ShardRouter::new(3).unwrap().open(dir.path(), |shard, label| {
            Log::builder(dir.path()).shard(shard).label(label).create_if_missing(create).open()
        })
    };
    assert_missing(open(false));
    assert!(files(dir.path()).is_empty());
    drop(open(true).unwrap());
    assert_eq!(open(false).unwrap().len(), 3);
}

#[test]
fn a_store_that_must_exist_still_compacts_into_a_new_directory() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store");
    DataWal::open(&path).unwrap().put("key", "value").unwrap();
    let store = DataWal::builder(&path).create_if_missing(false).open().unwrap();
    assert_eq!(store.compact_to(dir.path().join("copy")).unwrap().keys, 1);
}

#[cfg(feature = "sim")]
#[test]
fn a_log_that_must_exist_is_not_created_on_a_simulated_disk() {
    let disk = ringwal::SimDisk::new(1);
    let log = |create| Log::builder("sim").segment_bytes(65_536).create_if_missing(create);
    assert_missing(log(false).disk(&disk).open());
    assert_missing(log(false).disk(&disk).open_restoring(|_| Ok(())));
    assert_missing(DataWal::builder("sim").create_if_missing(false).disk(&disk).open());
    assert_missing(Streams::builder("sim").create_if_missing(false).disk(&disk).open());
    let events = WalHandle::builder(config(Path::new("sim"))).create_if_missing(false);
    assert_missing(events.disk(&disk).open());
    assert!(ringwal::io::Storage::list(&disk).unwrap().is_empty());
    log(true).disk(&disk).open().unwrap().close().unwrap();
    log(false).disk(&disk).open().unwrap();
}
