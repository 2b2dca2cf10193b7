//! The waits of the other kinds of log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::service::{Call, KEPT, OnDone, Service, Setup, Subject, id_of};
use crate::filesystem::page_unit;
use crate::kv::{DataWal, WriteBatch};
use crate::streams::{StreamBatch, Streams};
use crate::sync::plain::RwLock;
use crate::wakers::block_on;
use crate::wal::{SignalEvent, WalConfig, WalHandle};
use crate::{Consumers, Error, Result};

impl Subject for DataWal {
    fn open(setup: &Setup) -> Result<DataWal> {
        let builder = configure!(DataWal::builder(&setup.dir), setup).durability(setup.level);
        // With so little garbage allowed, writers are often throttled.
        builder.segment_bytes(8 * page_unit()).compact_above_percent(Some(10)).open()
    }

    fn calls() -> Vec<Call<DataWal>> {
        vec![
            ("put", Subject::write),
            ("put", Subject::write),
            ("put_async", |store, service| {
                let id = service.new_id();
                block_on(store.at(service.level()).put_async(id.to_le_bytes(), "value"))?;
                service.acknowledge(id, KEPT)
            }),
            ("submit", |store, service| {
                Subject::submit(store, service);
                Ok(())
            }),
            ("garbage", |store, service| {
                store.at(service.level()).put(KEPT.to_le_bytes(), [7; 20_000])?;
                block_on(store.at(service.level()).delete_async(KEPT.to_le_bytes())).map(drop)
            }),
            ("maintenance", |store, service| {
                service.pause();
                match service.below(4) {
                    0 => store.fsync(),
                    1 => block_on(store.fsync_async()),
                    2 => store.snapshot().map(drop),
                    _ => store.compact().map(drop),
                }
            }),
        ]
    }

    fn write(&self, service: &Arc<Service>) -> Result<()> {
        let id = service.new_id();
        self.at(service.level()).put(id.to_le_bytes(), "value")?;
        service.acknowledge(id, KEPT)
    }

    fn submit(&self, service: &Arc<Service>) -> Option<OnDone> {
        let id = service.new_id();
        let mut batch = WriteBatch::new();
        batch.put(id.to_le_bytes(), "value").unwrap();
        Some(service.track(id, KEPT, self.at(service.level()).submit(&batch).ok()?))
    }

    fn consumers(&self) -> Option<Consumers> {
        Some(self.consumers())
    }

    fn close(&self) -> Result<()> {
        self.close()
    }

    fn stored(&self) -> BTreeSet<u64> {
        self.keys().unwrap().iter().map(|key| id_of(key)).collect()
    }
}

impl Subject for Streams {
    fn open(setup: &Setup) -> Result<Streams> {
        let builder = configure!(Streams::builder(&setup.dir), setup).durability(setup.level);
        builder.segment_bytes(8 * page_unit()).open()
    }

    fn calls() -> Vec<Call<Streams>> {
        vec![
            ("append", Subject::write),
            ("append", Subject::write),
            ("append_async", |streams, service| {
                let (id, record) = service.record();
                block_on(streams.at(service.level()).stream(1)?.append_async(record))?;
                service.acknowledge(id, KEPT)
            }),
            ("submit", |streams, service| {
                Subject::submit(streams, service);
                Ok(())
            }),
            ("a read of a queued record", |streams, service| {
                let (id, record) = service.record();
                let (index, _) = streams.at(service.level()).stream(1)?.submit(record)?;
                let stream = streams.at(service.level()).stream(1)?;
                match service.below(2) {
                    0 => stream.read(index)?,
                    _ => stream.entries(index..=index)?.next().unwrap()?,
                };
                service.acknowledge(id, KEPT)
            }),
            ("a read of queued metadata", |streams, service| {
                let stream = streams.at(service.level()).stream(3)?;
                drop(stream.set_meta(service.new_id().to_le_bytes())?);
                stream.meta().map(drop)
            }),
            ("a deletion and its compaction", |streams, service| {
                service.pause();
                let mut batch = StreamBatch::new();
                streams.write(batch.append(4, "deleted")?.delete(4)?)?;
                streams.compact().map(drop)
            }),
            ("garbage", |streams, service| {
                let stream = streams.at(service.level()).stream(2)?;
                block_on(stream.truncate_before_async(stream.append([7; 20_000])? + 1))
            }),
            ("maintenance", |streams, service| {
                service.pause();
                match service.below(3) {
                    0 => streams.flush(),
                    1 => block_on(streams.flush_async()),
                    _ => streams.compact().map(drop),
                }
            }),
        ]
    }

