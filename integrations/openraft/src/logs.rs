//! `RaftLogs`: the logs of all groups of a node.

use std::collections::HashSet;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use openraft::RaftTypeConfig;
use ringwal::Durability;
use ringwal::streams::{StreamId, Streams};

use crate::GroupLog;
use crate::codec::io_error;

/// The logs of all Raft groups of a node, in one directory. A handle is cheap to clone.
///
/// ```
/// use ringwal_openraft::RaftLogs;
///
/// openraft::declare_raft_types!(pub TypeConfig: D = String, R = String);
///
/// let dir = tempfile::tempdir()?;
/// let logs = RaftLogs::open(dir.path().join("raft"))?;
/// let group = logs.group::<TypeConfig>(7)?;
/// assert!(logs.group::<TypeConfig>(7).is_err(), "it has one writer");
/// drop(group);
/// logs.close()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct RaftLogs {
    streams: Streams,
    open: Arc<Mutex<HashSet<u64>>>,
}

impl RaftLogs {
    /// Opens the logs in `dir`, or creates them there. A node that starts empty by mistake can vote
    /// twice, so after its first start, pass [`new`](Self::new) streams that were opened with
    /// [`create_if_missing(false)`](ringwal::streams::StreamsBuilder::create_if_missing).
    ///
    /// # Errors
    ///
    /// As [`Streams::open`]: among others, when another process has them open, or when the
    /// directory has another kind of log.
    pub fn open(dir: impl AsRef<Path>) -> io::Result<RaftLogs> {
        Ok(RaftLogs::new(Streams::open(dir).map_err(io_error)?))
    }

    /// Uses streams that were opened with custom options. Each group is the stream with its number;
    /// the application may use named streams. Votes and entries are synced regardless of the
    /// durability of `streams`.
    pub fn new(streams: Streams) -> RaftLogs {
        RaftLogs { streams: streams.at(Durability::Synced), open: Arc::default() }
    }

    /// The log store of one group, for [`Raft::new`](openraft::Raft::new). It begins with its first
    /// vote or entry.
    ///
    /// # Errors
    ///
    /// [`ResourceBusy`](io::ErrorKind::ResourceBusy) while another store of this group exists: two
    /// nodes that vote for one group from one log would break Raft. Any other error is the log's.
    pub fn group<C: RaftTypeConfig>(&self, id: u64) -> io::Result<GroupLog<C>> {
        let stream = self.streams.stream(id).map_err(io_error)?;
        let lease = self.lease(id)?;
        Ok(GroupLog::new(self.streams.clone(), stream, lease))
    }

    /// The groups that have a vote, entries, or purged ones, in ascending order.
    ///
    /// # Errors
    ///
    /// If the log is closed or has failed.
    pub fn groups(&self) -> io::Result<Vec<u64>> {
        let ids = self.streams.ids().map_err(io_error)?.into_iter();
        let numbers = ids.filter_map(|id| match id {
            StreamId::Number(id) => Some(id),
            StreamId::Name(_) => None,
        });
        Ok(numbers.collect())
    }

    /// Deletes a group with its vote, and returns when that is durable. A node that has voted in
    /// the group must not come back to it under the same node id: it could vote again.
    ///
    /// # Errors
    ///
    /// [`NotFound`](io::ErrorKind::NotFound) if there is no such group,
    /// [`ResourceBusy`](io::ErrorKind::ResourceBusy) while a store of it exists. Any other error is
    /// the log's.
    pub fn delete(&self, id: u64) -> io::Result<()> {
        // This fails in a forked child, which must not take the lock of the leases.
        self.streams.stream(id).map_err(io_error)?;
        let _lease = self.lease(id)?;
        let group = self.streams.at(Durability::Synced).find(id).map_err(|error| match error {
            ringwal::Error::NoStream { .. } => {
                io::Error::new(io::ErrorKind::NotFound, format!("there is no group {id}"))
            }
            error => io_error(error),
        })?;
        group.delete().map_err(io_error)
    }

    /// The underlying streams, for their metrics, backend and recovery report.
    pub fn streams(&self) -> &Streams {
        &self.streams
    }

    /// Makes everything durable and closes the log, for all groups.
    ///
    /// # Errors
    ///
    /// As [`Streams::close`].
    pub fn close(&self) -> io::Result<()> {
        self.streams.close().map_err(io_error)
    }

    fn lease(&self, id: u64) -> io::Result<Lease> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        match open.insert(id) {
            true => Ok(Lease { id, open: Arc::clone(&self.open), process_id: std::process::id() }),
            false => Err(io::Error::new(
                io::ErrorKind::ResourceBusy,
                format!("group {id} has a log store already; drop that one first"),
            )),
        }
    }
}

/// Exclusive write access to a group.
#[derive(Debug)]
pub(crate) struct Lease {
    id: u64,
    open: Arc<Mutex<HashSet<u64>>>,
    process_id: u32,
}

impl Drop for Lease {
    fn drop(&mut self) {
        // In a forked child, the lock may be held forever.
        if self.process_id != std::process::id() {
            return;
        }
        self.open.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.id);
    }
}
