//! The batch cache: the batches in flight, and the newest written ones up to a size limit.
//!
//! ```text
//!  blocks   [ gone | 5..9 | 10..][..30 | 31..33 |   ]
//!                   written       in flight
//! ```
//!
//! 1. A batch is added when the committer takes it from the queue, so a reader finds each record in
//!    one of the two until it is written. The payload is copied in one piece, at no cost per
//!    record.
//! 2. The oldest batches are evicted first. An unwritten batch is never evicted, because it cannot
//!    be read from the disk.
//! 3. A log with a cache is never cut. Otherwise a reused sequence number would find the old
//!    record.

use std::collections::VecDeque;

const BLOCK_BYTES: usize = 64 << 10;

#[derive(Debug)]
struct Entry {
    last_seq: u64,
    /// The offset of the payload in its segment.
    offset: u64,
    /// The offset of the payload in the stream of all cached bytes.
    position: u64,
}

#[derive(Debug)]
pub(crate) struct BatchCache {
    /// The first cached record or, if the cache is empty, the next one.
    first_seq: u64,
    batches: VecDeque<Entry>,
    /// The concatenated payloads. All blocks except the last are full.
    blocks: VecDeque<Vec<u8>>,
    /// The positions of the first block, and of the next payload.
    begin: u64,
    end: u64,
    bytes_max: usize,
}

impl BatchCache {
    pub(crate) fn new(first_seq: u64, bytes_max: usize) -> BatchCache {
        let batches = VecDeque::new();
        let blocks = VecDeque::new();
        BatchCache { first_seq, batches, blocks, begin: 0, end: 0, bytes_max }
    }

    /// Adds the payload of the next batch, which is at `offset` in its segment. `written` is the
    /// written watermark.
    pub(crate) fn push(&mut self, last_seq: u64, offset: u64, mut payload: &[u8], written: u64) {
        self.evict_for(payload.len(), written);
        self.batches.push_back(Entry { last_seq, offset, position: self.end });
        self.end += payload.len() as u64;
        while !payload.is_empty() {
            match self.blocks.back_mut().filter(|last| last.len() < BLOCK_BYTES) {
                Some(last) => {
                    let (piece, rest) =
                        payload.split_at(payload.len().min(BLOCK_BYTES - last.len()));
                    last.extend_from_slice(piece);
                    payload = rest;
                }
                None => self.blocks.push_back(Vec::with_capacity(BLOCK_BYTES)),
            }
        }
    }

    /// Evicts old batches until `bytes` more fit within the limit.
    fn evict_for(&mut self, bytes: usize, written: u64) {
        while self.held_bytes_with(bytes) > self.bytes_max
            && let Some(oldest) = self.batches.pop_front_if(|batch| batch.last_seq <= written)
        {
            self.first_seq = oldest.last_seq + 1;
            let needed = self.batches.front().map_or(self.end, |batch| batch.position);
            while needed - self.begin >= BLOCK_BYTES as u64 {
                self.blocks.pop_front();
                self.begin += BLOCK_BYTES as u64;
            }
        }
    }

    /// Empties the cache if every batch is written. Returns the blocks, for the caller to free
    /// outside the lock.
    pub(crate) fn evict_all(&mut self, written: u64) -> VecDeque<Vec<u8>> {
        if self.next_seq() > written + 1 {
            return VecDeque::new();
        }
        std::mem::replace(self, BatchCache::new(self.next_seq(), self.bytes_max)).blocks
    }

    /// The memory use after adding a batch of `bytes`.
    fn held_bytes_with(&self, bytes: usize) -> usize {
        let blocks = ((self.end - self.begin) as usize + bytes).next_multiple_of(BLOCK_BYTES);
        blocks + (self.batches.len() + 1) * size_of::<Entry>()
    }

    pub(crate) fn first_seq(&self) -> u64 {
        self.first_seq
    }

    /// The first record after the cached ones.
    pub(crate) fn next_seq(&self) -> u64 {
        self.batches.back().map_or(self.first_seq, |batch| batch.last_seq + 1)
    }

    /// The bytes from segment `offset` in the batch that holds `seq`, up to the end of a block.
    pub(crate) fn bytes_at(&self, seq: u64, offset: u64) -> Option<&[u8]> {
        let batch = self.batches.get(self.batches.partition_point(|it| it.last_seq < seq));
        let batch = batch.filter(|_| seq >= self.first_seq)?;
        let at = (batch.position + (offset - batch.offset) - self.begin) as usize;
        Some(&self.blocks[at / BLOCK_BYTES][at % BLOCK_BYTES..])
    }
}

#[cfg(test)]
mod tests;
