//! An export is one state of the log, although what replaces the freed records lies beyond the end
//! that the command first saw.

use std::fmt::Debug;

use ringwal::kv::DataWal;
use ringwal::machine::{Durable, StateMachine};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use serde::{Deserialize, Serialize};

use super::*;

/// Checks that `read` finds the same in the import of an export as in the log after `write`.
fn assert_one_state<T: Debug + PartialEq>(
    create: fn(&Path),
    write: fn(&Path),
    read: fn(&Path) -> T,
) {
    let overtake = |dir: &Path| {
        let oldest = segments(dir).remove(0);
        write(dir);
        assert!(!oldest.exists());
    };
    for line in ["export", "export --since 1d"] {
        at_each_early_call(line, create, overtake, |dir, output| {
            assert_exit(&output, 0);
            assert!(output.stdout == run(&["export"], dir).stdout);
            let (file, copy) = (dir.with_extension("jsonl"), dir.with_extension("copy"));
            fs::write(&file, output.stdout).unwrap();
            assert_exit(&run(&["import", copy.to_str().unwrap(), "--from", "jsonl"], &file), 0);
            let of_events = copy.join("wal");
            assert_eq!(read(if of_events.exists() { &of_events } else { &copy }), read(dir));
        });
    }
}

#[test]
fn the_export_of_a_raw_log_has_the_header_of_its_new_view() {
    if !can_pause("the_export_of_a_raw_log_has_the_header_of_its_new_view") {
        return;
    }
    let write = |dir: &Path| {
        move_on(dir);
        let log = Log::open(dir).unwrap();
        log.checkpoint(Seq::new(11), "total").unwrap();
        log.save_vote(b"term 2").unwrap();
    };
    assert_one_state(nine_records, write, |dir| {
        let log = Log::open(dir).unwrap();
        (support::contents(&log), log.last_checkpoint(), log.vote(), log.appended_seq())
    });
}

#[test]
fn an_export_never_mixes_a_log_with_one_that_takes_its_place() {
    if !can_pause("an_export_never_mixes_a_log_with_one_that_takes_its_place") {
        return;
    }
    let others = memory_dir();
    let [log, backup, other] = ["log", "backup", "other"].map(|name| others.path().join(name));
    nine_records(&log);
    Log::builder(&log).backup_to(&backup).unwrap();
    move_on(&log);
    add_segments(&other, 4);
    free_before(&other, 7);
    let create = |dir: &Path| support::copy_tree(&log, dir);
    for replacement in [backup, other] {
        let replace = |dir: &Path| {
            fs::rename(dir, dir.with_extension("old")).unwrap();
            support::copy_tree(&replacement, dir);
        };
        let either = [&log, &replacement].map(|dir| stdout(&run(&["export"], dir)));
        at_each_early_call("export --since 1d", create, replace, |_, output| {
            assert_exit(&output, 0);
            assert!(either.contains(&stdout(&output)), "{}", stdout(&output));
        });
    }
}

fn events(dir: &Path) -> (WalHandle, Vec<SignalEvent>) {
    // A window would keep the truncation from freeing a segment.
    let dedup_window = std::time::Duration::ZERO;
    let config =
        WalConfig { dir: dir.parent().unwrap().into(), dedup_window, ..WalConfig::default() };
    let (wal, replayed, _) = WalHandle::open(config).unwrap();
    (wal, replayed)
}

fn add_event(dir: &Path, entity_id: u64) -> WalHandle {
    let (wal, _) = events(dir);
    wal.append(SignalEvent { entity_id, signal_type: 1, weight: 1.0, timestamp_nanos: 1 }).unwrap();
    wal
}

#[test]
fn the_export_of_an_event_log_has_the_events_after_its_checkpoint() {
    if !can_pause("the_export_of_an_event_log_has_the_events_after_its_checkpoint") {
        return;
    }
    let create = |dir: &Path| {
        add_event(dir, 1);
        add_event(dir, 2);
    };
    let write = |dir: &Path| {
        add_event(dir, 3).checkpoint_and_truncate(1).unwrap();
    };
    assert_one_state(create, write, |dir| events(dir).1);
}

#[test]
fn the_export_of_a_store_has_the_keys_that_compaction_has_copied() {
    if !can_pause("the_export_of_a_store_has_the_keys_that_compaction_has_copied") {
        return;
    }
    let create = |dir: &Path| {
        for key in ["old", "new"] {
            let store = DataWal::open(dir).unwrap();
            store.put(key, key).unwrap();
            store.put("overwritten", [7; 5000]).unwrap();
        }
    };
    let write = |dir: &Path| {
        DataWal::open(dir).unwrap().compact().unwrap();
    };
    assert_one_state(create, write, |dir| {
        let store = DataWal::open(dir).unwrap();
        ["old", "new", "overwritten"].map(|key| store.get(key).unwrap().unwrap())
    });
}

#[test]
fn the_export_of_streams_has_the_entries_that_compaction_has_copied() {
    if !can_pause("the_export_of_streams_has_the_entries_that_compaction_has_copied") {
        return;
    }
    let create = |dir: &Path| {
        for entry in ["old", "new"] {
            let streams = Streams::open(dir).unwrap();
            streams.stream("kept").unwrap().append(entry).unwrap();
            streams.stream("truncated").unwrap().append([7; 5000]).unwrap();
        }
    };
    let write = |dir: &Path| {
        let streams = Streams::open(dir).unwrap();
        let stream = streams.stream("truncated").unwrap();
        stream.truncate_before(stream.range().unwrap().end).unwrap();
        streams.compact().unwrap();
    };
    assert_one_state(create, write, |dir| {
        let streams = Streams::open(dir).unwrap();
        ["kept", "truncated"].map(|id| {
            let entries = streams.stream(id).unwrap().entries(..).unwrap();
            entries.map(|entry| entry.unwrap().data().to_vec()).collect::<Vec<_>>()
        })
    });
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, amount: &u64) {
        self.0 += amount;
    }
}

#[test]
fn the_export_of_a_state_machine_has_the_snapshot_that_freed_its_commands() {
    if !can_pause("the_export_of_a_state_machine_has_the_snapshot_that_freed_its_commands") {
        return;
    }
    let create = |dir: &Path| {
        for amount in [1, 10] {
            Durable::<Sum>::open(dir).unwrap().execute(&amount).unwrap();
        }
    };
    let write = |dir: &Path| {
        let sum = Durable::<Sum>::open(dir).unwrap();
        sum.execute(&100).unwrap();
        sum.snapshot().unwrap();
    };
    assert_one_state(create, write, |dir| {
        Durable::<Sum>::open(dir).unwrap().read(|sum| sum.0).unwrap()
    });
}
