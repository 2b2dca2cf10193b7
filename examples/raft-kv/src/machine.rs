//! The state machine: keys and values in memory, snapshots in the log of the node.
//!
//! A snapshot is one record in the stream `snapshot`, which replaces the one before it in the same
//! batch. So the node has one directory, and one sync for everything.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::{Stream, StreamExt};
use openraft::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use ringwal::streams::{StreamBatch, Streams};
use serde::{Deserialize, Serialize};

use crate::TypeConfig;

/// The only command: `key` gets `value`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Set {
    pub key: String,
    pub value: String,
}

impl fmt::Display for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {}", self.key, self.value)
    }
}

/// What was applied, and how far.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct State {
    pub values: BTreeMap<String, String>,
    last_applied: Option<LogIdOf<TypeConfig>>,
    membership: StoredMembershipOf<TypeConfig>,
}

/// The bytes of a [`State`]: what travels to another node, and lies on disk.
pub type SnapshotBytes = Arc<[u8]>;

#[derive(Clone, Debug)]
pub struct Machine {
    state: Arc<Mutex<State>>,
    streams: Streams,
    /// The last entry in the stored snapshot. The lock is held while a snapshot is written, because
    /// openraft may build one while it installs another.
    kept: Arc<tokio::sync::Mutex<Option<LogIdOf<TypeConfig>>>>,
}

const SNAPSHOT: &str = "snapshot";

/// A snapshot is one record, so it has the size limit of a record.
pub const SNAPSHOT_BYTES_MAX: usize = 1 << 30;

impl Machine {
    /// Begins with the last snapshot. openraft applies what was committed after it.
    pub fn open(streams: Streams) -> io::Result<Machine> {
        let mut state = State::default();
        for entry in
            streams.stream(SNAPSHOT).and_then(|stream| stream.entries(..)).map_err(other)?
        {
            state = decode(entry.map_err(other)?.data())?;
        }
        let kept = Arc::new(tokio::sync::Mutex::new(state.last_applied));
        Ok(Machine { state: Arc::new(Mutex::new(state)), streams, kept })
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Durably replaces the stored snapshot, unless that one is at least as new: the log may
    /// already be purged up to it.
    async fn keep(&self, snapshot: &[u8], applied: Option<LogIdOf<TypeConfig>>) -> io::Result<()> {
        let mut kept = self.kept.lock().await;
        if kept.is_some() && *kept >= applied {
            return Ok(());
        }
        let next =
            self.streams.stream(SNAPSHOT).and_then(|stream| stream.range()).map_err(other)?.end;
        let mut batch = StreamBatch::new();
        batch.append(SNAPSHOT, snapshot).map_err(other)?;
        batch.truncate_before(SNAPSHOT, next).map_err(other)?;
        self.streams.submit_async(&batch).await.map_err(other)?.await.map_err(other)?;
        *kept = applied;
        Ok(())
    }
}

fn other(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::other(error)
}

fn decode(snapshot: &[u8]) -> io::Result<State> {
    rmp_serde::from_slice(snapshot).map_err(other)
}

fn meta_of(state: &State) -> SnapshotMetaOf<TypeConfig> {
    let State { last_applied, membership, .. } = state.clone();
    SnapshotMetaOf::<TypeConfig> { last_log_id: last_applied, last_membership: membership }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = SnapshotBytes;
    type SnapshotBuilder = Machine;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<TypeConfig>>, StoredMembershipOf<TypeConfig>)> {
        let state = self.state();
        Ok((state.last_applied, state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let mut state = self.state();
            if let Some(membership) = entry.get_membership() {
                let at = Some(entry.log_id);
                state.membership = StoredMembershipOf::<TypeConfig>::new(at, membership);
            }
            state.last_applied = Some(entry.log_id);
            if let EntryPayload::Normal(Set { key, value }) = entry.payload {
                state.values.insert(key, value);
            }
            drop(state);
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        // Copy the state, so that later entries stay out of the snapshot.
        let state = Arc::new(Mutex::new(self.state().clone()));
        Machine { state, ..self.clone() }
    }

    async fn install_snapshot(
        &mut self,
        _meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: SnapshotBytes,
    ) -> io::Result<()> {
        let state = decode(&snapshot)?;
        // Durable first: openraft purges the log up to it.
        self.keep(&snapshot, state.last_applied).await?;
        *self.state() = state;
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotBytes>>> {
        // The read would block this thread while `keep` waits for its sync.
        let _not_keeping = self.kept.lock().await;
        let mut kept =
            self.streams.stream(SNAPSHOT).and_then(|stream| stream.entries(..)).map_err(other)?;
        let Some(entry) = kept.next() else { return Ok(None) };
        let snapshot = SnapshotBytes::from(entry.map_err(other)?.into_data());
        let meta = meta_of(&decode(&snapshot)?);
        Ok(Some(SnapshotOf::<TypeConfig, SnapshotBytes> { meta, snapshot }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Machine {
    type SnapshotData = SnapshotBytes;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, SnapshotBytes>> {
        let (snapshot, meta) = {
            let state = self.state();
            (rmp_serde::to_vec_named(&*state).map_err(other)?, meta_of(&state))
        };
        self.keep(&snapshot, meta.last_log_id).await?;
        Ok(SnapshotOf::<TypeConfig, SnapshotBytes> { meta, snapshot: snapshot.into() })
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;
    use openraft::vote::leader_id_adv::CommittedLeaderId;

    use super::*;

    #[tokio::test]
    async fn a_snapshot_that_is_built_late_does_not_replace_one_that_was_installed() {
        let dir = tempfile::tempdir().unwrap();
        let streams = Streams::open(dir.path()).unwrap();
        let mut machine = Machine::open(streams.clone()).unwrap();
        let mut builder = machine.get_snapshot_builder().await;
        let applied = Some(LogIdOf::<TypeConfig>::new(CommittedLeaderId::new(1, 1), 6000));
        let newer = State { last_applied: applied, ..State::default() };
        let bytes = SnapshotBytes::from(rmp_serde::to_vec_named(&newer).unwrap());
        machine.install_snapshot(&meta_of(&newer), bytes).await.unwrap();
        builder.build_snapshot().await.unwrap();
        assert_eq!(Machine::open(streams).unwrap().state().last_applied, applied);
    }
}
