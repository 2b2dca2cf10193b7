//! The `.unshare` copies that an interrupted writer has left in a log's directory.
//!
//! A copy is usually unfinished, and lies next to its original. But NFS and FUSE replace an open
//! file in two steps: they hide the old file, and then rename the copy. After an interruption
//! between the two, the copy is an *orphan*, and may be all that is left of acknowledged records.
//!
//! | orphan of | what recovery does |
//! |---|---|
//! | `state`, a replica's marker or a live segment | refuses under every policy, with an `mv` |
//! | `history`, a spool's limit or a leader's cursor | renames it; its loss would stop no open |
//! | a freed or cut segment, a spare or the lock | removes it |

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::lost_state::state_damage;
use super::report::{Recovery, Verdict};
use crate::error::{Corruption, CorruptionKind, Error, Result, Witness};
use crate::format::State;
use crate::io::{Access, Storage, UNSHARE_SUFFIX, copy_name};
use crate::segment::name::{
    ConsumerFile, history_name, incomplete_name, is_unfinished_copy, promoted_name, replica_name,
    segments_among, state_name, unlimited_name,
};
use crate::segment::reader::{Origin, Scan, SegmentScanner};
use crate::seq::Seq;
use crate::shard::ShardId;
use crate::shell::absolute_word;

/// The copies of one shard, by the names of their originals.
pub(super) struct Copies<'a> {
    storage: &'a dyn Storage,
    shard: ShardId,
    /// Those that a repair removes, and those that it renames.
    unused: Vec<String>,
    restored: Vec<String>,
    orphans: Vec<String>,
    /// The orphans that may be live segments, ascending.
    segments: Vec<OrphanedSegment>,
}

struct OrphanedSegment {
    name: String,
    /// The first of its records that was not freed.
    first_seq: Seq,
    /// It begins with a valid batch of this log, which was neither freed nor cut.
    is_live: bool,
}

