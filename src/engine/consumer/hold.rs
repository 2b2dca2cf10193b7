//! Decides which segments a truncation must keep for consumers (C2, C3, C5 to C7).

use std::fs::{File, TryLockError};
use std::time::Duration;

use crate::engine::consumer::limits::bytes_after;
use crate::engine::consumer::moves::position_of;
use crate::engine::consumer::view::{ConsumedLog, View};
use crate::engine::read::tail::{Span, TailFrom};
use crate::error::Result;
use crate::format::Cursor;
use crate::io::Storage;
use crate::kind::Kind;
use crate::segment::end::Measure;
use crate::seq::Seq;

/// The number of attempts to lock the directory, a millisecond apart. Another program may lock it
/// too, so neither side waits longer. Without the lock, a new consumer can be lost at once.
const TRUNCATION_TRIES_MAX: u32 = 20;
const CONSUMER_TRIES_MAX: u32 = 2000;

/// Why a caller asks what the consumers release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Intent {
    Estimate,
    /// Like `Estimate`, for a compaction. If a consumer is open, only the records after this one
    /// count against its limits.
    Compact(Seq),
    /// The answer must still hold after a power loss (C3).
    Free,
    /// Like `Free`, for a store or streams that a full disk has stopped. The whole lag counts.
    Unblock,
}

/// How many of the oldest segments the consumers release.
#[derive(Debug)]
pub(crate) struct Released {
    pub(crate) segments: usize,
    /// A consumer that needs the next segment, if any segment is held.
    pub(crate) held_by: Option<String>,
}

impl Released {
    fn limit(&mut self, segments: usize, name: &str) {
        if segments < self.segments {
            self.segments = segments;
            self.held_by = Some(name.to_owned());
        }
    }
}

/// Which of `oldest`, the first segments of the log, no consumer needs.
pub(super) fn released(
    consumed: &ConsumedLog,
    oldest: &[Span],
    intent: Intent,
) -> Result<Released> {
    if oldest.is_empty() {
        return Ok(Released { segments: 0, held_by: None });
    }
    // Only a listing of the directory finds all cursors, and it takes longer with each segment that
    // a stopped consumer holds. If that consumer still holds the first one, no other matters.
    if intent != Intent::Unblock
        && let Some((name, cursor)) = consumed.last_holder()
    {
        let released = released_by(&[(name, Ok(cursor))], consumed, oldest, Intent::Estimate)?;
        if released.segments == 0 {
            return Ok(released);
        }
    }
    let mut cursors = consumed.dir.read_all()?;
    cursors.retain(|(_, read)| consumed.dir.may_hold(read));
    let released = released_by(&cursors, consumed, oldest, intent)?;
    if let Some(log) = &consumed.log {
        log.inner.holder.lock().clone_from(&released.held_by);
    }
    Ok(released)
}

/// The consumers for which a truncation would keep records up to `last`, each with the record after
/// which it needs all others.
pub(super) fn holders(consumed: &ConsumedLog, last: Seq) -> Result<Vec<(String, Seq)>> {
    let all = [Span { first_seq: Seq::FIRST, last_seq: last, bytes: 0 }];
    let mut holders = Vec::new();
    for named in consumed.dir.read_all()? {
        let released = released_by(std::slice::from_ref(&named), consumed, &all, Intent::Estimate);
        // Damage can hide whether a consumer is over its limits. A truncation then fails too.
        if released.is_ok_and(|it| it.held_by.is_none()) {
            continue;
        }
        let (name, cursor) = named;
        let kept = match (cursor, consumed.view(TailFrom::First)) {
            (Ok(cursor), Ok(view)) => view.last_released(&cursor),
            (Ok(cursor), Err(_)) => Seq::new(cursor.seq),
            (Err(_), _) => Seq::NONE,
        };
        holders.push((name, kept));
    }
    Ok(holders)
}

impl ConsumedLog {
    /// The consumer that held a segment at the last truncation, if its cursor can be read.
    pub(super) fn last_holder(&self) -> Option<(String, Cursor)> {
        let name = self.log.as_ref()?.inner.holder.lock().clone()?;
        self.dir.cursor(&name).ok()?.map(|cursor| (name, cursor))
    }
}

/// Which of `oldest` none of `cursors` needs.
fn released_by(
    cursors: &[(String, Result<Cursor>)],
    consumed: &ConsumedLog,
    oldest: &[Span],
    intent: Intent,
) -> Result<Released> {
    let mut released = Released { segments: oldest.len(), held_by: None };
    if cursors.is_empty() {
        return Ok(released);
    }
    let unneeded = oldest.last().expect("the caller has segments to free").last_seq;
    let view = consumed.view(TailFrom::First)?;
    let allowance = snapshot_allowance(&view, unneeded, &*consumed.dir.storage)?;
    let counted = if intent == Intent::Unblock { Seq::new(u64::MAX) } else { unneeded };
    let is_unlimited = consumed.is_unlimited()?;
    let mut relied_on = Vec::new();
    for (name, cursor) in cursors {
        let Ok(cursor) = cursor else {
            released.limit(0, name);
            continue;
        };
        let lag_bytes_max = cursor.lag_bytes_max.saturating_add(allowance);
        let spared_through = || match intent {
            Intent::Compact(seq) if seq.get() > cursor.seq && consumed.dir.may_be_open(name) => seq,
            _ => Seq::NONE,
        };
        let kept = match is_unlimited {
            true => Some(view.last_released(cursor)),
            false => {
                holds_after(&Cursor { lag_bytes_max, ..*cursor }, &view, counted, spared_through)?
            }
        };
        if let Some(kept) = kept {
            released.limit(oldest.partition_point(|span| span.last_seq <= kept), name);
            relied_on.push((name, cursor, kept));
        }
    }
    let last_freed = oldest[..released.segments].last().map_or(Seq::NONE, |span| span.last_seq);
    for (name, cursor, kept) in relied_on {
        assert!(last_freed <= kept, "C2: no record that a consumer holds is released");
        if matches!(intent, Intent::Free | Intent::Unblock)
            && released.segments > 0
            && consumed.dir.sync(name, cursor).is_err()
        {
            released.limit(0, name);
        }
    }
    // If a consumer's record is the last one to go, nobody can compare it later (C5).
    while let Some(last) = oldest[..released.segments].last() {
        let has_diverged = |(_, cursor): &&(String, Result<Cursor>)| {
            cursor.as_ref().is_ok_and(|cursor| {
                let position = position_of(cursor);
                let is_last = position.seq == last.last_seq && position.is_identified();
                is_last && !view.has_record_of(cursor)
            })
        };
        let Some((name, _)) = cursors.iter().find(has_diverged) else { break };
        released.segments -= 1;
        released.held_by = Some(name.clone());
    }
    Ok(released)
}