    fn write(&self, service: &Arc<Service>) -> Result<()> {
        let id = service.new_id();
        self.at(service.level()).stream(1)?.append(id.to_le_bytes())?;
        service.acknowledge(id, KEPT)
    }

    fn submit(&self, service: &Arc<Service>) -> Option<OnDone> {
        let id = service.new_id();
        let (_, commit) = self.at(service.level()).stream(1).ok()?.submit(id.to_le_bytes()).ok()?;
        Some(service.track(id, KEPT, commit))
    }

    fn consumers(&self) -> Option<Consumers> {
        Some(self.consumers())
    }

    fn close(&self) -> Result<()> {
        self.close()
    }

    fn stored(&self) -> BTreeSet<u64> {
        let entries = self.stream(1).unwrap().entries(..).unwrap();
        entries.map(|entry| id_of(entry.unwrap().data())).collect()
    }
}

/// An event log is closed by value, so only tickets and readers can be waiting then.
pub(super) struct Events {
    wal: RwLock<Option<WalHandle>>,
    replayed: Vec<SignalEvent>,
}

impl Events {
    fn with<T>(&self, call: impl FnOnce(&WalHandle) -> Result<T>) -> Result<T> {
        call(self.wal.read().as_ref().ok_or(Error::Closed)?)
    }
}

fn event(entity_id: u64) -> SignalEvent {
    SignalEvent { entity_id, signal_type: 0, weight: 1.0, timestamp_nanos: 5 }
}

impl Subject for Events {
    fn open(setup: &Setup) -> Result<Events> {
        let dir = setup.dir.clone();
        // The window holds its segments, and some faults need one to be freed.
        let (segment_size, dedup_window) = (8 * page_unit(), Duration::from_millis(1));
        let config = WalConfig { dir, segment_size, dedup_window, ..WalConfig::default() };
        let builder = configure!(WalHandle::builder(config), setup).durability(setup.level);
        let (wal, replayed, _) = builder.open()?;
        Ok(Events { wal: RwLock::new(Some(wal)), replayed })
    }

    fn calls() -> Vec<Call<Events>> {
        vec![
            ("append", Events::write),
            ("append", Events::write),
            ("append_async", |it, service| {
                let id = service.new_id();
                let seq =
                    it.with(|wal| block_on(wal.at(service.level()).append_async(event(id))))?;
                service.acknowledge(id, seq)
            }),
            ("submit", |it, service| {
                it.submit(service);
                Ok(())
            }),
            ("a duplicate, which waits for its original", |it, service| {
                let event = event(service.new_id());
                it.with(|wal| wal.submit(event).and(wal.at(service.level()).append(event)))?;
                Ok(())
            }),
            ("maintenance", |it, service| {
                service.pause();
                let seq = it.with(WalHandle::flush)? / 2;
                service.may_free_before(seq + 1);
                it.with(|wal| wal.checkpoint_and_truncate(seq)).map(drop)
            }),
        ]
    }

    fn write(&self, service: &Arc<Service>) -> Result<()> {
        let id = service.new_id();
        service.acknowledge(id, self.with(|wal| wal.at(service.level()).append(event(id)))?)
    }

    fn submit(&self, service: &Arc<Service>) -> Option<OnDone> {
        let id = service.new_id();
        let ticket = self.with(|wal| wal.at(service.level()).submit(event(id))).ok()?;
        ticket.on_done(service.callback(id));
        Some(Box::new(move |more| ticket.on_done(|_| more())))
    }

    fn consumers(&self) -> Option<Consumers> {
        self.wal.read().as_ref().map(WalHandle::consumers)
    }

    fn close(&self) -> Result<()> {
        self.wal.write().take().unwrap().shutdown()
    }

    fn stored(&self) -> BTreeSet<u64> {
        self.replayed.iter().map(|event| event.entity_id).collect()
    }
}

#[cfg(feature = "machine")]
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Ids(BTreeSet<u64>);

#[cfg(feature = "machine")]
impl crate::machine::StateMachine for Ids {
    /// `None` panics.
    type Command = Option<u64>;
    type Reply = ();

    fn apply(&mut self, id: &Option<u64>) {
        self.0.insert(id.unwrap_or_else(|| super::panic_quietly()));
    }
}