impl<'a> Copies<'a> {
    pub(super) fn among(storage: &'a dyn Storage, shard: ShardId, names: &[String]) -> Copies<'a> {
        let mut unused = Vec::new();
        let mut restored = Vec::new();
        let mut orphans = Vec::new();
        for copy in names {
            let Some(name) = copy.strip_suffix(UNSHARE_SUFFIX).map(str::to_owned) else { continue };
            let is_orphan = !names.contains(&name);
            let is_of_leader = ConsumerFile::Leader.parse(shard, &name).is_some()
                && names.contains(&replica_name(shard));
            let is_wanted =
                is_of_leader || name == history_name(shard) || name == unlimited_name(shard);
            if is_orphan && is_wanted {
                restored.push(name);
            } else if is_unfinished_copy(shard, copy) {
                if is_orphan {
                    orphans.push(name.clone());
                }
                unused.push(name);
            }
        }
        Copies { storage, shard, unused, restored, orphans, segments: Vec::new() }
    }

    /// The refusal for an orphan of `state`.
    pub(super) fn of_state(&self) -> Option<Corruption> {
        let name = state_name(self.shard);
        if !self.orphans.contains(&name) {
            return None;
        }
        Some(self.with_remedy(state_damage(self.storage.dir(), self.shard), &name))
    }

    /// Reads the orphans of segments. Returns whether one of them may be live.
    pub(super) fn examine_segments(&mut self, state: &State) -> Result<bool> {
        for (segment, name) in segments_among(self.shard, self.orphans.clone()) {
            let first_seq = segment.max(state.first_seq);
            let has_record = match self.has_record(state, segment, &name, first_seq) {
                Err(error) if error.is_shortage() => return Err(error),
                Err(error) if error.is_missing() => continue,
                // Nothing shows that an unreadable copy is dead, unless it was freed or cut.
                Err(_) => segment == first_seq && !follows_cut(state, segment),
                Ok(has_record) => has_record,
            };
            // `state` forgets the cuts before its first record, so the records of an earlier
            // segment prove nothing by themselves.
            let is_whole = segment == first_seq;
            if is_whole || has_record {
                let is_live = is_whole && has_record;
                let first_seq = Seq::new(first_seq);
                self.segments.push(OrphanedSegment { name, first_seq, is_live });
            }
        }
        Ok(!self.segments.is_empty())
    }

    fn has_record(&self, state: &State, segment: u64, name: &str, seq: u64) -> Result<bool> {
        let file = Arc::from(self.storage.open(&copy_name(name), Access::Read)?);
        let scanner = SegmentScanner::new(file, state.shard, Origin::of(state), segment)?;
        let mut scanner = scanner.with_cuts(&state.cuts).looking_ahead(0);
        while let Scan::Batch(batch) = scanner.next_batch()? {
            if batch.header().last_seq() >= seq {
                // The scanner recognizes a cut segment by its salt, which these batches lack.
                let has_no_count = batch.is_v1() || batch.cuts().is_none();
                return Ok(!(has_no_count && follows_cut(state, segment)));
            }
        }
        Ok(false)
    }

    /// The refusal in place of `damage`, if a segment from there on has only an orphan.
    pub(super) fn of_lost_segment(&self, damage: &Corruption) -> Option<Corruption> {
        match self.segments.iter().rfind(|it| it.first_seq == damage.first_seq) {
            Some(orphan) => Some(self.segment_missing(orphan, damage.last_seq, damage.witness)),
            None => self.of_next_segment(damage.first_seq),
        }
    }

    /// Makes the report of a scan a refusal if the log needs an orphan.
    pub(super) fn amend(&self, report: &mut Recovery) {
        let of_segment = match report.corruption.as_ref().or(report.tolerated.as_ref()) {
            Some(damage) => self.of_lost_segment(damage),
            None => self.of_next_segment(report.last_seq.next()),
        };
        let (rule, refusal) = match (self.of_state(), of_segment) {
            (Some(refusal), _) => ("S-6", refusal),
            (None, Some(refusal)) => ("R-C1", refusal),
            (None, None) => return,
        };
        if report.corruption.is_none() {
            report.rule = rule;
        }
        report.verdict = Verdict::Corrupt;
        report.corruption = Some(refusal);
        report.tolerated = None;
    }

    /// The refusal for a live orphan after the end of the scan. After a crash, nothing else may
    /// show that the last segment has existed.
    fn of_next_segment(&self, next_seq: Seq) -> Option<Corruption> {
        let orphan = self.segments.iter().find(|it| it.is_live && it.first_seq >= next_seq)?;
        Some(self.segment_missing(orphan, orphan.first_seq, Witness::Itself))
    }

    fn segment_missing(&self, orphan: &OrphanedSegment, last: Seq, witness: Witness) -> Corruption {
        let kind = CorruptionKind::SegmentMissing;
        let damage =
            Corruption::new(self.storage.dir(), 0, (orphan.first_seq, last), kind, witness);
        self.with_remedy(damage, &orphan.name)
    }

    fn with_remedy(&self, damage: Corruption, name: &str) -> Corruption {
        Corruption { remedy: Some(Arc::new(remedy(self.storage.dir(), name))), ..damage }
    }

    /// Renames or removes the copies of a log that recovery has accepted.
    pub(super) fn clear(&self) {
        for name in &self.restored {
            // The log opens without these files too.
            let _renamed = self.storage.rename(&copy_name(name), name);
        }
        for name in &self.unused {
            // Best effort: locking `state` may have used the name already, and nothing reads them.
            let _removed = self.storage.remove(&copy_name(name));
        }
    }
}

/// Whether a cut may have removed a segment with this first record.
fn follows_cut(state: &State, segment: u64) -> bool {
    state.cuts.end_of(0).is_some_and(|cut| cut < segment)
}

/// Fails if only an orphan marks the log as a replica. It would otherwise open as a second leader.
pub(crate) fn refuse_orphaned_marker(dir: &Path, shard: ShardId, names: &[String]) -> Result<()> {
    let markers = [replica_name(shard), incomplete_name(shard)];
    if names.contains(&promoted_name(shard)) || markers.iter().any(|it| names.contains(it)) {
        return Ok(());
    }
    match markers.iter().find(|marker| names.contains(&copy_name(marker))) {
        Some(name) => Err(Error::io("find", dir.join(name), io::Error::other(remedy(dir, name)))),
        None => Ok(()),
    }
}

fn remedy(dir: &Path, name: &str) -> String {
    format!(
        "a writer was interrupted while it replaced the file with a copy; nothing was changed: to \
         repair the log, run `mv {} {}`",
        absolute_word(&dir.join(copy_name(name))),
        absolute_word(&dir.join(name))
    )
}
