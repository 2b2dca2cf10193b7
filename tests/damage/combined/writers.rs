//! Writes each kind of log through its own API, on a simulated disk.

use std::time::Duration;

use ringwal::kv::{DataWal, WriteBatch};
#[cfg(feature = "machine")]
use ringwal::machine::{Durable, StateMachine};
use ringwal::streams::{StreamBatch, Streams};
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Batch, ConsumerOptions, Durability, Log, Recovery, Result, Seq, SimDisk};
use support::rng::Rng;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    Raw,
    Events,
    Store,
    Streams,
    #[cfg(feature = "machine")]
    Machine,
}

/// Only a raw log has cuts, so it gets the most trials.
pub(super) const KINDS: &[Kind] = &[
    Kind::Raw,
    Kind::Events,
    Kind::Raw,
    Kind::Store,
    Kind::Raw,
    Kind::Streams,
    #[cfg(feature = "machine")]
    Kind::Machine,
];

#[cfg(feature = "machine")]
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct LastText(String);

#[cfg(feature = "machine")]
impl StateMachine for LastText {
    type Command = String;
    type Reply = ();
    fn apply(&mut self, text: &String) {
        self.0.clone_from(text);
    }
}

pub(super) enum Writer {
    Raw(Log),
    Events(WalHandle),
    Store(DataWal),
    Streams(Streams),
    #[cfg(feature = "machine")]
    Machine(Durable<LastText>),
}

impl Writer {
    /// Opens a log with the default recovery policy of its kind.
    pub(super) fn open(kind: Kind, disk: &SimDisk, bytes: u64) -> Result<(Writer, Recovery)> {
        Ok(match kind {
            Kind::Raw => {
                let log = Log::builder("sim").segment_bytes(bytes).disk(disk).open()?;
                (Writer::Raw(log.clone()), log.recovery().clone())
            }
            Kind::Events => {
                let config =
                    WalConfig { dir: "sim".into(), segment_size: bytes, ..WalConfig::default() };
                // A larger window would keep the truncations from freeing segments.
                let (wal, _, report) =
                    WalHandle::builder(config).dedup_entries(1).disk(disk).open()?;
                (Writer::Events(wal), report.recovery)
            }
            Kind::Store => {
                let store = DataWal::builder("sim")
                    .durability(Durability::Written)
                    .segment_bytes(bytes)
                    .disk(disk.holding_compaction())
                    .open()?;
                let report = store.recovery().clone();
                (Writer::Store(store), report)
            }
            Kind::Streams => {
                let streams = Streams::builder("sim")
                    .segment_bytes(bytes)
                    .disk(disk.holding_compaction())
                    .open()?;
                (Writer::Streams(streams.clone()), streams.recovery().clone())
            }
            #[cfg(feature = "machine")]
            Kind::Machine => {
                let machine = Durable::builder("sim").segment_bytes(bytes).disk(disk).open()?;
                (Writer::Machine(machine.clone()), machine.recovery().clone())
            }
        })
    }

    /// Durably appends groups of records. Where the API allows it, the groups share one sync, and
    /// are then no witnesses for each other.
    pub(super) fn append(&self, groups: &[Vec<String>], rng: &mut Rng) -> Result<()> {
        for group in groups {
            self.append_group(group, rng)?;
        }
        match self {
            Writer::Raw(log) => log.flush().map(drop),
            Writer::Events(wal) => wal.flush().map(drop),
            Writer::Store(store) => store.fsync(),
            Writer::Streams(streams) => streams.flush(),
            #[cfg(feature = "machine")]
            Writer::Machine(_) => Ok(()),
        }
    }

    fn append_group(&self, records: &[String], rng: &mut Rng) -> Result<()> {
        match self {
            Writer::Raw(log) => {
                let mut batch = Batch::new();
                for record in records {
                    batch.push(record)?;
                }
                log.at(Durability::Written).append(&batch).map(drop)
            }
            Writer::Events(wal) => {
                let event = |_| SignalEvent {
                    entity_id: rng.next_u64(),
                    signal_type: 1,
                    weight: 1.0,
                    timestamp_nanos: 1,
                };
                let events: Vec<_> = records.iter().map(event).collect();
                wal.at(Durability::Written).append(&events[..]).map(drop)
            }
            Writer::Store(store) => {
                let mut batch = WriteBatch::new();
                for record in records {
                    batch.put(rng.below(20).to_string(), record)?;
                }
                store.write(&batch)
            }
            Writer::Streams(streams) => {
                let mut batch = StreamBatch::new();
                for record in records {
                    batch.append(rng.below(3), record)?;
                }
                streams.at(Durability::Written).write(&batch)
            }
            #[cfg(feature = "machine")]
            Writer::Machine(machine) => machine.execute(&records.concat()),
        }
    }

    /// Frees old segments in the way of this kind, so that their files are recycled.
    pub(super) fn free(&self) -> Result<()> {
        match self {
            Writer::Raw(log) => log.truncate_before(log.durable_seq().next()).map(drop),
            Writer::Events(wal) => wal.checkpoint_and_truncate(wal.durable_seq()).map(drop),
            Writer::Store(store) => store.compact().map(drop),
            Writer::Streams(streams) => {
                for id in streams.ids()? {
                    let stream = streams.stream(id)?;
                    stream.truncate_before(stream.range()?.end.saturating_sub(2))?;
                }
                streams.compact().map(drop)
            }
            #[cfg(feature = "machine")]
            Writer::Machine(machine) => machine.snapshot(),
        }
    }

    pub(super) fn close(self) -> Result<()> {
        match self {
            Writer::Raw(log) => log.close(),
            Writer::Events(wal) => wal.shutdown(),
            Writer::Store(store) => store.close(),
            Writer::Streams(streams) => streams.close(),
            #[cfg(feature = "machine")]
            Writer::Machine(machine) => machine.close(),
        }
    }
}

/// The disk of a replica of this closed log, whose follower is killed after its last sync.
pub(super) fn killed_replica(leader: &SimDisk, last_seq: Seq) -> Result<SimDisk> {
    let consumers = Log::builder("sim").disk(leader).consumers();
    let mut feed = consumers.feed("copy", ConsumerOptions::new(), None)?;
    let disk = SimDisk::new(0);
    let mut replica = Log::builder("sim").disk(&disk).replica()?;
    replica.create(consumers.identity()?, feed.position().seq().next())?;
    for _ in support::rounds() {
        let update = feed.next(Duration::ZERO)?;
        if let Some(batches) = &update.batches {
            replica.append(batches)?;
        }
        if let Some(point) = &update.point {
            replica.retain(point)?;
        }
        if replica.sync()?.seq() == last_seq && replica.is_complete() {
            break;
        }
    }
    Ok(disk.kill())
}
