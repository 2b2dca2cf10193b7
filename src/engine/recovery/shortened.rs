//! The only damage that an event log tolerates by default: a last segment that was shortened.
//!
//! Programs test their recovery by cutting a part off that file, and expect the log to open. Any
//! other damage is left for a repair, because tolerating it gives the lost numbers to new events.

use std::ops::Range;
use std::sync::Arc;

use super::cursors::{open_cursor, read_cursor};
use super::recovered::list;
use super::report::Recovery;
use super::segment_end::SegmentEnd;
use super::table::End;
use crate::engine::manifest::history_file;
use crate::engine::manifest::identity::Identity;
use crate::error::{Corruption, Result};
use crate::format::v1::parse_either;
use crate::format::{HEADER_SIZE, RECORD_HEAD_SIZE, RecordHead, State, dense};
use crate::io::{Access, Storage};
use crate::segment::name::ConsumerFile;
use crate::shard::ShardId;

/// Whether the events that are missing after `tail`, the end of the log, may be given up.
pub(super) fn may_give_up(
    storage: &dyn Storage,
    state: &State,
    tail: &SegmentEnd,
    report: &Recovery,
    identity: &Identity,
) -> Result<bool> {
    let first = tail.first_missing(state);
    let last = tail.last_missing(state, None);
    // An interrupted open may have saved this loss, and trimmed the file to its last batch.
    let is_saved =
        report.losses.iter().any(|it| (it.first_seq.get(), it.last_seq.get()) == (first, last));
    let is_shortened = match tail.end {
        End::Emptied => true,
        End::Damaged => ends_in_batch(storage, tail)?,
        End::OfFile if is_saved || ends_in_padding(tail) => true,
        // The file ends where a whole one could, so the log may have lost a later segment instead.
        // But it begins one only when it is opened, or when the last one is full.
        End::OfFile => {
            tail.has_batch
                && tail.file_bytes <= identity.unfilled_bytes_max
                && is_of_one_run(storage, state, first - 1..last)?
        }
        End::Limit => is_saved,
        End::Blank | End::Stale | End::OtherLog => false,
    };
    Ok(is_shortened && !may_be_consumed(storage, ShardId(state.shard), first)?)
}

/// Whether the history shows that the log was not opened after any of the records `seqs`.
fn is_of_one_run(storage: &dyn Storage, state: &State, seqs: Range<u64>) -> Result<bool> {
    let history = history_file::load_or_lose(storage, state)?;
    let newest = history.epochs().iter().rfind(|epoch| epoch.after.get() < seqs.end);
    Ok(newest.is_some_and(|epoch| epoch.after.get() < seqs.start))
}

fn ends_in_padding(tail: &SegmentEnd) -> bool {
    let unit = if tail.is_dense { dense::UNIT } else { 1 };
    tail.bytes.next_multiple_of(unit) < tail.file_bytes && tail.file_bytes < tail.block_end
}

/// Whether the file ends inside the batch at which the scan has stopped.
fn ends_in_batch(storage: &dyn Storage, tail: &SegmentEnd) -> Result<bool> {
    let name = tail.name.as_deref().expect("only a file has damaged bytes");
    let mut bytes = [0; HEADER_SIZE + RECORD_HEAD_SIZE];
    if storage.open(name, Access::Read)?.read_at(&mut bytes, tail.offset)? < bytes.len() {
        return Ok(true);
    }
    let Ok((header, _)) = parse_either(&bytes) else { return Ok(false) };
    // A damaged length can point past the end of the file too. But all events have one size.
    let head = RecordHead::from_bytes(*bytes.last_chunk().expect("a head follows the header"));
    let event_bytes = RECORD_HEAD_SIZE as u64 + u64::from(head.len);
    let is_length_right =
        event_bytes.checked_mul(header.records.into()) == Some(header.payload_bytes.into());
    Ok(is_length_right && tail.offset + header.end_bytes() > tail.file_bytes)
}

/// Whether a consumer is at or past record `seq`, or has an unreadable cursor. Unlike the
/// proof of a loss, this needs no certainty, so a commit before the log's last open counts too.
fn may_be_consumed(storage: &dyn Storage, shard: ShardId, seq: u64) -> Result<bool> {
    for name in list(storage)? {
        if ConsumerFile::Cursor.parse(shard, &name).is_none() {
            continue;
        }
        match open_cursor(storage, &name, Access::Read).and_then(|file| read_cursor(&*file)) {
            Ok(Ok((cursor, _))) if cursor.seq < seq => {}
            Err(error) if error.is_shortage() => return Err(error),
            _ => return Ok(true),
        }
    }
    Ok(false)
}

/// Adds the ways out to `damage`, which `TolerateTail` would accept.
pub(super) fn refusal(damage: Corruption) -> Corruption {
    let remedy = format!(
        "nothing was changed: take events {} to {} from a copy with `ringwal repair`; if no copy \
         has them, open the log once with `RecoveryPolicy::TolerateTail`, which gives them up and \
         uses their numbers again",
        damage.first_seq, damage.last_seq
    );
    Corruption { remedy: Some(Arc::new(remedy)), ..damage }
}
