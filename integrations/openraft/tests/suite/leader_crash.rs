//! A leader that loses power after it has replicated an entry, and before it has synced it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use openraft::alias::{LogIdOf, NodeOf, SnapshotOf, VoteOf};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{Config, EntryPayload, OptionalSend, Raft, RaftNetworkFactory, RaftNetworkV2};
use ringwal::SimDisk;

use super::reopened::open;
use super::support::{Applied, Machine, TypeConfig};

type LogId = LogIdOf<TypeConfig>;

/// The other voter. It agrees to everything, and remembers the entries that it is sent.
#[derive(Clone, Default)]
struct Follower(Arc<Mutex<Vec<(LogId, String)>>>);

impl Follower {
    fn id_of(&self, data: &str) -> Option<LogId> {
        self.0.lock().unwrap().iter().find(|(_, it)| it == data).map(|(id, _)| *id)
    }
}

impl RaftNetworkFactory<TypeConfig> for Follower {
    type Network = Follower;

    async fn new_client(&mut self, _: u64, _: &NodeOf<TypeConfig>) -> Follower {
        self.clone()
    }
}

impl RaftNetworkV2<TypeConfig> for Follower {
    type SnapshotData = Applied;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        for entry in request.entries {
            if let EntryPayload::Normal(data) = entry.payload {
                self.0.lock().unwrap().push((entry.log_id, data));
            }
        }
        Ok(Ok(last))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(VoteResponse::new(request.vote, None, true))
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<TypeConfig>,
        _: SnapshotOf<TypeConfig, Applied>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        unreachable!("nothing is purged")
    }
}

async fn until(mut is_done: impl FnMut() -> bool) {
    let started = Instant::now();
    while !is_done() {
        assert!(started.elapsed() < Duration::from_secs(120), "it never happens");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Starts the node, lets it lead, and proposes `data` while its disk does nothing. Returns the id
/// under which the follower got it, and the disk after a power cut at that moment.
fn lead_and_crash(disk: &SimDisk, config: &Config, data: &str) -> (LogId, SimDisk) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        let ((logs, group), follower) = (open(disk).unwrap(), Follower::default());
        let streams = logs.streams().clone();
        let running_disk = tokio::spawn(until(move || {
            assert!((0..100_000).any(|_| !streams.step()), "the log never becomes idle");
            false
        }));
        let config = Arc::new(config.clone().validate().unwrap());
        let raft = Raft::new(1, config, follower.clone(), group, Machine::default()).await.unwrap();
        if !raft.is_initialized().await.unwrap() {
            let voters = [1_u64, 2].map(|id| (id, NodeOf::<TypeConfig>::default()));
            raft.initialize(BTreeMap::from(voters)).await.unwrap();
        }
        until(|| {
            let metrics = raft.metrics().borrow_watched().clone();
            let applied = metrics.last_applied.map(|id| id.index);
            metrics.state.is_leader() && applied >= Some(1) && applied == metrics.last_log_index
        })
        .await;
        running_disk.abort();
        tokio::select! {
            written = raft.client_write(data.to_owned()) => panic!("without a sync: {written:?}"),
            () = until(|| follower.id_of(data).is_some()) => {}
        }
        (follower.id_of(data).unwrap(), disk.crash())
    })
}

fn reuses_a_log_id(config: &Config) -> bool {
    let (lost, disk) = lead_and_crash(&SimDisk::new(1), config, "before the crash");
    lead_and_crash(&disk, config, "after the crash").0 == lost
}

#[test]
fn with_our_config_a_restarted_leader_reuses_no_log_id() {
    assert!(!reuses_a_log_id(&ringwal_openraft::config()));
}

#[test]
fn with_the_default_config_a_restarted_leader_reuses_no_log_id() {
    assert!(!reuses_a_log_id(&Config::default()));
}
