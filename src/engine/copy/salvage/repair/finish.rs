//! The last step of a repair: decides which segments to write, and reports what remains.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::holes::{Damage, has_any_of};
use super::place::{Patch, Placer};
use super::report::joined;
use super::write::Writer;
use super::{BEYOND_REPAIR, DamagedLog, Repair, Repairing};
use crate::engine::copy::salvage::BadBlock;
use crate::engine::recovery::Skip;
use crate::error::{Corruption, CorruptionKind, Result, Witness};
use crate::segment::name::segment_filename;
use crate::seq::Seq;

impl Repairing {
    /// Writes what the copy has given.
    pub fn finish(self) -> Result<Repair> {
        let mut report = match &self.log {
            Some(log) => self.write_segments(log)?,
            None => Repair::default(),
        };
        report.state_slot_cleared = self.bad_slot.is_some();
        let Some(locks) = &self.locks else { return Ok(report) };
        if let Some(offset) = self.bad_slot {
            locks.clear_slot(offset)?;
        }
        if let Some(log) = &self.log
            && report.is_sound()
        {
            // The search has verified the other segments.
            let skip = if log.damage.is_unusual { Skip::Nothing } else { Skip::Everything };
            report.corruption = self.verdict(skip)?;
        }
        Ok(report)
    }

    fn write_segments(&self, log: &DamagedLog) -> Result<Repair> {
        let DamagedLog { files, damage, history, is_replica } = log;
        let placer = self.taken.as_ref().map(|taken| Placer {
            files,
            damage,
            taken,
            history,
            is_replica: *is_replica,
            block_bytes: self.storage.block_bytes(),
            segment_bytes: self.options.segment_bytes,
        });
        assert!(placer.is_some() || damage.holes.is_empty(), "lost records come from a copy");
        let patches = placer.as_ref().map(safe_patches).transpose()?.unwrap_or_default();
        let mut segments = BTreeSet::from_iter(patches.iter().map(|patch| patch.target.segment));
        // An open fails at an unreadable block even if that has cost no record. But a segment whose
        // lost records the copy lacks stays as it is, because the error may pass.
        let has_hole = |segment: u64| damage.holes.iter().any(|hole| hole.segment == segment);
        segments.extend(files.with_bad_blocks().filter(|segment| !has_hole(*segment)));

        let mut lost = remaining(damage, &patches);
        let mut corruption = None;
        if let (Some(bad), Some(hole)) = (&damage.hiding_end, damage.holes.last())
            && lost.pop_if(|last| *last == hole.seqs).is_some()
        {
            corruption = Some(hidden_end(bad, *hole.seqs.start()));
        } else if lost.is_empty() {
            corruption = log.stray_segment(&patches);
        }
        let mut report = Repair {
            repaired: joined(patches.iter().map(Patch::seqs)),
            moved: joined(patches.iter().flat_map(Patch::moved)),
            remaining: joined(lost),
            corruption,
            ..Repair::default()
        };
        let writer = Writer { storage: &self.storage, files, damage };
        // Newest first. If the end of the log is lost, only the name of a later segment tells the
        // next attempt that the earlier ones are not all.
        for &segment in segments.iter().rev() {
            let name = segment_filename(self.options.shard, segment);
            report.segments.push(self.storage.dir().join(name));
            if self.locks.is_some() {
                let from = patches.partition_point(|patch| patch.target.segment < segment);
                let to = patches.partition_point(|patch| patch.target.segment <= segment);
                let kept = writer.install(segment, &patches[from..to], placer.as_ref())?;
                report.damaged_files.extend(kept);
            }
        }
        report.segments.reverse();
        report.damaged_files.reverse();
        Ok(report)
    }
}

impl DamagedLog {
    /// The damage that a file causes which has no batch even after the patches, although its name
    /// claims a record of the log. A dry run has no repaired files in which a scan could find it.
    fn stray_segment(&self, patches: &[Patch<'_>]) -> Option<Corruption> {
        let intact = self.damage.runs.iter().map(|run| (run.segment, run.last_seq));
        let patched = patches.iter().map(|patch| (patch.target.segment, *patch.seqs().end()));
        let (used, ends): (BTreeSet<u64>, Vec<u64>) = intact.chain(patched).unzip();
        let live = self.files.state.first_seq..=ends.into_iter().max()?;
        let is_stray = |segment: &u64| live.contains(segment) && !used.contains(segment);
        let (segment, name) = self.files.segments.iter().find(|(segment, _)| is_stray(segment))?;
        let path = self.files.storage.dir().join(name);
        let seqs = (Seq::new(*segment), Seq::new(*segment));
        let damage = Corruption::new(path, 0, seqs, CorruptionKind::Missing, Witness::Itself);
        Some(Corruption { remedy: Some(Arc::new(BEYOND_REPAIR.to_owned())), ..damage })
    }
}

/// The patches for all holes, if the copy's records are provably the lost ones.
fn safe_patches<'a>(placer: &Placer<'a>) -> Result<Vec<Patch<'a>>> {
    placer.taken.prove(placer.history)?;
    let mut patches = placer.patches()?;
    // A patch may overwrite a misdirected batch, of which a salvage could have made use.
    let lost = remaining(placer.damage, &patches);
    for stray in placer.damage.strays.iter().filter(|stray| has_any_of(&lost, stray)) {
        patches.retain(|patch| {
            let is_in_file =
                stray.name == segment_filename(placer.files.shard(), patch.target.segment);
            !is_in_file || stray.end <= patch.from || stray.offset >= patch.to && !patch.ends_file
        });
    }
    Ok(patches)
}

/// The damage if the log may have had records from `seq` on, and the copy has none of them.
fn hidden_end(bad: &BadBlock, seq: u64) -> Corruption {
    let remedy = format!(
        "that block cannot be read, so it is unknown whether it has records from {seq} on; use a \
         copy that has them, or salvage the log, which keeps every readable record"
    );
    let seqs = (Seq::new(seq), Seq::new(seq));
    let kind = CorruptionKind::Damaged;
    let damage = Corruption::new(&bad.path, bad.offset, seqs, kind, Witness::Itself);
    Corruption { remedy: Some(Arc::new(remedy)), ..damage }
}

/// The lost records that no patch has, ascending. A patch beyond the last hole proves that the
/// records before it were written too.
fn remaining(damage: &Damage, patches: &[Patch<'_>]) -> Vec<RangeInclusive<u64>> {
    let mut remaining = Vec::new();
    let mut patched = patches.iter().map(Patch::seqs).peekable();
    for (index, hole) in damage.holes.iter().enumerate() {
        let is_last = index + 1 == damage.holes.len();
        let mut next = *hole.seqs.start();
        while let Some(seqs) = patched.next_if(|seqs| is_last || seqs.start() <= hole.seqs.end()) {
            remaining.push(next..=seqs.start() - 1);
            next = seqs.end() + 1;
        }
        remaining.push(next..=*hole.seqs.end());
    }
    remaining.retain(|seqs| !seqs.is_empty());
    remaining
}