#[cfg(feature = "machine")]
impl Subject for crate::machine::Durable<Ids> {
    const LEVELS: &[crate::Durability] = &[crate::Durability::Synced];
    const OUTLIVES_HANDLE: bool = false;

    fn open(setup: &Setup) -> Result<Self> {
        let builder = configure!(Self::builder(&setup.dir), setup);
        builder.segment_bytes(8 * page_unit()).snapshot_after_bytes(16 * page_unit()).open()
    }

    fn calls() -> Vec<Call<Self>> {
        vec![
            ("execute", Self::write),
            ("execute", Self::write),
            ("execute_async", |machine, service| {
                let id = service.new_id();
                block_on(machine.execute_async(&Some(id)))?;
                service.acknowledge(id, KEPT)
            }),
            ("a ticket", |machine, service| {
                let id = service.new_id();
                block_on(machine.submit_async(&Some(id)))?.wait()?;
                service.acknowledge(id, KEPT)
            }),
            ("read", |machine, _| machine.read(|_| ())),
            ("read_async", |machine, _| block_on(machine.read_async(|_| ()))),
            ("snapshot", |machine, service| {
                service.pause();
                machine.snapshot()
            }),
        ]
    }

    fn write(&self, service: &Arc<Service>) -> Result<()> {
        let id = service.new_id();
        self.execute(&Some(id))?;
        service.acknowledge(id, KEPT)
    }

    fn consumers(&self) -> Option<Consumers> {
        Some(self.consumers())
    }

    fn panic(&self, _: &Arc<Service>) -> bool {
        let error = self.execute(&None).unwrap_err();
        std::assert_matches!(error, Error::Machine(crate::MachineError::Panicked { .. }));
        true
    }

    fn close(&self) -> Result<()> {
        self.close()
    }

    fn stored(&self) -> BTreeSet<u64> {
        self.read(|ids| ids.0.clone()).unwrap()
    }
}

/// The log of `datawal`, which only one thread can use at a time.
#[cfg(feature = "datawal")]
pub(super) struct Records(crate::sync::plain::Mutex<Option<crate::datawal::RecordLog>>);

#[cfg(feature = "datawal")]
fn from_anyhow(error: anyhow::Error) -> Error {
    let message = format!("{error:#}");
    match error.chain().find_map(|cause| cause.downcast_ref::<Error>()) {
        Some(locked @ Error::Locked { .. }) => locked.clone(),
        _ => Error::Poisoned(Arc::new(Error::io("use", "datawal", std::io::Error::other(message)))),
    }
}

#[cfg(feature = "datawal")]
impl Subject for Records {
    const LEVELS: &[crate::Durability] = &[crate::Durability::Written];
    const FREES_SEGMENTS: bool = false;
    const CLOSE_REPORTS_FAILURE: bool = false;

    fn open(setup: &Setup) -> Result<Records> {
        let opened = crate::datawal::RecordLog::open_with_backend(&setup.dir, setup.backend);
        Ok(Records(crate::sync::plain::Mutex::new(Some(opened.map_err(from_anyhow)?))))
    }

    fn calls() -> Vec<Call<Records>> {
        vec![("append, fsync or rotate", Records::write)]
    }

    fn write(&self, service: &Arc<Service>) -> Result<()> {
        let mut log = self.0.lock();
        let log = log.as_mut().ok_or(Error::Closed)?;
        let (id, record) = service.record();
        log.append(&record).map_err(from_anyhow)?;
        service.acknowledge(id, KEPT)?;
        match service.below(4) {
            0 => log.fsync().map_err(from_anyhow),
            1 => log.rotate().map_err(from_anyhow),
            _ => Ok(()),
        }
    }

    fn consumers(&self) -> Option<Consumers> {
        None
    }

    fn panic(&self, _: &Arc<Service>) -> bool {
        // It calls no user code, so the panic comes in the middle of a scan.
        let scan = || {
            let log = self.0.lock();
            let _records = log.as_ref().unwrap().scan_iter().unwrap();
            super::panic_quietly();
        };
        assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(scan)).is_err());
        false
    }

    fn close(&self) -> Result<()> {
        self.0.lock().take().unwrap().close().map_err(from_anyhow)
    }

    fn stored(&self) -> BTreeSet<u64> {
        let records = self.0.lock().as_mut().unwrap().scan().unwrap();
        records.iter().map(|record| id_of(&record.payload)).collect()
    }
}
