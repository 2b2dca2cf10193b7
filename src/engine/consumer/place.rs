//! Places a cursor, which is any move but a commit (C6).

use std::time::Duration;

use crate::engine::consumer::bookmark::Bookmark;
use crate::engine::consumer::cursor_file::CursorFile;
use crate::engine::consumer::hold::DirLock;
use crate::engine::consumer::moves::{cursor_at, position_of};
use crate::engine::consumer::view::{ConsumedLog, View};
use crate::engine::read::position::Position;
use crate::engine::read::tail::TailFrom;
use crate::error::{ConsumerError, Error, ReplicationError, Result};
use crate::format::{Comparison, Cursor, History, KnownCuts, Owner, State};
use crate::seq::Seq;

/// The most attempts to place a cursor while the log is truncated or cut.
const PLACEMENTS_MAX: usize = 8;

/// By default, a writer syncs a record within 200 ms, and proves that within another second.
const PROOF_WAIT: Duration = Duration::from_secs(3);

/// Where a cursor goes.
#[derive(Clone, Copy)]
pub(super) enum Place<'a> {
    Before(TailFrom),
    AfterBookmark { name: &'a str, bookmark: &'a Bookmark },
    AfterCopy { end: Position, history: &'a History },
}

/// Checks the place, stores `cursor` there, waits for a truncation in progress, and checks again.
/// Returns a view whose tail continues after the cursor.
pub(super) fn place(
    consumed: &ConsumedLog,
    file: &mut CursorFile,
    cursor: Cursor,
    to: Place<'_>,
) -> Result<View> {
    let stored = file.stored();
    let mut paused = None;
    let mut attempts = 0;
    loop {
        let (mut view, position) = locate(consumed, to, stored)?;
        let placed = moved(cursor, stored, to, position, consumed, &mut view)?;
        if file.stored() == Some(placed) {
            return Ok(view);
        }
        file.write(placed)?;
        drop(paused.take());
        let pause = pause_truncations(consumed);
        let state = view.current_state()?;
        attempts += 1;
        let holds = view.is_current(&state) && state.first_seq <= position.seq.next().get();
        if holds || attempts == PLACEMENTS_MAX {
            return Ok(view);
        }
        // Truncations stay paused during the next attempt. Otherwise a writer that truncates faster
        // than this finds the first record would win every race. Any other place stays lost.
        if let Place::Before(_) = to {
            paused = Some(pause);
        }
    }
}

/// The position of the place `to`, and a view whose tail continues after it.
pub(super) fn locate(
    consumed: &ConsumedLog,
    to: Place<'_>,
    stored: Option<Cursor>,
) -> Result<(View, Position)> {
    let (mut view, position) = match to {
        Place::Before(from) => {
            let view = consumed.view(from)?;
            let position = view.start()?;
            (view, position)
        }
        Place::AfterBookmark { name, bookmark } => {
            let mut view = consumed.view(TailFrom::First)?;
            let position = bookmark.find_in(name, &view)?;
            view.tail.seek(position.seq.next());
            (view, position)
        }
        Place::AfterCopy { end, history } => {
            (view_after_copy(consumed, end, history, stored)?, end)
        }
    };
    // A power cut must not keep a cursor or a bookmark, and lose the record that it names.
    if let Some(log) = consumed.log.as_ref().filter(|log| position.seq > log.durable_seq()) {
        log.flush()?;
    }
    // A bookmark and a copy already have their record, so refusing them would protect nothing.
    if matches!(to, Place::Before(_)) && !is_proven(consumed, &mut view, position.seq)? {
        await_proof(consumed, position.seq)?;
    }
    Ok((view, position))
}

/// Whether record `seq` is known to be durable.
fn is_proven(consumed: &ConsumedLog, view: &mut View, seq: Seq) -> Result<bool> {
    let State { first_seq, last_seq, .. } = view.state;
    // If damage has destroyed the other proofs, a consumer must still be able to go back.
    Ok(seq.get() <= last_seq.max(first_seq - 1)
        || seq <= view.tail.durable_seq()?
        || seq.get() <= consumed.stored().committed_seq(&view.state)?)
}

