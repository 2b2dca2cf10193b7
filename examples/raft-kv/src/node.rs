//! One node: its log, its Raft, its HTTP server.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use openraft::async_runtime::WatchReceiver;
use openraft::{BasicNode, Config, Raft, SnapshotPolicy};
use ringwal::streams::Streams;
use ringwal_openraft::RaftLogs;
use tokio::net::TcpListener;

use crate::Failure;
use crate::http::{App, router};
use crate::machine::{Machine, SNAPSHOT_BYTES_MAX};
use crate::network::Peers;

/// The one group of this store.
const GROUP: u64 = 0;

#[derive(Args)]
pub struct NodeArgs {
    /// The id of this node: the position of its address in --peers, from 1
    #[arg(long)]
    pub id: u64,
    /// The directory for its log
    #[arg(long)]
    pub dir: PathBuf,
    /// The addresses of all nodes, this one too
    #[arg(long, value_delimiter = ',', required = true)]
    pub peers: Vec<String>,
}

/// Runs until Ctrl-C, or until the log fails. A node that continued from memory could vote twice.
pub async fn run(args: NodeArgs) -> Result<(), Failure> {
    let place = args.id.checked_sub(1).and_then(|at| args.peers.get(usize::try_from(at).ok()?));
    let addr = place.ok_or_else(|| format!("there is no address for node {}", args.id))?;

    let streams = Streams::builder(&args.dir);
    let streams = streams.record_bytes_max(SNAPSHOT_BYTES_MAX).open()?;
    let logs = RaftLogs::new(streams);
    let recovery = logs.streams().recovery();
    eprintln!("node {} on {addr}: {:?}, {} records", args.id, recovery.verdict, recovery.records);
    let machine = Machine::open(logs.streams().clone())?;
    let config = Config {
        heartbeat_interval: 150,
        election_timeout_min: 600,
        election_timeout_max: 1200,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(2000),
        max_in_snapshot_log_to_keep: 500,
        ..ringwal_openraft::config()
    };
    let (config, group) = (Arc::new(config.validate()?), logs.group(GROUP)?);
    let raft = Raft::new(args.id, config, Peers::default(), group, machine.clone()).await?;

    let listener = TcpListener::bind(addr).await?;
    let server = axum::serve(listener, router(App { raft: raft.clone(), machine }));
    if args.id == 1 && !raft.is_initialized().await? {
        let members = (1..).zip(args.peers.iter().map(BasicNode::new));
        raft.initialize(members.collect::<BTreeMap<u64, _>>()).await?;
    }
    tokio::select! {
        ended = server => ended?,
        failure = failure_of(&raft) => return Err(format!("node {}: {failure}", args.id).into()),
        _ = tokio::signal::ctrl_c() => raft.shutdown().await?,
    }
    Ok(logs.close()?)
}

/// Returns when Raft has stopped because of its log or its state machine.
async fn failure_of(raft: &Raft<crate::TypeConfig, Machine>) -> String {
    let mut metrics = raft.metrics();
    loop {
        if let Err(fatal) = &metrics.borrow_watched().running_state {
            return fatal.to_string();
        }
        if metrics.changed().await.is_err() {
            return "Raft has stopped".into();
        }
    }
}
