//! Stores checkpoints and votes in `state`, and acknowledges losses.

use std::time::SystemTime;

use crate::engine::Log;
use crate::engine::manifest::checkpoint::Checkpoint;
use crate::engine::manifest::state_file::StateFile;
use crate::error::{Error, Result};
use crate::format::{self, State};
use crate::segment::name::LostName;
use crate::seq::Seq;
use crate::sync::MutexGuard;
use crate::wakers::may_block;

impl Log {
    /// Durably records that every record up to `seq` is safe elsewhere, with a payload of up to
    /// [`Checkpoint::PAYLOAD_BYTES_MAX`] bytes. After a crash during the call, the log has either
    /// this checkpoint or the previous one. Nothing is truncated. Like a vote, it is stored twice.
    ///
    /// To include an atomic batch, name its last record, which is
    /// [`Commit::seq`](crate::Commit::seq). Otherwise the next open replays a part of it.
    ///
    /// # Errors
    ///
    /// These errors change nothing: [`Error::OutOfRange`] if `seq` is not durable yet or is before
    /// the last checkpoint, [`Error::RecordTooLarge`] for the payload, and [`Error::StatesUsedUp`].
    /// Other errors are as for [`append`](Log::append).
    pub fn checkpoint(&self, seq: Seq, payload: impl AsRef<[u8]>) -> Result<()> {
        self.shared().require_own_process()?;
        may_block()?;
        self.checkpoint_in(&mut self.inner.state(), seq, payload.as_ref())
    }

    /// [`checkpoint`](Self::checkpoint) for a caller that holds the `state` lock.
    pub(crate) fn checkpoint_in(
        &self,
        file: &mut StateFile,
        seq: Seq,
        payload: &[u8],
    ) -> Result<()> {
        self.shared().check()?;
        file.require_generations()?;
        let state = self.with_checkpoint(file.current(), seq, self.durable_seq(), payload)?;
        self.write_state(file, state)?;
        self.show_checkpoint(file.current());
        Ok(())
    }

    /// Writes `state` durably. A full disk changes nothing and leaves the log usable; any other
    /// failure poisons the log.
    pub(crate) fn write_state(&self, file: &mut StateFile, state: State) -> Result<()> {
        let storage = &*self.inner.storage;
        // A write to a deleted file would succeed, and no later open would see it.
        match storage.check_kept().and_then(|()| file.store(storage, &state)) {
            Err(error @ Error::NoSpace { .. }) => Err(error),
            written => self.shared().or_poison(written),
        }
    }

    /// Returns `state` with a checkpoint at `seq`, which must not exceed `max`.
    pub(crate) fn with_checkpoint(
        &self,
        state: &State,
        seq: Seq,
        max: Seq,
        payload: &[u8],
    ) -> Result<State> {
        let limit = Checkpoint::PAYLOAD_BYTES_MAX as u64;
        if payload.len() as u64 > limit {
            return Err(Error::RecordTooLarge { bytes: payload.len() as u64, limit });
        }
        let mut state = state.clone();
        let min = Seq::new(state.checkpoint.as_ref().map_or(0, |last| last.seq));
        if seq < min || seq > max {
            return Err(Error::OutOfRange { op: "checkpoint", seq, min, max });
        }
        let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let time_nanos = since_epoch.map_or(0, |t| u64::try_from(t.as_nanos()).unwrap_or(0));
        state.last_seq = state.last_seq.max(self.durable_seq().get());
        state.clean = false;
        state.checkpoint =
            Some(format::Checkpoint { seq: seq.get(), time_nanos, payload: payload.to_vec() });
        Ok(state)
    }

    /// Caches the checkpoint of `state` for [`last_checkpoint`](Self::last_checkpoint).
    pub(crate) fn show_checkpoint(&self, state: &State) {
        *self.last() = Checkpoint::of(state);
    }

    /// Durably stores up to [`VOTE_BYTES_MAX`](Self::VOTE_BYTES_MAX) bytes, replacing the previous
    /// vote. Use it for a replica's hard state, such as the term and the vote in Raft. It costs two
    /// writes and two syncs, because it is stored twice: one bad byte does not undo it. Checkpoints
    /// and truncations do not change it.
    ///
    /// ```
    /// use ringwal::Log;
    ///
    /// let dir = tempfile::tempdir()?;
    /// let log = Log::open(dir.path().join("log"))?;
    /// assert!(log.vote().is_empty());
    /// log.save_vote("term 7, for node 3")?;
    /// drop(log);
    /// assert_eq!(Log::open(dir.path().join("log"))?.vote(), b"term 7, for node 3");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::RecordTooLarge`], [`Error::StatesUsedUp`] and [`Error::NoSpace`] change nothing.
    /// Other errors are as for [`append`](Log::append).
    pub fn save_vote(&self, vote: impl AsRef<[u8]>) -> Result<()> {
        self.require_own_process()?;
        may_block()?;
        self.save_vote_in(&mut self.inner.state(), vote.as_ref())
    }

    /// [`save_vote`](Self::save_vote) for a caller that holds the `state` lock.
    pub(crate) fn save_vote_in(&self, file: &mut StateFile, vote: &[u8]) -> Result<()> {
        let vote = vote.to_vec();
        let limit = Log::VOTE_BYTES_MAX as u64;
        if vote.len() as u64 > limit {
            return Err(Error::RecordTooLarge { bytes: vote.len() as u64, limit });
        }
        self.shared().check()?;
        file.require_generations()?;
        let mut state = State { vote, ..file.current().clone() };
        // A series of votes can keep the housekeeping thread from storing the watermark.
        if state.last_seq < self.durable_seq().get() {
            state.last_seq = self.durable_seq().get();
            state.clean = false;
        }
        self.write_state(file, state)?;
        self.inner.last_vote.lock().clone_from(&file.current().vote);
        Ok(())
    }

    /// The last vote that [`save_vote`](Self::save_vote) stored; empty if there is none.
    pub fn vote(&self) -> Vec<u8> {
        self.inner.last_vote.lock().clone()
    }

    /// The largest vote, in bytes.
    pub const VOTE_BYTES_MAX: usize = format::VOTE_MAX;

    /// The last checkpoint, if there is one.
    pub fn last_checkpoint(&self) -> Option<Checkpoint> {
        self.last().clone()
    }

    fn last(&self) -> MutexGuard<'_, Option<Checkpoint>> {
        self.inner.last_checkpoint.lock()
    }

    /// Acknowledges the records lost to tolerated damage
    /// ([`Recovery::losses`](crate::Recovery::losses)), so that later opens no longer report them.
    /// Renames the `lost-*.bin` files to `lost-*.seen`, which stay until you delete them. Returns
    /// the number of losses.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`], [`Error::Poisoned`]; [`Error::Io`] if a file cannot be renamed, in which
    /// case its loss is reported again.
    pub fn acknowledge_loss(&self) -> Result<usize> {
        self.require_own_process()?;
        may_block()?;
        // Serializes concurrent calls.
        let _state = self.inner.state();
        self.shared().check()?;
        let storage = &self.inner.storage;
        let shard = self.options().shard;
        let names = storage.list()?;
        let lost = names.iter().filter_map(|name| LostName::parse(shard, name));
        let mut acknowledged = 0;
        for lost in lost.filter(|lost| !lost.seen) {
            storage.rename(&lost.name(shard), &LostName { seen: true, ..lost }.name(shard))?;
            acknowledged += 1;
        }
        if acknowledged > 0 {
            storage.sync_dir()?;
        }
        Ok(acknowledged)
    }
}
