//! Disks of a chosen size, a service to fill them, and the manual's commands.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use ringwal::kv::DataWal;
use ringwal::machine::{Durable, StateMachine};
use ringwal::replication::ShardId;
use ringwal::streams::{StreamBatch, Streams};
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Consumers, Durability, Kind, Log, Result};
use serde::{Deserialize, Serialize};
use support::subprocess;

use super::on_a_small_disk;
use crate::command::{assert_exit, stderr};
use crate::operator::stdout;

pub(crate) const PAGE: &str = include_str!("../../../docs/full-disks.md");
pub(crate) const SEGMENT_BYTES: u64 = 256 << 10;
/// With its headers, a value takes about the same space with any size of page.
pub(crate) const VALUE_BYTES: usize = 62_000;
/// These take about as much space as a value.
const EVENTS_PER_VALUE: usize = 2100;

/// The lines of the first block of commands after a heading.
pub(crate) fn commands(page: &'static str, heading: &str) -> std::str::Lines<'static> {
    let section = page.split_once(heading).unwrap().1;
    section.split_once("```sh\n").unwrap().1.split_once("```").unwrap().0.lines()
}

/// Runs the test again in a mount namespace. Only that run gets a directory for its disks.
pub(crate) fn with_own_mounts(test: &str) -> Option<PathBuf> {
    if let Some(dir) = subprocess::own_dir() {
        return Some(dir);
    }
    let words = subprocess::program(test).map(|it| format!("'{}'", it.replace('\'', r"'\''")));
    let script = format!("RINGWAL_OWN_DIR=$D {}", words.join(" "));
    let output = on_a_small_disk(test, &script, "auto")?;
    assert_exit(&output, 0);
    assert!(stdout(&output).contains("ok. 1 passed"), "{}", stdout(&output));
    eprint!("{}", stderr(&output));
    None
}

/// A file system in memory, which lasts as long as the namespace of [`with_own_mounts`].
pub(crate) struct Disk(pub(crate) PathBuf);

impl Disk {
    pub(crate) fn new(parent: &Path) -> Disk {
        let disk = Disk(tempfile::tempdir_in(parent).unwrap().keep());
        disk.mount(&["-t", "tmpfs", "-o", "size=128m", "none"]);
        disk
    }

    pub(crate) fn resize(&self, bytes: u64) {
        self.mount(&["-o", &format!("remount,size={bytes}")]);
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        let table = stdout(&Command::new("df").arg("-Pk").arg(&self.0).output().unwrap());
        let used_kib = table.lines().nth(1).unwrap().split_whitespace().nth(2).unwrap();
        used_kib.parse::<u64>().unwrap() << 10
    }

    pub(crate) fn mount(&self, args: &[&str]) {
        assert_exit(&Command::new("mount").args(args).arg(&self.0).output().unwrap(), 0);
    }

    /// Runs a line of the manual with this disk as `/srv`.
    pub(crate) fn shell(&self, line: &str) -> Command {
        let line = line.replace("/srv/", "./");
        assert!(!line.contains(" /") && !line.contains("ssh"), "no stand-in for {line}");
        let script = format!("exec {}", line.replace("ringwal ", "\"$0\" "));
        let mut shell = Command::new("sh");
        shell.args(["-c", &script, env!("CARGO_BIN_EXE_ringwal")]).current_dir(&self.0);
        shell
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Table(BTreeMap<u8, String>);

impl StateMachine for Table {
    type Command = (u8, String);
    type Reply = ();

    fn apply(&mut self, (key, value): &(u8, String)) {
        self.0.insert(*key, value.clone());
    }
}

/// A program that stores a value for each key, in any kind of log.
pub(crate) enum Service {
    Raw(Log),
    /// With the events that its open has replayed.
    Events(WalHandle, Vec<SignalEvent>),
    Store(DataWal),
    Streams(Streams),
    Machine(Durable<Table>),
}

pub(crate) fn value(key: u8, version: u8) -> String {
    format!("{key:4}{version:4}").repeat(VALUE_BYTES / 8)
}

fn event(key: u8, version: u8) -> SignalEvent {
    SignalEvent { entity_id: key.into(), signal_type: version, weight: 1.0, timestamp_nanos: 1 }
}

impl Service {
    pub(crate) fn open(kind: Kind, dir: &Path) -> Service {
        Service::open_shard(kind, dir, ShardId::SINGLE)
    }

    pub(crate) fn open_shard(kind: Kind, dir: &Path, shard: ShardId) -> Service {
        let bytes = SEGMENT_BYTES;
        let opened = match kind {
            Kind::Raw => {
                Log::builder(dir).shard(shard).segment_bytes(bytes).open().map(Service::Raw)
            }
            Kind::Events => {
                let config = WalConfig {
                    dir: dir.into(),
                    segment_size: bytes,
                    dedup_window: Duration::ZERO,
                    ..WalConfig::default()
                };
                let (wal, events, _) = WalHandle::builder(config).shard(shard).open().unwrap();
                Ok(Service::Events(wal, events))
            }
            Kind::Streams => {
                Streams::builder(dir).shard(shard).segment_bytes(bytes).open().map(Service::Streams)
            }
            Kind::Machine => {
                Durable::builder(dir).shard(shard).segment_bytes(bytes).open().map(Service::Machine)
            }
            _ => DataWal::builder(dir)
                .shard(shard)
                .segment_bytes(bytes)
                .durability(Durability::Synced)
                .compact_above_percent(Some(50))
                .open()
                .map(Service::Store),
        };
        opened.unwrap()
    }

    pub(crate) fn put(&self, key: u8, version: u8) -> Result<()> {
        let value = value(key, version);
        match self {
            Service::Raw(log) => log.append([&[key], value.as_bytes()].concat()).map(drop),
            Service::Events(wal, _) => {
                wal.append(&vec![event(key, version); EVENTS_PER_VALUE]).map(drop)
            }
            Service::Store(store) => store.put([key], value),
            Service::Streams(streams) => {
                let id = u64::from(key);
                let next = streams.stream(id)?.range()?.end;
                let mut batch = StreamBatch::new();
                batch.append(id, value)?.truncate_before(id, next)?;
                streams.write(&batch)
            }
            Service::Machine(table) => table.execute(&(key, value)),
        }
    }

    #[track_caller]
    pub(crate) fn assert_has(&self, key: u8, version: u8) {
        let found = match self {
            Service::Raw(log) => {
                let records = log.reader().unwrap().map(Result::unwrap);
                records.filter(|it| it.data()[0] == key).last().unwrap().data()[1..].to_vec()
            }
            Service::Events(_, events) => {
                let last = events.iter().rfind(|it| it.entity_id == u64::from(key));
                return assert_eq!(last, Some(&event(key, version)));
            }
            Service::Store(store) => store.get([key]).unwrap().unwrap(),
            Service::Streams(streams) => {
                let stream = streams.find(u64::from(key)).unwrap();
                stream.read(stream.range().unwrap().start).unwrap().data().to_vec()
            }
            Service::Machine(table) => table.read(|it| it.0[&key].clone().into_bytes()).unwrap(),
        };
        assert!(found == value(key, version).as_bytes(), "key {key} lacks version {version}");
    }

    /// Frees the old records that no consumer holds.
    pub(crate) fn free(&self) -> Result<()> {
        match self {
            Service::Raw(log) => log.checkpoint_and_truncate(log.durable_seq(), "").map(drop),
            Service::Events(wal, _) => wal.checkpoint_and_truncate(wal.durable_seq()).map(drop),
            Service::Store(store) => store.compact().map(drop),
            Service::Streams(streams) => streams.compact().map(drop),
            Service::Machine(table) => table.snapshot(),
        }
    }

    pub(crate) fn consumers(&self) -> Consumers {
        match self {
            Service::Raw(log) => log.consumers(),
            Service::Events(wal, _) => wal.consumers(),
            Service::Store(store) => store.consumers(),
            Service::Streams(streams) => streams.consumers(),
            Service::Machine(table) => table.consumers(),
        }
    }
}
