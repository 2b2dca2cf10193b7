//! Finds the records at which a restore ends, or an excerpt begins.
//!
//! One search serves both times. So an excerpt from a time begins with the first batch that a
//! restore to the moment before it leaves out.

use ringwal::Seq;
use ringwal::replication::{Batches, RetentionPoint};

use crate::clock::skew;
use crate::dating::{Bound, Dating};
use crate::download::Dated;
use crate::entry::Header;
use crate::error::{Error, Result};
use crate::history::History;
use crate::store::Archive;
use crate::target::Target;

/// The last record of a restore.
pub(crate) struct End {
    pub(crate) seq: Seq,
    pub(crate) time_nanos: u64,
    /// The retention points to try, in order.
    pub(crate) points: Vec<Option<RetentionPoint>>,
}

/// The end of the last batch within `target`.
pub(crate) async fn end_at(history: &History, floor: u64, target: Target) -> Result<End> {
    let last_seq = history.end.last.seq();
    match target {
        Target::Seq(seq) if seq > last_seq => Err(history
            .not_restorable("ends before that record, so omit --to-seq to restore all of it")),
        Target::Seq(seq) if seq < last_seq => {
            let (at, entry) = history.locate(seq.next()).await?;
            end_in(history, at, &entry, |last_seq, _| last_seq <= seq).await
        }
        Target::TimeNanos(time) => end_at_time(history, floor, time, Bound::End).await,
        _ => latest(history, floor).await,
    }
}

/// The first record of the first batch that is not earlier than `time`.
pub(crate) async fn start_at_time(history: &History, floor: u64, time: u64) -> Result<Seq> {
    let before = match time.checked_sub(1) {
        Some(time) => end_at_time(history, floor, time, Bound::Start).await?.seq,
        None => Seq::NONE,
    };
    if before == history.end.last.seq() {
        return Err(too_late(history, Bound::Start));
    }
    Ok(before.next())
}

fn too_late(history: &History, bound: Bound) -> Error {
    history.not_restorable(match bound {
        Bound::Start => "has no batch as late as --from-time, so choose an earlier time",
        Bound::End => "has no batch as late as that time, so omit --to-time to restore all of it",
    })
}

fn too_early(history: &History, bound: Bound) -> Error {
    match bound {
        Bound::Start => history.not_restorable(
            "may lack records from --from-time on, because it begins later or was pruned there, \
             so pass its first record as --from-seq",
        ),
        Bound::End => history.too_early(),
    }
}

async fn latest(history: &History, floor: u64) -> Result<End> {
    let end = &history.end;
    let mut points = vec![history.end.point.clone()];
    if floor > 1 {
        // If the next entry is lost, a prune may have kept only what that entry's point needs.
        let next = history.archive.header_in_floor(floor, end.number + 1).await?;
        let follows = |it: &Header| it.previous_digest == end.digest && it.timeline == end.timeline;
        points.extend(next.filter(follows).map(|next| next.point));
    }
    Ok(End { seq: end.last.seq(), time_nanos: end.last.time_nanos(), points })
}

async fn end_at_time(history: &History, floor: u64, time: u64, bound: Bound) -> Result<End> {
    // A clock that was ahead makes early batches look later than the target, and the search could
    // stop at one. So it first passes every batch in doubt. If it then ends at a batch that is not
    // in doubt, all earlier ones precede the target, whatever their times say.
    let mut dating = Dating::of(history, time, bound).await?;
    let mut found = search(history, floor, &dating).await;
    let mut is_in_doubt = dating.take_doubt();
    if let Ok((end, _)) = &found {
        dating.time(end.seq, end.time_nanos);
        is_in_doubt = dating.take_doubt();
    }
    dating.is_lenient = false;
    if is_in_doubt {
        found = search(history, floor, &dating).await;
    }
    // So far, the search has passed the batches without a clock, which precede all others. They
    // matter only if it has found no end after them.
    if !found.as_ref().is_ok_and(|(end, _)| dating.has_clock(end.seq))
        && dating.order_undated(history).await?
    {
        found = search(history, floor, &dating).await;
    }
    if is_in_doubt {
        dating.warn(&history.archive);
    }
    let (end, entry) = found?;
    entry.inspect(|entry| warn_of_clock(&history.archive, &dating, entry));
    Ok(end)
}

