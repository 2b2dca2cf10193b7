//! Reads a record at any time after it is appended, from memory or from disk.
//!
//! ```text
//!   queue ──> recent ──> only on the disk
//! ```
//!
//! This adds no work to an append. The committer locks the [`BatchCache`] before it releases the
//! queue, so a record that has left the queue is either in the cache or on disk.

use crate::engine::Log;
use crate::engine::for_readers::batch_cache::BatchCache;
use crate::engine::record::{Record, RecordRef};
use crate::error::Result;
use crate::format::RECORD_HEAD_SIZE;
use crate::seq::Seq;
use crate::sync::CachePadded;
use crate::sync::plain::RwLock;

/// Maximum bytes that a reader copies under one lock, which may delay appends.
const PIECE_BYTES: usize = 64 << 10;

/// Only for logs that never call `truncate_after`.
impl Log {
    /// Caches the newest `bytes_max` bytes of records, plus all records that are not written yet.
    /// Call this before the first append.
    pub(crate) fn keep_recent(&self, bytes_max: usize) {
        let batch_cache = BatchCache::new(self.appended_seq().next().get(), bytes_max);
        self.shared().batch_cache.get_or_init(|| CachePadded::new(RwLock::new(batch_cache)));
    }

    /// Whether record `seq` and all later ones are in memory.
    pub(crate) fn is_recent(&self, seq: Seq) -> bool {
        self.shared()
            .batch_cache
            .get()
            .is_some_and(|batch_cache| seq.get() >= batch_cache.read().first_seq())
    }

    /// Like [`read`](Self::read), but tries memory first, so it also finds unwritten records.
    /// `place` must come from this log.
    pub(crate) fn read_appended(&self, place: RecordRef) -> Result<Record> {
        self.require_own_process()?;
        if !self.is_recent(place.seq()) {
            return self.read(place);
        }
        let len = place.bytes() as usize;
        let begin = place.offset() + RECORD_HEAD_SIZE as u64;
        let mut data = Vec::with_capacity(len);
        while data.len() < len {
            let offset = begin + data.len() as u64;
            let wanted = PIECE_BYTES.min(len - data.len());
            let copy = |bytes: &[u8]| data.extend_from_slice(&bytes[..wanted.min(bytes.len())]);
            if self.with_bytes(place.seq().get(), offset, copy)?.is_none() {
                return self.read(place);
            }
        }
        Ok(Record::of(place, data))
    }

    /// Calls `visit` under a lock with some or all bytes of record `seq` from `offset` on. Returns
    /// `None` if the record is no longer in memory.
    fn with_bytes(&self, seq: u64, offset: u64, visit: impl FnOnce(&[u8])) -> Result<Option<()>> {
        let shared = self.shared();
        let Some(batch_cache) = shared.batch_cache.get() else { return Ok(None) };
        let cached = batch_cache.read();
        if seq < cached.next_seq() {
            return Ok(cached.bytes_at(seq, offset).map(visit));
        }
        drop(cached);
        if let Some(bytes) = shared.queue().bytes_at(seq, offset)? {
            visit(bytes);
            return Ok(Some(()));
        }
        Ok(batch_cache.read().bytes_at(seq, offset).map(visit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::SimDisk;
    use crate::{Durability, Error};

    #[test]
    fn a_record_is_read_at_every_step_of_its_way_and_a_failure_is_told() {
        let disk = SimDisk::new(7);
        let log = Log::builder("sim").disk(&disk).open().unwrap();
        log.keep_recent(0);
        let long: Vec<u8> = (0..3 * PIECE_BYTES).map(|at| (at % 251) as u8).collect();
        let read = |place| log.read_appended(place).map(Record::into_data);
        let (first, second) = (log.submit("first").unwrap(), log.submit(&long).unwrap());
        for _ in rounds!().take_while(|_| !second.is_done()) {
            assert_eq!(read(first.record_ref()).unwrap(), b"first");
            assert_eq!(read(second.record_ref()).unwrap(), long);
            log.step();
        }
        assert!(log.is_recent(first.seq()));
        log.append("third").unwrap();
        assert!(!log.is_recent(second.seq()));
        assert_eq!(read(second.record_ref()).unwrap(), long);

        let lost = log.submit("lost").unwrap();
        assert!(log.is_recent(lost.seq()));
        log.shared().poison(Error::QueueFull);
        assert!(matches!(read(lost.record_ref()), Err(Error::Poisoned(_))));
    }

    #[test]
    fn a_reader_never_falls_between_the_queue_and_the_cache() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::builder(dir.path()).durability(Durability::Written).open().unwrap();
        log.keep_recent(0);
        for nth in 0..300_u32 {
            let commit = log.submit(nth.to_le_bytes()).unwrap();
            let started = std::time::Instant::now();
            while !commit.is_done() {
                assert!(started.elapsed().as_secs() < 600, "the record is never written");
                assert_eq!(
                    log.read_appended(commit.record_ref()).unwrap().data(),
                    nth.to_le_bytes()
                );
                std::thread::yield_now();
            }
        }
    }
}
