//! The HTTP API for clients and peers.
//!
//! | request | answer |
//! |---|---|
//! | `PUT /kv/KEY` with the value | 204 when a majority has it on disk |
//! | `GET /kv/KEY` | the value, never an old one; 404 if there is none |
//! | `GET /kv` | all keys and values, as JSON |
//! | `POST /raft/NAME` | for other nodes |
//!
//! A follower redirects clients to the leader (307), or returns 503 if there is none.

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post, put};
use openraft::alias::{SnapshotMetaOf, SnapshotOf, VoteOf};
use openraft::errors::{ForwardToLeader, RaftError};
use openraft::raft::StreamAppendError;
use openraft::{Raft, ReadPolicy, TryAsRef};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::TypeConfig;
use crate::machine::{Machine, SNAPSHOT_BYTES_MAX, Set, SnapshotBytes};

/// The longest value. An entry has to fit into a record of every node.
const VALUE_BYTES_MAX: usize = 1 << 20;

#[derive(Clone)]
pub struct App {
    pub raft: Raft<TypeConfig, Machine>,
    pub machine: Machine,
}

pub fn router(app: App) -> Router {
    Router::new()
        .route("/kv", get(read_all))
        .route("/kv/{key}", put(write).get(read).layer(DefaultBodyLimit::max(VALUE_BYTES_MAX)))
        .route("/raft/append", post(append))
        .route("/raft/vote", post(vote))
        .route("/raft/snapshot", post(snapshot))
        // A snapshot comes as one request.
        .layer(DefaultBodyLimit::max(SNAPSHOT_BYTES_MAX))
        .with_state(app)
}

async fn write(
    State(app): State<App>,
    uri: Uri,
    Path(key): Path<String>,
    value: String,
) -> Response {
    match app.raft.client_write(Set { key, value }).await {
        Ok(_) => StatusCode::NO_CONTENT.into_response(),
        Err(error) => elsewhere(&error, uri.path()),
    }
}

async fn read(State(app): State<App>, uri: Uri, Path(key): Path<String>) -> Response {
    if let Err(error) = app.raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
        return elsewhere(&error, uri.path());
    }
    match app.machine.state().values.get(&key) {
        Some(value) => value.clone().into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

async fn read_all(State(app): State<App>, uri: Uri) -> Response {
    match app.raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
        Ok(_) => Json(&app.machine.state().values).into_response(),
        Err(error) => elsewhere(&error, uri.path()),
    }
}

/// Sends a client to the leader, if one is known.
fn elsewhere<E>(error: &RaftError<TypeConfig, E>, path: &str) -> Response
where
    E: std::error::Error + TryAsRef<ForwardToLeader<TypeConfig>>,
{
    match error.forward_to_leader().and_then(|forward| forward.leader_node.as_ref()) {
        Some(leader) => {
            let location = format!("http://{}{path}", leader.addr);
            (StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, location)]).into_response()
        }
        None => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")).into_response(),
    }
}

async fn append(State(app): State<App>, body: Bytes) -> Response {
    let append = async |request| {
        // Only this form of the result can be serialized.
        let result = app.raft.append_entries(request).await;
        result.map(|result| result.map_err(StreamAppendError::<TypeConfig>::from))
    };
    answer(body, append).await
}

async fn vote(State(app): State<App>, body: Bytes) -> Response {
    answer(body, async |request| app.raft.vote(request).await).await
}

async fn snapshot(State(app): State<App>, body: Bytes) -> Response {
    type Sent = (VoteOf<TypeConfig>, SnapshotMetaOf<TypeConfig>, Vec<u8>);
    let install = async |(vote, meta, bytes): Sent| {
        let snapshot = SnapshotBytes::from(bytes);
        let snapshot = SnapshotOf::<TypeConfig, SnapshotBytes> { meta, snapshot };
        app.raft.install_full_snapshot(vote, snapshot).await
    };
    answer(body, install).await
}

/// Answers another node, or says 503 if this one has stopped.
async fn answer<Q: DeserializeOwned, A: Serialize, E: std::fmt::Display>(
    body: Bytes,
    call: impl AsyncFnOnce(Q) -> Result<A, E>,
) -> Response {
    let request = match rmp_serde::from_slice(&body) {
        Ok(request) => request,
        Err(error) => return (StatusCode::BAD_REQUEST, error.to_string()).into_response(),
    };
    match call(request).await {
        Ok(answer) => match rmp_serde::to_vec_named(&answer) {
            Ok(bytes) => bytes.into_response(),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        },
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()).into_response(),
    }
}
