//! Writes a snapshot to the log and reads it back, with one chunk in memory at a time.

use std::collections::VecDeque;
use std::io;

use crate::format::machine::{Body, CHUNK_HEAD_BYTES, Entry, Snapshot};
use crate::format::{HEADER_SIZE, RECORD_HEAD_SIZE};
use crate::machine::state::Machine;
use crate::machine::{StateMachine, codec};
use crate::{Commit, Error, Log, MachineError, Reader, Record, Result, Seq};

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
pub(super) fn reserve_like(log: &Log, snapshot: &Snapshot) {
    let record_bytes = record_bytes(log);
    let unit = log.backend().unit_bytes;
    let chunks = snapshot.bytes.div_ceil((record_bytes - CHUNK_HEAD_BYTES) as u64);
    let batch_bytes = (HEADER_SIZE + RECORD_HEAD_SIZE + record_bytes) as u64;
    log.reserve_for_copy(chunks * batch_bytes.next_multiple_of(unit) + unit);
}

/// Appends the chunks of `state` that `snapshot` does not have yet, and waits until they are
/// durable. After an error, `snapshot` describes the chunks that were appended.
pub(super) fn write<S: StateMachine>(
    machine: &Machine<S>,
    state: &S,
    snapshot: &mut Snapshot,
) -> Result<()> {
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
        failure: None,
    };
    if let Err(reason) = codec::encode(state, &mut writer) {
        return Err(writer.failure.unwrap_or(MachineError::Encode { reason }.into()));
    }
    writer.append_chunk()?;
    writer.require_same_encoding()?;
    machine.log.wait_durable(snapshot.last_seq)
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
    /// The log's error, which the codec cannot carry.
    failure: Option<Error>,
}

impl<S: StateMachine> ChunkWriter<'_, S> {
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
        let seq = self.machine.log.wait_for(&commit)?;
        let Some(unconfirmed) = &mut self.unconfirmed else { return Ok(()) };
        unconfirmed.push_back(seq);
        if unconfirmed.len() > UNCONFIRMED_CHUNKS_MAX
            && let Some(oldest) = unconfirmed.pop_front()
            && !self.machine.lets_follower_reach(oldest)
        {
            self.unconfirmed = None;
        }
        Ok(())
    }
}

impl<S: StateMachine> io::Write for ChunkWriter<'_, S> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.chunk.len() == self.chunk_bytes {
            self.append_chunk().map_err(|error| keep(&mut self.failure, error))?;
        }
        let taken = bytes.len().min(self.chunk_bytes - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Stores `error` in `failure`, and returns an error that stops the codec.
fn keep(failure: &mut Option<Error>, error: Error) -> io::Error {
    *failure = Some(error);
    io::ErrorKind::Other.into()
}

/// Decodes the chunks of `snapshot`. The inner error is the codec's.
pub(super) fn read<S: StateMachine>(log: &Log, snapshot: &Snapshot) -> Result<Result<S, String>> {
    let mut reader = ChunkReader {
        records: log.reader_from(snapshot.first_seq)?,
        last_seq: snapshot.last_seq,
        chunk: None,
        position: 0,
        failure: None,
    };
    let state = codec::decode_state(&mut reader);
    reader.failure.map_or(Ok(state), Err)
}

struct ChunkReader {
    records: Reader,
    last_seq: Seq,
    chunk: Option<Record>,
    /// The next byte in the record of `chunk`.
    position: usize,
    /// The log's error, which the codec cannot carry.
    failure: Option<Error>,
}

impl ChunkReader {
    fn unread(&self) -> &[u8] {
        self.chunk.as_ref().map_or(&[], |chunk| &chunk.data()[self.position..])
    }

    /// Moves to the next chunk that has bytes, if there is one.
    fn advance(&mut self) -> Result<()> {
        while self.unread().is_empty() && self.records.next_seq() <= self.last_seq {
            // Without a record in use, the reader can reuse its buffer.
            self.chunk = None;
            let record = self.records.next().expect("the snapshot's records are durable")?;
            if let Some(Entry { body: Body::Chunk { .. }, .. }) = Entry::parse(record.data()) {
                self.chunk = Some(record);
                self.position = CHUNK_HEAD_BYTES;
            }
        }
        Ok(())
    }
}

impl io::Read for ChunkReader {
    #[inline]
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.unread().is_empty() {
            self.advance().map_err(|error| keep(&mut self.failure, error))?;
        }
        let bytes = self.unread().read(out)?;
        self.position += bytes;
        Ok(bytes)
    }
}