/// Waits briefly until the writer, which is another process, proves that record `seq` is durable.
fn await_proof(consumed: &ConsumedLog, seq: Seq) -> Result<()> {
    let wait = if consumed.stored().is_simulated() { Duration::ZERO } else { PROOF_WAIT };
    let mut tail = consumed.view(seq.into())?.tail;
    match tail.next_timeout(wait) {
        Ok(None) => Err(ConsumerError::NotDurable { seq, durable_seq: tail.durable_seq()? }.into()),
        // Only a durable record is reported as damaged, or freed.
        Ok(Some(_)) | Err(Error::Corrupt(_) | Error::Truncated { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// `cursor` at `position`. `stored` is what it replaces.
fn moved(
    mut cursor: Cursor,
    stored: Option<Cursor>,
    to: Place<'_>,
    position: Position,
    consumed: &ConsumedLog,
    view: &mut View,
) -> Result<Cursor> {
    let cuts = view.cuts();
    let trail = view.trail();
    let is_reset = match (to, stored.filter(|it| !it.is_of_copy())) {
        (Place::Before(_), _) => true,
        (Place::AfterCopy { .. }, _) => false,
        (Place::AfterBookmark { .. }, Some(own)) if position_of(&own) == position => {
            return Ok(Cursor { cuts, trail, ..cursor });
        }
        (Place::AfterBookmark { .. }, own) => {
            cursor.owner = cursor.owner.as_application();
            // A move forwards is the commit that a crash has prevented. Any other is a reset, which
            // the log's copies must not take for a stale position. Recovery takes a commit for
            // proof that its record was durable, and a mere `Position` need not be.
            own.is_none_or(|it| it.seq >= position.seq.get())
                || !is_proven(consumed, view, position.seq)?
        }
    };
    if is_reset {
        if let Some(stored) = stored {
            cursor.resets = stored.resets.saturating_add(u16::from(!stored.was_never_used()));
        }
        if let Owner::Application { placed_after } = &mut cursor.owner {
            *placed_after = Some(position.seq);
        }
    }
    Ok(cursor_at(cursor, position, cuts, trail))
}

/// Waits for the truncation in progress, which may not have seen a new cursor. The next one waits
/// for the result to be dropped.
fn pause_truncations(consumed: &ConsumedLog) -> impl Sized {
    match &consumed.log {
        Some(log) => (Some(log.inner.state()), None),
        None => (None, Some(DirLock::for_consumer(&*consumed.dir.storage))),
    }
}

/// A view whose tail continues a copy that ends at `after` and has the history `copy`, if that
/// record is in the log or was when the log freed it. `cursor` is the copy's consumer.
pub(super) fn view_after_copy(
    consumed: &ConsumedLog,
    after: Position,
    copy: &History,
    cursor: Option<Cursor>,
) -> Result<View> {
    // A cursor at exactly the copy's record can speak for a copy that has no history.
    let cursor = cursor.filter(|cursor| position_of(cursor) == after);
    // A copy without records has nothing that a cut could have replaced.
    let cuts = (!after.is_identified()).then_some(KnownCuts::All);
    let (mut view, comparison, state) = loop {
        if let Some(log) = &consumed.log {
            // Wait for a cut in progress.
            drop(log.inner.state());
        }
        let view = consumed.view(TailFrom::First)?;
        let comparison = match (view.compare(after, &copy.links(), cuts)?, cursor) {
            (Comparison::Unknown, Some(it)) => {
                view.compare(after, it.trail.links(), Some(it.cuts))?
            }
            (comparison, _) => comparison,
        };
        let state = view.current_state()?;
        if view.is_current(&state) {
            break (view, comparison, state);
        }
    };
    let seq = after.seq;
    let first_seq = Seq::new(state.first_seq);
    let last_common = comparison.last_common(seq);
    let next_seq = last_common.unwrap_or(seq).next();
    let error = match (view.history.superseded_after(copy, seq), comparison) {
        // Without a known common record, the rows below refuse the log as well.
        (Some(_), _) if last_common.is_some() => ReplicationError::Superseded { last_common },
        // This outranks a gap, whose advice is to discard the copy.
        (_, Comparison::Diverged(_)) => ReplicationError::Diverged { seq, last_common },
        (_, Comparison::Unknown) if seq >= first_seq => {
            ReplicationError::Diverged { seq, last_common }
        }
        (_, Comparison::Prefix) if next_seq >= first_seq => {
            view.tail.seek(next_seq);
            view.tail.borrow_files();
            view.tail.close_file();
            // A copy that lags can catch up only if the writer caches its batches from now on.
            view.tail.announce();
            return Ok(view);
        }
        (_, Comparison::Cut(seq)) if next_seq >= first_seq => ReplicationError::Rewound { seq },
        _ => ReplicationError::Gap { next_seq, first_seq },
    };
    Err(error.into())
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::io::StdStorage;
    use crate::io::hooked::{Hooked, Point};
    use crate::shard::ShardId;
    use crate::{ConsumerOptions, Consumers, Log};

    #[test]
    fn a_new_cursor_catches_up_with_a_writer_that_truncates_at_every_read() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        let mut file = log.consumers().0.dir.lock("new", true).unwrap();
        let (writer, probe) = (log.clone(), std::fs::File::open(dir.path()).unwrap());
        // The writer truncates whenever it need not wait for the consumer.
        let storage = Hooked::new(StdStorage::new(dir.path()), move |point| {
            let is_read = matches!(point, Point::AfterRead(name, _) if name.ends_with(".seg"));
            if is_read && probe.try_lock_shared().is_ok() {
                probe.unlock().unwrap();
                let seq = writer.append("freed").unwrap();
                writer.rotate().unwrap();
                writer.append("kept").unwrap();
                writer.truncate_before(seq.next()).unwrap();
            }
        });
        let consumed = Consumers::of_files(Arc::new(storage), ShardId::SINGLE).0;
        let cursor = ConsumerOptions::new().applied_to(None);
        log.append("first").unwrap();
        place(&consumed, &mut file, cursor, Place::Before(TailFrom::First)).unwrap();
        drop(file);
        assert!(log.first_seq() > Seq::FIRST, "the first attempt lost its race");
        assert_eq!(log.consumer("new").unwrap().next_seq(), log.first_seq());
    }
}
