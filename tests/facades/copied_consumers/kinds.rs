//! Each kind of log, at its defaults, keeps its consumer in each kind of copy.

use std::path::{Path, PathBuf};

use ringwal::kv::DataWal;
use ringwal::machine::{Durable, StateMachine};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Bookmark, ConsumerOptions, Log, Record};
use serde::{Deserialize, Serialize};

use super::{consume, consumers, damage, paths, unread};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Facade {
    Raw,
    Events,
    Store,
    Streams,
    Machine,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Count(u64);

impl StateMachine for Count {
    type Command = String;
    type Reply = ();

    fn apply(&mut self, _: &String) {
        self.0 += 1;
    }
}

fn config(dir: &Path) -> WalConfig {
    WalConfig { dir: dir.to_path_buf(), ..WalConfig::default() }
}

/// Eight bytes, so that they fit the id of an event's entity.
fn tag(number: u64) -> String {
    format!("write {number:02}")
}

impl Facade {
    /// Opens the log, writes one record that contains its [`tag`], and closes the log.
    fn write(self, dir: &Path, number: u64) {
        let tag = tag(number);
        match self {
            Facade::Raw => drop(Log::open(dir).unwrap().append(tag).unwrap()),
            Facade::Events => {
                let entity_id = u64::from_le_bytes(tag.as_bytes().try_into().unwrap());
                let event =
                    SignalEvent { entity_id, signal_type: 1, weight: 1.0, timestamp_nanos: 1 };
                let (wal, ..) = WalHandle::builder(config(dir)).open().unwrap();
                wal.append(event).unwrap();
                wal.shutdown().unwrap();
            }
            Facade::Store => {
                let store = DataWal::open(dir).unwrap();
                store.put(number.to_string(), tag).unwrap();
                store.close().unwrap();
            }
            Facade::Streams => {
                let streams = Streams::builder(dir).open().unwrap();
                streams.stream("orders").unwrap().append(tag).unwrap();
                streams.close().unwrap();
            }
            Facade::Machine => {
                let machine = Durable::<Count>::open(dir).unwrap();
                machine.execute(&tag).unwrap();
                machine.close().unwrap();
            }
        }
    }

    fn log_dir(self, dir: &Path) -> PathBuf {
        if self == Facade::Events { dir.join("wal") } else { dir.to_path_buf() }
    }

    fn back_up(self, dir: &Path, to: &Path) {
        match self {
            Facade::Events => WalHandle::builder(config(dir)).backup_to(to).unwrap(),
            _ => Log::builder(dir).backup_to(to).unwrap(),
        };
    }

    fn salvage(self, dir: &Path, to: &Path) {
        match self {
            Facade::Events => WalHandle::builder(config(dir)).salvage().unwrap().write_to(to),
            Facade::Streams => Log::builder(dir).salvage().unwrap().write_mended_to(to, &[]),
            _ => Log::builder(dir).salvage().unwrap().write_to(to),
        }
        .unwrap();
    }

    /// Opens the log, and moves its consumer to `bookmark`.
    fn resume(self, dir: &Path, bookmark: &Bookmark) {
        let name = "billing";
        match self {
            Facade::Raw => Log::open(dir).unwrap().consumer_after(name, bookmark),
            Facade::Events => {
                let (wal, ..) = WalHandle::builder(config(dir)).open().unwrap();
                wal.consumer_after(name, bookmark)
            }
            Facade::Store => DataWal::open(dir).unwrap().consumer_after(name, bookmark),
            Facade::Streams => Streams::builder(dir).open().unwrap().consumer_after(name, bookmark),
            Facade::Machine => {
                let machine = Durable::<Count>::open(dir).unwrap();
                machine.consumers().open_after(name, bookmark, ConsumerOptions::new())
            }
        }
        .unwrap();
    }

    /// The numbers of the writes that the consumer has yet to read.
    fn backlog(self, dir: &Path) -> Vec<u64> {
        let records = unread(&self.log_dir(dir), "billing").unwrap();
        let has =
            |record: &Record, tag: &str| record.data().windows(8).any(|it| it == tag.as_bytes());
        let number = |record: &Record| (1..=9).find(|number| has(record, &tag(*number)));
        records.iter().filter_map(number).collect()
    }
}

#[test]
fn each_kind_of_log_keeps_its_consumer_in_a_backup_a_restore_and_a_salvage() {
    for kind in [Facade::Raw, Facade::Events, Facade::Store, Facade::Streams, Facade::Machine] {
        let (_root, [dir, backup, restored, salvaged]) =
            paths(["log", "backup", "restored", "salvaged"]);
        let log_dir = kind.log_dir(&dir);
        kind.write(&dir, 1);
        consume(&consumers(&log_dir), "billing", unread(&log_dir, "billing").unwrap().len());
        let billing = consumers(&log_dir).open("billing").unwrap();
        let bookmark = billing.bookmark(billing.committed());
        drop(billing);
        (2..=4).for_each(|number| kind.write(&dir, number));

        kind.back_up(&dir, &backup);
        Log::restore(&backup, &restored).unwrap();
        kind.write(&restored, 5);
        assert_eq!(kind.backlog(&restored), [2, 3, 4, 5], "{kind:?}");
        consume(&consumers(&kind.log_dir(&restored)), "billing", 2);
        kind.resume(&restored, &bookmark);
        assert_eq!(kind.backlog(&restored), [2, 3, 4, 5], "{kind:?}");

        damage(&log_dir, tag(3));
        kind.salvage(&dir, &salvaged);
        assert_eq!(kind.backlog(&salvaged), [2, 4], "{kind:?}");
        let resumed = Log::builder(kind.log_dir(&salvaged)).consumer_after("billing", &bookmark);
        if consumers(&log_dir).state().unwrap().first_seq > bookmark.position().seq().get() {
            // Only the record itself can be found under its new number.
            super::assert_unmatched(resumed);
        } else {
            drop(resumed.unwrap());
        }
        assert_eq!(kind.backlog(&salvaged), [2, 4], "{kind:?}");

        Log::restore(&backup, &dir).unwrap();
        assert_eq!(kind.backlog(&dir), [2, 3, 4], "{kind:?}");
    }
}
