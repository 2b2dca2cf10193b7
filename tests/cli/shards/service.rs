//! A service that keeps numbers in each shard of a log of any kind, at its default options.

use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use ringwal::kv::DataWal;
use ringwal::machine::{Durable, StateMachine};
use ringwal::replication::{ShardId, ShardRouter};
use ringwal::streams::Streams;
use ringwal::wal::segment::segment_filename;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{LABEL_BYTES, Log, Result};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    Raw,
    Events,
    Store,
    Streams,
    Machine,
}

pub(super) const KINDS: [Kind; 5] =
    [Kind::Raw, Kind::Events, Kind::Store, Kind::Streams, Kind::Machine];

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Numbers(Vec<u8>);

impl StateMachine for Numbers {
    type Command = u8;
    type Reply = ();

    fn apply(&mut self, number: &u8) {
        self.0.push(*number);
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Service {
    pub(super) kind: Kind,
    pub(super) count: u16,
}

impl Service {
    /// What each shard has after writes of `numbers`. Each adds ten times its own number.
    pub(super) fn holding(self, numbers: RangeInclusive<u8>) -> Vec<Vec<u8>> {
        let of = |shard| numbers.clone().map(|number| number + 10 * shard).collect();
        (0..self.count as u8).map(of).collect()
    }

    /// Adds `numbers` to each shard, each in a batch of its own. A single shard gets no label.
    pub(super) fn write(self, dir: &Path, numbers: RangeInclusive<u8>) {
        let added = self.holding(numbers);
        let open = |shard: ShardId, label| {
            self.visit(dir, shard, label, Some(&added[usize::from(shard.get())]))
        };
        if self.count == 1 {
            open(ShardId::SINGLE, [0; LABEL_BYTES]).unwrap();
        } else {
            ShardRouter::new(self.count).unwrap().open(dir, open).unwrap();
        }
    }

    /// The numbers in each shard, as the router finds them. It may create none.
    pub(super) fn read(self, dir: &Path) -> Vec<Vec<u8>> {
        let open = |shard, label| self.visit(dir, shard, label, None);
        ShardRouter::new(self.count).unwrap().open(dir, open).unwrap()
    }

    /// Opens a shard, adds to it, and returns the numbers that it had before.
    fn visit(
        self,
        dir: &Path,
        shard: ShardId,
        label: [u8; LABEL_BYTES],
        added: Option<&[u8]>,
    ) -> Result<Vec<u8>> {
        macro_rules! open {
            ($builder:expr) => {
                $builder.shard(shard).label(label).create_if_missing(added.is_some()).open()?
            };
        }
        let added = added.unwrap_or_default();
        let found;
        match self.kind {
            Kind::Raw => {
                let log = open!(Log::builder(dir));
                found = support::contents(&log).iter().map(|record| record[0]).collect();
                for &number in added {
                    log.append([number; 8])?;
                }
                log.close()?;
            }
            Kind::Events => {
                let config = WalConfig { dir: dir.into(), ..WalConfig::default() };
                let (wal, events, _) = open!(WalHandle::builder(config));
                found = events.iter().map(|event| event.entity_id as u8).collect();
                for &number in added {
                    let entity_id = number.into();
                    wal.append(SignalEvent {
                        entity_id,
                        signal_type: 1,
                        weight: 1.0,
                        timestamp_nanos: 1,
                    })?;
                }
                wal.shutdown()?;
            }
            Kind::Store => {
                let store = open!(DataWal::builder(dir));
                found = (0..=u8::MAX).filter(|&key| store.get([key]).unwrap().is_some()).collect();
                for &number in added {
                    store.put([number], "value")?;
                }
                store.close()?;
            }
            Kind::Streams => {
                let streams = open!(Streams::builder(dir));
                let contents = support::stream_model::contents(&streams);
                found = (0..=u8::MAX)
                    .filter(|&id| contents.contains_key(&u64::from(id).into()))
                    .collect();
                for &number in added {
                    streams.stream(u64::from(number))?.append("record")?;
                }
                streams.close()?;
            }
            Kind::Machine => {
                let machine: Durable<Numbers> = open!(Durable::builder(dir));
                found = machine.read(|numbers| numbers.0.clone())?;
                for number in added {
                    machine.execute(number)?;
                }
                machine.close()?;
            }
        }
        Ok(found)
    }

    /// The directory with the log's files.
    pub(super) fn log_dir(self, dir: &Path) -> PathBuf {
        if self.kind == Kind::Events { dir.join("wal") } else { dir.to_path_buf() }
    }

    /// Flips a bit in the second record of a shard.
    pub(super) fn damage(self, dir: &Path, shard: u16) {
        const RECORD_HEADER_BYTES: usize = 8;
        let (dir, shard) = (self.log_dir(dir), ShardId::new(shard));
        let mut records = Log::builder(&dir).shard(shard).kind(None).read_only().unwrap();
        let place = records.nth(1).unwrap().unwrap().record_ref();
        let segment = dir.join(segment_filename(shard, place.segment().get()));
        support::releases::edit(&segment, |bytes| {
            bytes[place.offset() as usize + RECORD_HEADER_BYTES + 1] ^= 1;
        });
    }

    /// Removes those files of a shard whose names are chosen.
    pub(super) fn remove(self, dir: &Path, shard: u16, is_chosen: fn(&str) -> bool) {
        let dir = self.log_dir(dir);
        for name in support::files(&dir) {
            let owner = name.get(1..6).and_then(|digits| digits.parse().ok()).unwrap_or(0);
            if owner == shard && is_chosen(&name) {
                fs::remove_file(dir.join(name)).unwrap();
            }
        }
    }
}
