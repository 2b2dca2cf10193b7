//! One archive with every kind of object, and a model of what it restores.

use std::sync::{Arc, Mutex};

use futures_util::TryStreamExt;
use object_store::ObjectStore;
use object_store::path::Path;
use ringwal::{Log, Seq, SimDisk};
use support::rng::Rng;

use super::cases::{start, upload};
use super::faulty::Faulty;
use crate::writer::Writer;
use crate::{Archive, Restore, Result};

pub(super) const HOUR_SECS: i64 = 3600;
pub(super) const PACK_ENTRIES: u64 = 4;

pub(super) type Records = Vec<(u64, Vec<u8>)>;

pub(super) struct Sample {
    pub(super) store: Faulty,
    pub(super) log: Log,
    pub(super) writer: Writer,
    /// Every record of the newest timeline, freed or not.
    pub(super) records: Records,
}

/// A record that no pack takes, and that needs a second request.
pub(super) fn large_record() -> Vec<u8> {
    let mut rng = Rng::new(1);
    (0..20_000).flat_map(|_| rng.next_u64().to_le_bytes()).collect()
}

impl Sample {
    pub(super) async fn empty() -> Sample {
        Sample::on(Faulty::new(0)).await
    }

    pub(super) async fn on(store: Faulty) -> Sample {
        store.state().pack_entries = PACK_ENTRIES;
        let log =
            Log::builder("sim").segment_bytes(256 << 10).disk(&SimDisk::new(1)).open().unwrap();
        let writer = start(&store, &log, "archive").await.unwrap();
        Sample { store, log, writer, records: Vec::new() }
    }

    /// Two timelines, a restart, a large entry, and entries without records. The first records are
    /// freed, and the last entry is two hours younger than the others.
    pub(super) async fn new() -> Sample {
        let mut it = Sample::empty().await;
        it.add(6).await;
        it.log.rotate().unwrap();
        it.add(2).await;
        it.append(large_record()).await;
        drop(it.writer);
        it.writer = start(&it.store, &it.log, "archive").await.unwrap();
        it.add(2).await;
        it.free(6).await;
        it.add(2).await;
        it.records.pop();
        it.log.truncate_after(Seq::new(it.records.len() as u64)).unwrap();
        it.add(4).await;
        it.store.state().ahead_secs += 2 * HOUR_SECS;
        it.add(1).await;
        it
    }

    pub(super) async fn append(&mut self, record: Vec<u8>) {
        self.records.push((self.log.append(&record).unwrap().get(), record));
        upload(&mut self.writer).await.unwrap();
    }

    /// Archives `count` records, each in an entry of its own.
    pub(super) async fn add(&mut self, count: u64) {
        for _ in 0..count {
            self.append(format!("entry {}", self.writer.head.number).into_bytes()).await;
        }
    }

    pub(super) async fn free(&mut self, seq: u64) {
        self.log.checkpoint_and_truncate(Seq::new(seq), "").unwrap();
        upload(&mut self.writer).await.unwrap();
    }

    /// What a restore of everything must return.
    pub(super) fn retained(&self) -> Records {
        self.records[self.log.first_seq().get() as usize - 1..].to_vec()
    }
}

pub(super) async fn records_of(restore: Restore) -> Result<Records> {
    let mut records = Vec::new();
    let each = |batches: Vec<ringwal::replication::Batches>| {
        for batch in batches.iter().flat_map(|it| it.iter()) {
            records.extend(batch.records().map(|it| (it.seq, it.bytes.to_vec())));
        }
        Ok(())
    };
    restore.plan().await?.read(each).await?;
    Ok(records)
}

/// The objects whose paths in the archive begin with `start`.
pub(super) async fn objects(store: &Faulty, start: &str) -> Vec<Path> {
    let all: Vec<_> = store.memory.list(None).map_ok(|it| it.location).try_collect().await.unwrap();
    all.into_iter().filter(|it| it.as_ref().starts_with(&format!("a/{start}"))).collect()
}

/// The archive, and a function that returns its notices so far.
pub(super) fn listen(archive: Archive) -> (Archive, impl Fn() -> String) {
    let notices = Arc::new(Mutex::new(String::new()));
    let written = Arc::clone(&notices);
    let archive = archive.on_notice(move |text| *written.lock().unwrap() += &format!("{text}\n"));
    (archive, move || notices.lock().unwrap().clone())
}
