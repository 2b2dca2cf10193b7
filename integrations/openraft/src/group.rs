//! openraft's log storage for one group.

use std::fmt;
use std::io;
use std::marker::PhantomData;

use openraft::alias::{LogIdOf, VoteOf};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::vote::RaftVote;
use openraft::{OptionalSend, RaftTypeConfig};

use ringwal::streams::{Stream, StreamBatch, StreamId, Streams};
use ringwal::{Commit, Durability};

use crate::GroupReader;
use crate::codec::{HardState, encode, io_error, refused};
use crate::logs::Lease;

/// The approximate size limit of a batch of entries. The log copies a batch in one piece.
const BATCH_BYTES: usize = 256 << 10;

/// The log store of one group, for [`Raft::new`](openraft::Raft::new).
/// [`RaftLogs::group`](crate::RaftLogs::group) creates it; the [crate documentation](crate) lists
/// its guarantees.
pub struct GroupLog<C: RaftTypeConfig> {
    streams: Streams,
    stream: Stream,
    _lease: Lease,
    _types: PhantomData<fn() -> C>,
}

impl<C: RaftTypeConfig> GroupLog<C> {
    pub(crate) fn new(streams: Streams, stream: Stream, lease: Lease) -> GroupLog<C> {
        // No read may block a task: a leader replicates its entries while it syncs them, and
        // `save_committed` leaves the hard state unsynced.
        let stream = stream.with_queued_reads();
        GroupLog { streams, stream, _lease: lease, _types: PhantomData }
    }

    fn id(&self) -> &StreamId {
        self.stream.id()
    }

    fn hard_state(&self) -> io::Result<HardState<C>> {
        HardState::parse(&self.stream.meta().map_err(io_error)?)
    }

    /// Splits entries into batches of about [`BATCH_BYTES`]. Fails, before any entry is appended,
    /// if one would leave a hole.
    fn batches(&self, entries: impl IntoIterator<Item = C::Entry>) -> io::Result<Vec<StreamBatch>> {
        let range = self.stream.range().map_err(io_error)?;
        let mut next = range.end;
        let mut batches = Vec::new();
        let mut bytes = BATCH_BYTES;
        for entry in entries {
            let (_, index) = entry.log_id_parts();
            let encoded = encode(&entry)?;
            if bytes + encoded.len() > BATCH_BYTES {
                batches.push(StreamBatch::new());
                bytes = 0;
            }
            let batch = batches.last_mut().expect("the first entry begins one");
            if index != next {
                // Only the very first entry of a group may have any index.
                let is_first = range.is_empty() && next == range.end;
                if index < next || !is_first || self.hard_state()?.purged.is_some() {
                    let id = self.id();
                    let hole = format!("entry {index} of group {id} leaves a hole: {next} is next");
                    return Err(refused(hole));
                }
                batch.truncate_before(self.id(), index).map_err(io_error)?;
            }
            bytes += encoded.len();
            batch.append(self.id(), encoded).map_err(io_error)?;
            next = index + 1;
        }
        Ok(batches)
    }

    async fn submit(&self, batch: &StreamBatch) -> io::Result<Commit> {
        self.streams.submit_async(batch).await.map_err(io_error)
    }

    /// Submits a batch and waits until it is durable.
    async fn commit(&self, batch: &StreamBatch) -> io::Result<()> {
        self.submit(batch).await?.await.map(drop).map_err(io_error)
    }
}

impl<C: RaftTypeConfig> RaftLogStorage<C> for GroupLog<C> {
    type LogReader = GroupReader<C>;

    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        // openraft treats this state as durable. An earlier store of the group in this process may
        // have left writes in the queue.
        self.streams.flush_async().await.map_err(io_error)?;
        let last_purged_log_id = self.hard_state()?.purged;
        let last = self.get_log_reader().await.last_log_id().await?;
        let last_log_id = last.or_else(|| last_purged_log_id.clone());
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> GroupReader<C> {
        GroupReader::new(&self.stream)
    }

    async fn save_vote(&mut self, vote: &VoteOf<C>) -> io::Result<()> {
        let mut state = self.hard_state()?;
        if let Some(saved) = state
            .vote
            .filter(|saved| RaftVote::partial_cmp(vote, saved).is_some_and(|order| order.is_lt()))
        {
            let id = self.id();
            return Err(refused(format!(
                "group {id} has voted {saved} and cannot go back to {vote}"
            )));
        }
        state.vote = Some(vote.clone());
        let mut batch = StreamBatch::new();
        batch.set_meta(self.id(), encode(&state)?).map_err(io_error)?;
        self.commit(&batch).await
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<C>>) -> io::Result<()> {
        let state = HardState { committed, ..self.hard_state()? };
        let mut batch = StreamBatch::new();
        batch.set_meta(self.id(), encode(&state)?).map_err(io_error)?;
        // openraft tolerates an older committed position, so this neither syncs nor waits.
        let streams = self.streams.at(Durability::Written);
        streams.submit_async(&batch).await.map(drop).map_err(io_error)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<C>>> {
        Ok(self.hard_state()?.committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> io::Result<()>
    where
        I: IntoIterator<Item = C::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut newest = None;
        for batch in self.batches(entries)? {
            newest = Some(self.submit(&batch).await?);
        }
        // Batches become durable in order, so the last one covers all.
        match newest {
            Some(commit) => {
                commit.on_done(|done| callback.io_completed(done.map(drop).map_err(io_error)))
            }
            None => callback.io_completed(self.streams.flush_async().await.map_err(io_error)),
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogIdOf<C>>) -> io::Result<()> {
        let mut batch = StreamBatch::new();
        batch.truncate_after(self.id(), last_log_id.map(|last| last.index)).map_err(io_error)?;
        // openraft may next install a snapshot in a state machine with its own storage. If a crash
        // kept the snapshot and lost the truncation, the node could never start again.
        self.commit(&batch).await
    }

    async fn purge(&mut self, log_id: LogIdOf<C>) -> io::Result<()> {
        let first = log_id.index + 1;
        let state = HardState { purged: Some(log_id), ..self.hard_state()? };
        let mut batch = StreamBatch::new();
        batch.set_meta(self.id(), encode(&state)?).map_err(io_error)?;
        batch.truncate_before(self.id(), first).map_err(io_error)?;
        self.commit(&batch).await
    }
}

impl<C: RaftTypeConfig> fmt::Debug for GroupLog<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupLog").field("id", self.id()).finish_non_exhaustive()
    }
}
