//! Finds the consumer that holds the space of a full disk, so that the error can name it.
//!
//! The name is looked up when the disk refuses, because one that a truncation has noted may be out
//! of date, and there may have been no truncation. The lookup reads only cursor files, and takes no
//! lock. It names no consumer that may be over a limit, and so may hold nothing, because following
//! the advice discards records.

use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};

use crate::clock::Clock;
use crate::engine::commit::committer::ExplainFullDisk;
use crate::engine::consumer::cursor_file::CursorDir;
use crate::engine::consumer::limits::{bytes_after, counted_after};
use crate::engine::consumer::registry::Consumers;
use crate::engine::consumer::unlimited;
use crate::engine::options::LogOptions;
use crate::engine::read::tail::Span;
use crate::engine::recovery::SegmentInfo;
use crate::error::shortage::{Holder, add_holder};
use crate::error::{Error, Result};
use crate::format::Cursor;
use crate::io::Storage;
use crate::seq::Seq;
use crate::shard::ShardId;

/// Names the holder in the refusals of an open log.
#[derive(Debug)]
pub(crate) struct HolderSearch {
    /// Readers keep the committer after a close, and must not keep the directory open through it.
    storage: Weak<dyn Storage>,
    shard: ShardId,
    is_spool: bool,
    /// The consumers when the disk first refused. A listing for each refusal would be too slow.
    names: Vec<String>,
}

impl HolderSearch {
    pub(crate) fn new(storage: &Arc<dyn Storage>, options: &LogOptions) -> HolderSearch {
        HolderSearch {
            storage: Arc::downgrade(storage),
            shard: options.shard,
            is_spool: options.retention.refuse_when_full,
            names: Vec::new(),
        }
    }
}

impl ExplainFullDisk for HolderSearch {
    fn explain(&mut self, error: Error, segments: &[SegmentInfo], is_repeated: bool) -> Error {
        let Some(storage) = self.storage.upgrade() else { return error };
        let dir = CursorDir::new(storage, self.shard);
        if !is_repeated {
            self.names = dir.names().unwrap_or_default();
        }
        let span =
            |&SegmentInfo { first_seq, last_seq, bytes, .. }| Span { first_seq, last_seq, bytes };
        let sealed: Vec<_> =
            segments.iter().take_while(|it| it.last_seq != Seq::NONE).map(span).collect();
        with_holder(error, holder(&dir, self.names.clone(), &sealed, self.is_spool))
    }
}

impl Consumers {
    /// The consumer that a full disk would name, and the bytes that it holds, in a log whose
    /// segments have these records and sizes. For `ringwal stat`; not stable.
    #[doc(hidden)]
    pub fn holder_of(
        &self,
        segments: impl Iterator<Item = (RangeInclusive<Seq>, u64)>,
    ) -> Result<Option<(String, u64)>> {
        let span = |(records, bytes): (RangeInclusive<Seq>, u64)| Span {
            first_seq: *records.start(),
            last_seq: *records.end(),
            bytes,
        };
        let spans: Vec<_> = segments.map(span).collect();
        let found = holder(&self.0.dir, self.0.dir.names()?, &spans, false)?;
        Ok(found.map(|holder| (holder.name, holder.bytes)))
    }

    /// Adds to the `error` of a replica's full disk the consumer that needs the first of `oldest`.
    /// If `leader_holds`, that may be one of the leader's.
    pub(crate) fn explain_full_disk(
        &self,
        error: Error,
        oldest: &[Span],
        leader_holds: bool,
    ) -> Error {
        let holder_in = |dir: &CursorDir| holder(dir, dir.names()?, oldest, false);
        match holder_in(&self.0.dir) {
            Ok(None) if leader_holds => with_holder(error, holder_in(&self.0.dir.of_leader())),
            own => with_holder(error, own),
        }
    }
}

fn with_holder(mut error: Error, holder: Result<Option<Holder>>) -> Error {
    // If the search has failed, the error is still true without a name.
    if let Ok(Some(holder)) = holder
        && let Error::Io { source, .. } | Error::NoSpace { source, .. } = &mut error
    {
        add_holder(source, holder);
    }
    error
}

/// Of the consumers `names` that keep the first of `oldest`, the one that is furthest behind.
fn holder(
    dir: &CursorDir,
    names: Vec<String>,
    oldest: &[Span],
    is_spool: bool,
) -> Result<Option<Holder>> {
    let ([first, ..], [_, ..]) = (oldest, &names[..]) else { return Ok(None) };
    let is_unlimited = is_spool || unlimited::exists(&*dir.storage, dir.shard)?;
    let holds = |cursor: &Cursor| {
        let kept = Seq::new(cursor.seq);
        let is_lost = kept.next() < first.first_seq;
        kept < first.last_seq && (is_unlimited || !is_lost && is_surely_within(cursor, oldest))
    };
    let cursors = dir.read_each(names)?.into_iter().filter(|(_, read)| dir.may_hold(read));
    let holders = cursors.filter_map(|(name, read)| match read {
        Ok(cursor) => holds(&cursor).then_some((Seq::new(cursor.seq), name)),
        Err(_) => Some((Seq::NONE, name)),
    });
    Ok(holders.min().map(|(kept, name)| Holder {
        name,
        bytes: bytes_after(kept, oldest),
        dir: dir.storage.dir().to_path_buf(),
        shard: dir.shard.get(),
    }))
}

/// Whether `cursor` is within its limits even without the allowances that need a view of the log.
fn is_surely_within(cursor: &Cursor, spans: &[Span]) -> bool {
    let idle_nanos = Clock::start().now_nanos().saturating_sub(cursor.committed_nanos);
    bytes_after(counted_after(cursor, Seq::new(cursor.seq)), spans) <= cursor.lag_bytes_max
        && idle_nanos <= cursor.idle_nanos_max
}
