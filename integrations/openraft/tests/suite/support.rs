//! The type configuration and an in-memory state machine for the tests.

#![allow(dead_code, reason = "not every test needs the state machine")]

use std::io;
use std::sync::{Arc, Mutex};

use openraft::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::vote::RaftLeaderId;
use openraft::vote::leader_id_adv::LeaderId;
use openraft::{EntryPayload, OptionalSend};

openraft::declare_raft_types!(pub TypeConfig: D = String, R = String);

pub fn log_id(term: u64, index: u64) -> LogIdOf<TypeConfig> {
    LogIdOf::<TypeConfig>::new(LeaderId::new(term, 1).to_committed(), index)
}

/// The applied data, in order, and the last applied entry.
#[derive(Clone, Debug, Default)]
pub struct Applied {
    pub data: Vec<String>,
    pub last: Option<LogIdOf<TypeConfig>>,
    pub membership: StoredMembershipOf<TypeConfig>,
}

#[derive(Clone, Debug, Default)]
pub struct Machine {
    applied: Applied,
    snapshot: Arc<Mutex<Option<SnapshotOf<TypeConfig, Applied>>>>,
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = Applied;
    type SnapshotBuilder = Machine;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<TypeConfig>>, StoredMembershipOf<TypeConfig>)> {
        Ok((self.applied.last, self.applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: futures_util::Stream<Item = io::Result<EntryResponder<TypeConfig>>>
            + Unpin
            + OptionalSend,
    {
        while let Some(next) = futures_util::StreamExt::next(&mut entries).await {
            let (entry, responder) = next?;
            let log_id = entry.log_id;
            if let Some(membership) = entry.get_membership() {
                self.applied.membership =
                    StoredMembershipOf::<TypeConfig>::new(Some(log_id), membership);
            }
            if let EntryPayload::Normal(data) = entry.payload {
                self.applied.data.push(data);
            }
            self.applied.last = Some(log_id);
            if let Some(responder) = responder {
                responder.send(String::new());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: Applied,
    ) -> io::Result<()> {
        self.applied = snapshot.clone();
        let installed = SnapshotOf::<TypeConfig, Applied> { meta: meta.clone(), snapshot };
        *self.snapshot.lock().unwrap() = Some(installed);
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<TypeConfig, Applied>>> {
        Ok(self.snapshot.lock().unwrap().clone())
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Machine {
    type SnapshotData = Applied;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, Applied>> {
        let Applied { last, membership, .. } = self.applied.clone();
        let meta = SnapshotMetaOf::<TypeConfig> { last_log_id: last, last_membership: membership };
        let built = SnapshotOf::<TypeConfig, Applied> { meta, snapshot: self.applied.clone() };
        *self.snapshot.lock().unwrap() = Some(built.clone());
        Ok(built)
    }
}
