//! Reads the entries and the vote of a group, for replication and apply tasks.

use std::fmt::{self, Debug};
use std::io;
use std::marker::PhantomData;
use std::ops::RangeBounds;

use openraft::alias::{AsyncRuntimeOf, LogIdOf, VoteOf};
use openraft::async_runtime::AsyncRuntime;
use openraft::entry::RaftEntry;
use openraft::storage::RaftLogReader;
use openraft::{OptionalSend, RaftTypeConfig};
use ringwal::streams::{Entries, Stream};

use crate::codec::{HardState, decode, io_error};

/// The approximate size limit of one read. openraft requests long ranges for a lagging follower,
/// and asks again for the rest.
const ANSWER_BYTES: usize = 4 << 20;

/// Reads the log of a group, including entries that are not durable yet. Cloning is cheap.
pub struct GroupReader<C> {
    stream: Stream,
    _types: PhantomData<fn() -> C>,
}

impl<C: RaftTypeConfig> GroupReader<C> {
    pub(crate) fn new(stream: &Stream) -> GroupReader<C> {
        GroupReader { stream: stream.clone(), _types: PhantomData }
    }

    /// The log id of the last entry, if there is one.
    pub(crate) async fn last_log_id(&self) -> io::Result<Option<LogIdOf<C>>> {
        let range = self.stream.range().map_err(io_error)?;
        let last = self.read(range.end.saturating_sub(1).., usize::MAX).await?;
        Ok(last.last().map(|entry| {
            let (leader, index) = entry.log_id_parts();
            LogIdOf::<C>::new(leader.clone(), index)
        }))
    }

    /// The entries of a range, up to the one that reaches `bytes_max`.
    async fn read(
        &self,
        range: impl RangeBounds<u64>,
        bytes_max: usize,
    ) -> io::Result<Vec<C::Entry>> {
        let entries = self.stream.entries(range).map_err(io_error)?;
        if entries.are_recent() {
            return decode_all(entries, bytes_max);
        }
        AsyncRuntimeOf::<C>::spawn_blocking(move || decode_all(entries, bytes_max)).await?
    }
}

fn decode_all<E: serde::de::DeserializeOwned>(
    entries: Entries,
    bytes_max: usize,
) -> io::Result<Vec<E>> {
    let mut decoded = Vec::new();
    let mut bytes = 0;
    for entry in entries {
        let entry = entry.map_err(io_error)?;
        decoded.push(decode(entry.data(), "an entry of a group")?);
        bytes += entry.data().len();
        if bytes >= bytes_max {
            break;
        }
    }
    Ok(decoded)
}

impl<C: RaftTypeConfig> RaftLogReader<C> for GroupReader<C> {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<C::Entry>> {
        self.read(range, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<C::Entry>> {
        self.read(start..end, ANSWER_BYTES).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<C>>> {
        Ok(HardState::<C>::parse(&self.stream.meta().map_err(io_error)?)?.vote)
    }
}

impl<C> Clone for GroupReader<C> {
    fn clone(&self) -> GroupReader<C> {
        GroupReader { stream: self.stream.clone(), _types: PhantomData }
    }
}

impl<C> fmt::Debug for GroupReader<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupReader").field("id", self.stream.id()).finish_non_exhaustive()
    }
}
