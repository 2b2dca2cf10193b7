//! Encodes entries and group metadata, and converts errors for openraft.

use std::io;

use openraft::RaftTypeConfig;
use openraft::alias::{LogIdOf, VoteOf};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The state of a group other than its entries, stored as the metadata of its stream.
#[derive(Debug, Deserialize, Serialize)]
#[serde(bound = "")]
pub(crate) struct HardState<C: RaftTypeConfig> {
    pub(crate) vote: Option<VoteOf<C>>,
    /// The last entry that was purged.
    pub(crate) purged: Option<LogIdOf<C>>,
    pub(crate) committed: Option<LogIdOf<C>>,
}

impl<C: RaftTypeConfig> HardState<C> {
    /// Empty metadata is the state of a new group.
    pub(crate) fn parse(meta: &[u8]) -> io::Result<HardState<C>> {
        match meta {
            [] => Ok(HardState { vote: None, purged: None, committed: None }),
            meta => decode(meta, "the vote of a group"),
        }
    }
}

pub(crate) fn encode(value: &impl Serialize) -> io::Result<Vec<u8>> {
    // Named fields let a later version of the application add fields.
    rmp_serde::to_vec_named(value)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
}

/// Decodes verified bytes. This fails if the application's types changed, or if the stream is not a
/// Raft group.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8], what: &str) -> io::Result<T> {
    rmp_serde::from_slice(bytes).map_err(|error| {
        let reason = format!("{what} is not of this application's types: {error}");
        io::Error::new(io::ErrorKind::InvalidData, reason)
    })
}

/// Wraps an error of the log, which stays reachable as the source.
pub(crate) fn io_error(error: ringwal::Error) -> io::Error {
    io::Error::other(error)
}

/// Rejects a call before anything was changed.
pub(crate) fn refused(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, reason)
}
