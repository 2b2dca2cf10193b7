//! Repairs that give up records refuse to do so where a log still needs its oldest data.

use std::assert_matches;
use std::fs;
use std::path::{Path, PathBuf};

use ringwal::RecoveryPolicy::{self, Strict, TolerateTail};
use ringwal::kv::{DataReader, DataWal, WriteBatch};
use ringwal::streams::{StreamBatch, Streams};
use ringwal::{Error, Log, Result, Seq};
use support::{segments, snapshot};
use tempfile::TempDir;

const KEYS: usize = 20;

fn new_dir() -> (TempDir, PathBuf) {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("log");
    (parent, dir)
}

fn name(number: usize) -> String {
    format!("item {number:02}")
}

/// Flips a bit in the last byte of `text`, where the log has it last.
fn spoil(dir: &Path, text: &str) {
    for path in segments(dir).iter().rev() {
        let mut bytes = fs::read(path).unwrap();
        if let Some(at) = bytes.windows(text.len()).rposition(|it| it == text.as_bytes()) {
            bytes[at + text.len() - 1] ^= 0x80;
            return fs::write(path, bytes).unwrap();
        }
    }
    panic!("no record has {text}");
}

/// Asserts that `repair` says why it refuses, names the exits, and changes no data.
#[track_caller]
fn assert_refused<T>(dir: &Path, why: &str, repair: impl FnOnce() -> Result<T>) {
    let data = || snapshot(dir).into_iter().filter(|(name, _)| name != "lock").collect::<Vec<_>>();
    let before = data();
    let error = repair().err().expect("a refusal");
    assert_matches!(error, Error::Corrupt(_));
    let told = error.to_string();
    assert!(told.contains(why) && told.contains("`ringwal repair`, or salvage"), "{told}");
    assert!(data() == before);
}

#[track_caller]
fn assert_not_tolerated<T>(dir: &Path, open: impl FnOnce() -> Result<T>) {
    assert_refused(dir, "may be the only copy of older data", open);
}

/// Asserts that no truncation repairs the damaged log, neither its plan nor the call.
#[track_caller]
fn assert_not_truncated(dir: &Path) {
    let why = "a truncation cannot repair";
    let found = Log::builder(dir).salvage().unwrap();
    assert_refused(dir, why, || found.freed_before(found.next_seq));
    assert_refused(dir, why, || Log::builder(dir).truncate_damaged(found.next_seq));
}

fn salvaged(dir: &Path) -> PathBuf {
    let new = dir.with_extension("salvaged");
    Log::builder(dir).salvage().unwrap().write_to(&new).unwrap();
    new
}

fn store(dir: &Path, policy: RecoveryPolicy) -> Result<DataWal> {
    DataWal::builder(dir)
        .segment_bytes(64 << 10)
        .compact_above_percent(None)
        .reserve_segments(0)
        .recovery(policy)
        .open()
}

fn filled_store(dir: &Path) -> DataWal {
    let open = store(dir, Strict).unwrap();
    let mut batch = WriteBatch::new();
    (0..KEYS).chain([0]).for_each(|number| _ = batch.put(name(number), "value").unwrap());
    open.write(&batch).unwrap();
    open
}

#[test]
fn damage_to_the_copies_of_a_store_needs_a_salvage_which_loses_one_key() {
    let (_parent, dir) = new_dir();
    let open = filled_store(&dir);
    open.compact().unwrap();
    let copy = dir.with_file_name("copy");
    open.compact_to(&copy).unwrap();
    open.close().unwrap();
    for dir in [&dir, &copy] {
        spoil(dir, &name(7));
        assert_not_tolerated(dir, || store(dir, TolerateTail));
        assert_not_tolerated(dir, || Log::builder(dir).kind(None).recovery(TolerateTail).open());
        assert_not_tolerated(dir, || DataWal::builder(dir).recovery(TolerateTail).read_only());
        assert_not_truncated(dir);
        assert_eq!(DataReader::open(salvaged(dir)).unwrap().len(), KEYS - 1);
    }
}

