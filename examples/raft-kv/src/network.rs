//! How nodes call each other: MessagePack over HTTP.

use std::future::Future;

use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, VoteRequest,
    VoteResponse,
};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::TypeConfig;
use crate::machine::SnapshotBytes;

/// Makes a [`Peer`] for each other node.
#[derive(Clone, Default)]
pub struct Peers(reqwest::Client);

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, _id: u64, node: &BasicNode) -> Peer {
        Peer { client: self.0.clone(), addr: node.addr.clone() }
    }
}

/// Another node.
pub struct Peer {
    client: reqwest::Client,
    addr: String,
}

impl Peer {
    /// Calls it. Whatever goes wrong, openraft tries again later.
    async fn call<T: DeserializeOwned>(
        &self,
        name: &str,
        request: &impl Serialize,
        option: &RPCOption,
    ) -> Result<T, Unreachable<TypeConfig>> {
        let body = rmp_serde::to_vec_named(request).map_err(|error| Unreachable::new(&error))?;
        let post = self.client.post(format!("http://{}/raft/{name}", self.addr));
        let sent = post.timeout(option.hard_ttl()).body(body).send();
        let answer = sent.await.and_then(|answer| answer.error_for_status());
        let answer = answer.map_err(|error| Unreachable::new(&error))?;
        let bytes = answer.bytes().await.map_err(|error| Unreachable::new(&error))?;
        rmp_serde::from_slice(&bytes).map_err(|error| Unreachable::new(&error))
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotBytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let result: StreamAppendResult<TypeConfig> = self.call("append", &request, &option).await?;
        Ok(result.map_err(Into::into))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(self.call("vote", &request, &option).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotBytes>,
        _cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let request = (vote, snapshot.meta, snapshot.snapshot.to_vec());
        Ok(self.call("snapshot", &request, &option).await?)
    }
}