/// The end at the target, and the entry that decided it.
async fn search(history: &History, floor: u64, dating: &Dating) -> Result<(End, Option<Dated>)> {
    let time = dating.target_nanos;
    let last_time = dating.time_at(history.end.last);
    if time > last_time {
        return Err(too_late(history, dating.bound));
    } else if time == last_time {
        return Ok((latest(history, floor).await?, None));
    }
    let was_stored = |it: &Dated| dating.was_stored(it);
    let is_later = |it: &Dated| dating.time_at(it.header.last) > time;
    for (at, span) in history.spans.iter().enumerate() {
        let is_past =
            |it: &Dated| Ok(is_later(it) && !was_stored(it) || it.header.last.seq() >= span.limit);
        let (before, found) = history.archive.bisect(span.entries.clone(), is_past).await?;
        let Some(found) = found else { continue };
        let entry = &found.header;
        let is_kept = was_stored(&found);
        let overruled = before.filter(|it| it.header.last == entry.after && is_later(it));
        if dating.time_at(entry.after) > time && overruled.is_none() && !is_kept {
            // The later batch is in an entry that is pruned or unreadable.
            match history.locate(entry.after.seq()).await {
                Ok(_) | Err(Error::NotRestorable { .. }) => break,
                Err(error) => return Err(error),
            }
        }
        let is_wanted = |seq, nanos| dating.time(seq, nanos) <= time || is_kept;
        let end = end_in(history, at, entry, is_wanted).await?;
        // The records before the timeline may be later than the target too, unless there are none.
        let is_before_log = dating.bound == Bound::Start && end.seq == Seq::NONE;
        if end.seq < span.begin.start_seq && !is_before_log {
            break;
        } else if end.seq < span.limit || at + 1 == history.spans.len() {
            let end = if end.seq < span.limit { end } else { latest(history, floor).await? };
            return Ok((end, overruled.or(Some(found))));
        }
    }
    Err(too_early(history, dating.bound))
}

/// Says so if the store contradicts the times of the entry at which a restore ends.
fn warn_of_clock(archive: &Archive, dating: &Dating, Dated { header, stored_nanos }: &Dated) {
    // A batch may wait long for its upload, but an entry goes to the store when it is written.
    let ahead = skew(*stored_nanos, dating.time_at(header.last));
    let Some(skew) = ahead.or(skew(header.written_nanos, *stored_nanos)) else { return };
    let effect = match (ahead, dating.bound) {
        (Some(_), Bound::Start) => "ahead of the store's, so earlier records may be included",
        (Some(_), Bound::End) => "ahead of the store's, so all that the store had then is kept",
        (None, Bound::Start) => {
            "behind the store's, unless the archive was copied, so later records may be left out"
        }
        (None, Bound::End) => {
            "behind the store's, unless the archive was copied, so later records may be included"
        }
    };
    archive.notice(format_args!(
        "at entry {}, the log's clock was {skew:?} {effect}; {} needs no clock",
        header.number,
        dating.bound.option_by_number()
    ));
}

/// The end before the first batch of `entry` that is not `wanted`, given its last record and time.
async fn end_in(
    history: &History,
    at: usize,
    entry: &Header,
    wanted: impl Fn(Seq, u64) -> bool,
) -> Result<End> {
    let archive = &history.archive;
    let span = &history.spans[at];
    let (_, batches) = archive.entry(entry.number).await?;
    let headers = batches.iter().flat_map(Batches::iter).map(|batch| *batch.header());
    let headers = headers.take_while(|it| it.first_seq <= span.limit.get());
    let ends = headers.map(|it| (span.limit.min(Seq::new(it.last_seq())), it.time_nanos));
    let end = ends.take_while(|&(seq, time)| wanted(seq, time)).last();
    let (seq, time_nanos) = end.unwrap_or((entry.after.seq(), entry.after.time_nanos()));
    // The previous entry's point is valid at every record of this one.
    let mut points = vec![entry.point.clone()];
    let before = archive.last_readable(*span.entries.start()..=entry.number - 1).await?;
    points.extend(before.map(|before| before.point));
    if end.is_none() {
        // The log ends before this entry, whose point is from a later moment.
        points.reverse();
    }
    Ok(End { seq, time_nanos, points })
}