/// The bytes by which a consumer of a state machine may exceed its lag limit.
fn snapshot_allowance(view: &View, unneeded: Seq, storage: &dyn Storage) -> Result<u64> {
    if view.state.kind != Some(Kind::Machine) {
        return Ok(0);
    }
    // A snapshot can be larger than any lag limit, and the truncation follows it at once, so even a
    // consumer that was caught up would be lost. What the truncation keeps is that snapshot. It
    // counts twice, because the consumer may still be reading the previous one. Deriving it from
    // the segments gives a replica's consumers the same protection.
    let snapshot = bytes_after(unneeded, &view.tail.spans_after(unneeded, Measure::Length)?);
    // The size leaves out the snapshot's last padding, which the next record adds to a lag.
    Ok(snapshot.saturating_mul(2).saturating_add(storage.block_bytes()))
}

/// The part of [`snapshot_allowance`] that is known before a truncation, and the record at which
/// its snapshot was found; `None` if no snapshot is found after `seq`.
#[cfg(feature = "machine")]
pub(super) fn known_allowance(view: &View, seq: Seq, spans: &[Span]) -> Option<(Seq, u64)> {
    use crate::format::machine::{Body, Entry};
    /// The most segments to look at. Each costs a read.
    const PROBES_MAX: usize = 32;

    if view.state.kind != Some(Kind::Machine) {
        return None;
    }
    // Finding the end of a snapshot would take a scan of the log, but each chunk has its offset.
    // The chunks that begin a segment give a size that is too low, so a warning comes early.
    let later = spans.iter().rev().take_while(|span| span.first_seq > seq);
    later.take(PROBES_MAX).find_map(|span| {
        let record = view.tail.record_at(span.first_seq).ok()??;
        let Body::Chunk { offset, bytes } = Entry::parse(record.data())?.body else { return None };
        Some((span.first_seq, offset.saturating_add(bytes.len() as u64).saturating_mul(2)))
    })
}

/// Without the feature, no record can be recognized as part of a snapshot.
#[cfg(not(feature = "machine"))]
pub(super) fn known_allowance(_: &View, _: Seq, _: &[Span]) -> Option<(Seq, u64)> {
    None
}

/// The record after which the consumer holds all others; `None` if it is lost, or if it is over a
/// limit even with only the records after `spared_through`.
fn holds_after(
    cursor: &Cursor,
    view: &View,
    counted: Seq,
    spared_through: impl Fn() -> Seq,
) -> Result<Option<Seq>> {
    let is_lost = cursor.seq.saturating_add(1) < view.state.first_seq;
    if is_lost {
        return Ok(None);
    }
    let kept = view.last_released(cursor);
    if !view.is_over_limit(cursor, kept, counted)? {
        return Ok(Some(kept));
    }
    let spared = spared_through();
    let is_spared = spared.get() == u64::MAX
        || spared > kept && !view.is_over_limit(cursor, spared, counted)?;
    Ok(is_spared.then_some(kept))
}

/// An advisory lock on the log's directory, on Unix. A truncation holds it shared from before it
/// reads the cursors until it has written `state` (C6).
pub(crate) struct DirLock<'s>(Option<&'s dyn Storage>);

impl<'s> DirLock<'s> {
    pub(crate) fn for_truncation(storage: &'s dyn Storage) -> DirLock<'s> {
        DirLock::take(storage, File::try_lock_shared, TRUNCATION_TRIES_MAX)
    }

    /// Waits for the truncation that a log on another `Storage` has in progress.
    pub(super) fn for_consumer(storage: &'s dyn Storage) -> DirLock<'s> {
        DirLock::take(storage, File::try_lock, CONSUMER_TRIES_MAX)
    }

    #[allow(clippy::disallowed_methods, reason = "a file lock has no wait with a timeout")]
    fn take(
        storage: &'s dyn Storage,
        try_lock: fn(&File) -> Result<(), TryLockError>,
        tries: u32,
    ) -> DirLock<'s> {
        for dir in storage.dir_file().into_iter().cycle().take(tries as usize) {
            match try_lock(dir) {
                Ok(()) => return DirLock(Some(storage)),
                Err(TryLockError::WouldBlock) => {
                    std::thread::park_timeout(Duration::from_millis(1))
                }
                // The file system has no such locks.
                Err(TryLockError::Error(_)) => break,
            }
        }
        DirLock(None)
    }
}

impl Drop for DirLock<'_> {
    fn drop(&mut self) {
        // If unlocking fails, closing the directory releases the lock.
        let _unlocked = self.0.and_then(Storage::dir_file).map(File::unlock);
    }
}
