//! The log store of a Raft cluster: openraft's
//! [`RaftLogStorage`](openraft::storage::RaftLogStorage) on [`ringwal::streams`].
//!
//! All groups of a node are streams of one log, so their appends and votes share each sync.
//!
//! ```
//! use openraft::storage::{RaftLogReader, RaftLogStorage};
//! use openraft::vote::RaftVote;
//! use ringwal_openraft::RaftLogs;
//!
//! openraft::declare_raft_types!(pub TypeConfig: D = String, R = String);
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let dir = tempfile::tempdir()?;
//! let logs = RaftLogs::open(dir.path().join("raft"))?; // one for the node
//! let mut group = logs.group::<TypeConfig>(7)?; // one for each group: give it to `Raft::new`
//!
//! let vote = openraft::Vote::new(3, 1);
//! group.save_vote(&vote).await?; // durable now
//! drop(group);
//!
//! let mut group = logs.group::<TypeConfig>(7)?;
//! assert_eq!(group.get_log_reader().await.read_vote().await?, Some(vote));
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! 1. A vote, a truncation or a purge is durable when its call returns, so the state machine may
//!    keep its data outside the log. Saving an older vote is an error.
//! 2. Entries are readable when `append` returns. They and all earlier writes are durable when the
//!    callback reports `Ok`. If `append` returns `Ok`, the callback runs exactly once, even if the
//!    write then fails. If `append` returns an error, the callback does not run.
//! 3. There are no holes: an entry whose index does not follow the last one is an error.
//! 4. Votes, entries, truncations and purges form one sequence on disk. A crash keeps a prefix of
//!    it that includes every acknowledged write.
//! 5. After the first failed write or sync, every call fails with that cause, and openraft stops
//!    the node. Reopening the log recovers what is on disk.
//!
//! `save_committed` returns before its write, which becomes durable with the next sync.
//!
//! # Requirements
//!
//! openraft 0.10, from 0.10.2 on, with its `serde` feature. Entries are stored as MessagePack with
//! named fields, so the application's data may gain fields with `#[serde(default)]`.

mod codec;
mod group;
mod logs;
mod reader;

pub use group::GroupLog;
pub use logs::RaftLogs;
pub use reader::GroupReader;

/// openraft's default [`Config`](openraft::Config), except that a restarted leader must win an
/// election: `enable_leader_restore` is `Some(false)`.
///
/// openraft's default is safe too. This one does not rely on openraft to keep a restarted leader
/// from reusing the log ids of entries that it had sent but not synced. Followers take equal ids
/// for equal entries, so the replicas would then differ without an error.
///
/// ```
/// let config = openraft::Config { heartbeat_interval: 100, ..ringwal_openraft::config() };
/// assert_eq!(config.validate()?.enable_leader_restore, Some(false));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn config() -> openraft::Config {
    openraft::Config { enable_leader_restore: Some(false), ..openraft::Config::default() }
}
