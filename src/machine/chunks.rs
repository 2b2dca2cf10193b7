//! Writes a snapshot to the log and reads it back, with one chunk in memory at a time.

use std::collections::VecDeque;

use crate::format::machine::{Body, CHUNK_HEAD_BYTES, Entry, Snapshot};
use crate::format::{HEADER_SIZE, RECORD_HEAD_SIZE};
use crate::machine::StateMachine;
use crate::machine::codec::{Codec, Digest, Fault, Tokens};
use crate::machine::state::Machine;
use crate::{Commit, Log, MachineError, Result, Seq};

/// The least size of a chunk's record.
pub(super) const CHUNK_BYTES_MIN: usize = 4 << 10;
/// The largest batch of one chunk. A command waits for the write and the sync of at most two.
const BATCH_BYTES_MAX: u64 = 128 << 10;

/// The most chunks that the named follower may lag. Commands are confirmed in log order, so without
/// this limit they would wait for most of a snapshot whenever the network is slower than the disk.
const UNCONFIRMED_CHUNKS_MAX: usize = 16;

fn record_bytes(log: &Log) -> usize {
    let options = log.options();
    let batch_bytes = (options.segment_bytes / 4).min(BATCH_BYTES_MAX) as usize;
    // The headers must fit too. Otherwise each chunk would take one more unit, which makes a
    // snapshot half as large again with 64 KiB pages.
    let fitting = batch_bytes.saturating_sub(HEADER_SIZE + RECORD_HEAD_SIZE);
    options.record_bytes_max.min(fitting).max(CHUNK_BYTES_MIN)
}

/// Sets aside the disk space for another snapshot of this size: a padded batch for each chunk, and
/// one for the end record.
pub(super) fn set_aside(log: &Log, snapshot_bytes: u64) {
    let record_bytes = record_bytes(log);
    let unit = log.backend().unit_bytes;
    let chunks = snapshot_bytes.div_ceil((record_bytes - CHUNK_HEAD_BYTES) as u64);
    let batch_bytes = (HEADER_SIZE + RECORD_HEAD_SIZE + record_bytes) as u64;
    log.set_aside_for_copy(chunks * batch_bytes.next_multiple_of(unit) + unit);
}

/// Appends the chunks of `state` that `snapshot` does not have yet, and waits until they are
/// durable. After an error, `snapshot` describes the chunks that were appended.
pub(super) fn write<S: StateMachine>(
    machine: &Machine<S>,
    codec: &mut Codec<S>,
    state: &S,
    snapshot: &mut Snapshot,
) -> Result<Digest> {
    let record_bytes = record_bytes(&machine.log);
    let mut writer = ChunkWriter {
        machine,
        snapshot,
        encoded: Snapshot::default(),
        chunk: Vec::with_capacity(record_bytes),
        chunk_bytes: record_bytes - CHUNK_HEAD_BYTES,
        record: Vec::with_capacity(record_bytes),
        in_flight: None,
        unconfirmed: Some(VecDeque::new()),
    };
    let digest = codec.write(state, &mut |bytes| writer.write(bytes)).map_err(Fault::refused)?;
    writer.append_chunk()?;
    writer.require_same_encoding()?;
    machine.log.wait_durable(snapshot.last_seq)?;
    Ok(digest)
}

struct ChunkWriter<'a, S> {
    machine: &'a Machine<S>,
    /// The chunks in the log.
    snapshot: &'a mut Snapshot,
    /// The chunks that this attempt has encoded.
    encoded: Snapshot,
    chunk: Vec<u8>,
    chunk_bytes: usize,
    record: Vec<u8>,
    in_flight: Option<Commit>,
    /// `None` once the follower has failed to confirm a chunk.
    unconfirmed: Option<VecDeque<Seq>>,
}

impl<S: StateMachine> ChunkWriter<'_, S> {
    fn write(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            if self.chunk.len() == self.chunk_bytes {
                self.append_chunk()?;
            }
            let (taken, rest) =
                bytes.split_at(bytes.len().min(self.chunk_bytes - self.chunk.len()));
            self.chunk.extend_from_slice(taken);
            bytes = rest;
        }
        Ok(())
    }

    fn append_chunk(&mut self) -> Result<()> {
        // An attempt that a full disk has stopped is continued, not repeated. Its chunks cannot be
        // freed before a snapshot is complete, so each repetition would use up the space that the
        // operator has just made.
        if self.encoded.bytes >= self.snapshot.bytes {
            self.require_same_encoding()?;
            let body = Body::Chunk { offset: self.snapshot.bytes, bytes: &self.chunk };
            self.record.clear();
            Entry { number: self.snapshot.covers, body }.encode(&mut self.record);
            self.pace()?;
            let commit = self.machine.log.submit_copy(&self.record)?;
            self.snapshot.extend(commit.seq(), &self.chunk);
            self.in_flight = Some(commit);
        }
        self.encoded.extend(Seq::NONE, &self.chunk);
        self.chunk.clear();
        Ok(())
    }

    fn require_same_encoding(&self) -> Result<()> {
        if (self.encoded.bytes, self.encoded.crc) == (self.snapshot.bytes, self.snapshot.crc) {
            return Ok(());
        }
        let reason = "the same state was encoded in two ways".to_owned();
        Err(MachineError::Encode { reason }.into())
    }

    /// Waits for earlier chunks, so that commands never queue up after many of them.
    fn pace(&mut self) -> Result<()> {
        let Some(commit) = self.in_flight.take() else { return Ok(()) };
        let seq = commit.wait()?;
        let Some(unconfirmed) = &mut self.unconfirmed else { return Ok(()) };
        unconfirmed.push_back(seq);
        if unconfirmed.len() > UNCONFIRMED_CHUNKS_MAX
            && let Some(oldest) = unconfirmed.pop_front()
            && !self.machine.confirmer.lets_follower_reach(oldest)
        {
            self.unconfirmed = None;
        }
        Ok(())
    }
}

/// Reads the chunks of `snapshot`.
pub(super) fn read(log: &Log, snapshot: &Snapshot) -> Result<Tokens<'static>, Fault> {
    let mut records = log.reader_from(snapshot.first_seq)?;
    let last_seq = snapshot.last_seq;
    Tokens::of_chunks(Box::new(move |buffer| {
        while records.next_seq() <= last_seq {
            let record = records.next().expect("the snapshot's records are durable")?;
            if let Some(Body::Chunk { bytes, .. }) = Entry::parse(record.data()).map(|it| it.body) {
                buffer.extend_from_slice(bytes);
                return Ok(true);
            }
        }
        Ok(false)
    }))
}