#[test]
fn a_store_does_not_tolerate_the_loss_of_the_segment_with_its_copies() {
    let (_parent, dir) = new_dir();
    let open = filled_store(&dir);
    open.compact().unwrap();
    open.close().unwrap();
    let last = segments(&dir).pop().unwrap();
    fs::write(&last, "").unwrap();
    assert_not_tolerated(&dir, || store(&dir, TolerateTail));
    fs::remove_file(&last).unwrap();
    assert_not_tolerated(&dir, || store(&dir, TolerateTail));
}

#[test]
fn a_store_tolerates_damage_to_a_write_after_its_copies() {
    for compacts in [false, true] {
        let (_parent, dir) = new_dir();
        let open = filled_store(&dir);
        if compacts {
            open.compact().unwrap();
        }
        open.put("the newest", "value").unwrap();
        open.close().unwrap();
        spoil(&dir, "the newest");
        let open = store(&dir, TolerateTail).unwrap();
        assert_eq!((open.len().unwrap(), open.recovery().losses.len()), (KEYS, 1));
    }
}

#[test]
fn an_intact_store_is_not_truncated_either() {
    let (_parent, dir) = new_dir();
    filled_store(&dir).close().unwrap();
    let refused = Log::builder(&dir).truncate_damaged(Seq::new(KEYS as u64 + 2));
    assert_matches!(refused, Err(Error::OtherKind { .. }));
    assert_eq!(DataReader::open(&dir).unwrap().len(), KEYS);
}

#[test]
fn damage_to_the_copies_of_streams_needs_a_salvage_which_loses_one_entry() {
    let (_parent, dir) = new_dir();
    let builder = |dir: &Path| Streams::builder(dir).segment_bytes(support::sixteen_units());
    let streams = builder(&dir).open().unwrap();
    let mut batch = StreamBatch::new();
    (0..KEYS).for_each(|number| _ = batch.append(number as u64, name(number)).unwrap());
    streams.write(batch.append("garbage", [7; 10_000]).unwrap()).unwrap();
    streams.close().unwrap();
    // This begins a new segment, so that compaction can free the first.
    let streams = builder(&dir).open().unwrap();
    streams.stream("garbage").unwrap().delete().unwrap();
    streams.compact().unwrap();
    streams.close().unwrap();
    assert_eq!(segments(&dir).len(), 1);

    spoil(&dir, &name(7));
    assert_not_tolerated(&dir, || builder(&dir).recovery(TolerateTail).open());
    assert_not_truncated(&dir);
    assert_eq!(builder(&salvaged(&dir)).open().unwrap().ids().unwrap().len(), KEYS - 1);
}

#[cfg(feature = "machine")]
#[test]
fn damage_to_the_snapshot_that_has_replaced_the_commands_needs_a_backup() {
    use ringwal::machine::{Durable, StateMachine};

    #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
    struct Names(Vec<String>);

    impl StateMachine for Names {
        type Command = String;
        type Reply = ();

        fn apply(&mut self, name: &String) {
            self.0.push(name.clone());
        }
    }

    let (_parent, dir) = new_dir();
    let open = |dir: &Path| Durable::<Names>::builder(dir).recovery(TolerateTail).open();
    let names = open(&dir).unwrap();
    names.execute(&name(0)).unwrap();
    drop(names);
    let names = open(&dir).unwrap();
    let backup = dir.with_extension("backup");
    names.backup_to(&backup).unwrap();
    names.close().unwrap();
    assert_eq!(segments(&dir).len(), 1);

    let last = segments(&dir).pop().unwrap();
    fs::write(&last, "").unwrap();
    assert_not_tolerated(&dir, || open(&dir));
    assert_not_truncated(&dir);
    assert_eq!(open(&backup).unwrap().read(|names| names.0.clone()).unwrap(), [name(0)]);
}
