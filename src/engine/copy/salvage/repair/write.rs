//! Replaces a segment with a patched copy of its file.
//!
//! 1. The copy has every readable byte of the old file that no patch replaces. So intact batches
//!    keep their offsets, and a later repair or salvage finds all that it would have found.
//! 2. The copy is verified and durable before it gets the segment's name.
//! 3. The old file is durable under a second name before that. It is never renamed, because a crash
//!    would then leave the segment missing, with its intact records where no salvage looks.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::engine::copy::salvage::repair::files::LogFiles;
use crate::engine::copy::salvage::repair::holes::Damage;
use crate::engine::copy::salvage::repair::place::{Patch, Placer};
use crate::engine::copy::salvage::repair::temp::{CHUNK_BYTES, TempFile};
use crate::error::{Error, Result};
use crate::format::{HEADER_SIZE, Heads, Place, dense, seal, v1};
use crate::io::{Access, Storage};
use crate::segment::name::{damaged_name, segment_filename};

/// Writes the segments of a log whose writer's locks are held.
pub(super) struct Writer<'a> {
    pub(super) storage: &'a Arc<dyn Storage>,
    pub(super) files: &'a LogFiles,
    pub(super) damage: &'a Damage,
}

impl Writer<'_> {
    /// Replaces a segment, and applies its patches if it has any. Returns the path of its old file,
    /// if it had one.
    pub(super) fn install(
        &self,
        segment: u64,
        patches: &[Patch<'_>],
        placer: Option<&Placer<'_>>,
    ) -> Result<Option<PathBuf>> {
        let files = self.files;
        let name = segment_filename(files.shard(), segment);
        let has_file = files.has_segment(segment);
        let new = TempFile::create(self.storage, files.shard(), 1)?;
        if has_file {
            let end = patches.iter().find(|patch| patch.ends_file).map(|patch| patch.to);
            self.copy(&name, &new, end.unwrap_or(u64::MAX))?;
        }
        for patch in patches {
            self.apply(placer.expect("a placer has made the patch"), patch, &new)?;
        }
        self.verify(segment, &new, patches)?;
        let kept = if has_file { Some(self.keep(segment, &name)?) } else { None };
        new.rename(&name)?;
        self.storage.sync_dir()?;
        Ok(kept)
    }

    /// Copies the file `name`, up to the offset `end`.
    fn copy(&self, name: &str, new: &TempFile, end: u64) -> Result<()> {
        let old = self.files.storage.open(name, Access::Read)?;
        let end = end.min(old.bytes()?);
        let mut chunk = vec![0; end.min(CHUNK_BYTES as u64) as usize];
        for offset in (0..end).step_by(CHUNK_BYTES) {
            let wanted = (end - offset).min(CHUNK_BYTES as u64) as usize;
            let len = old.read_at(&mut chunk[..wanted], offset)?;
            new.write_at(&chunk[..len], offset)?;
            // The disk works while the rest is copied and verified.
            new.file().start_writeback(offset, len as u64);
        }
        Ok(())
    }

    fn apply(&self, placer: &Placer<'_>, patch: &Patch<'_>, new: &TempFile) -> Result<()> {
        let state = &self.files.state;
        let target = &patch.target;
        let place = Place { log: Some(state.log_tag()), segment: target.segment };
        let mut start = patch.from;
        let mut bytes = Vec::new();
        let mut heads = Vec::new();
        for (batch, spot) in patch.batches.iter().zip(&patch.spots) {
            let header = placer.header(target, batch);
            let at = (spot.offset - start) as usize;
            assert!(at == bytes.len() || target.is_dense(), "only a dense segment has gaps");
            bytes.resize(at, dense::FILLER);
            bytes.resize(at + header.frame_bytes() as usize, 0);
            let frame = &mut bytes[at..];
            let payload = &mut frame[HEADER_SIZE..header.end_bytes() as usize];
            placer.taken.payloads.read_at(payload, batch.payload_at)?;
            heads.clear();
            heads.extend(Heads::new(payload, header.records).flat_map(|(head, _)| head));
            seal(frame, (header.salt != 0).then_some(&place), &header, &heads);
            if target.segment < state.cuts.v1_before() && !target.is_dense() {
                v1::reseal(frame, &heads);
            }
            if bytes.len() >= CHUNK_BYTES {
                new.write_at(&bytes, start)?;
                start += bytes.len() as u64;
                bytes.clear();
            }
        }
        bytes.resize((patch.to - start) as usize, dense::FILLER);
        new.write_at(&bytes, start)
    }

    /// Fails unless the new file has the segment's intact batches and the patched ones, and a scan
    /// gets from each of them to the next.
    fn verify(&self, segment: u64, new: &TempFile, patches: &[Patch<'_>]) -> Result<()> {
        let intact = self.damage.runs.iter().filter(|run| run.segment == segment);
        let intact = intact.map(|run| run.first_seq..=run.last_seq);
        let found = self.files.content(segment, &new.name)?.runs;
        for seqs in intact.chain(patches.iter().map(Patch::seqs)) {
            let at = found.partition_point(|run| run.last_seq < *seqs.end());
            if found.get(at).is_none_or(|run| run.first_seq > *seqs.start()) {
                let (first, last) = seqs.into_inner();
                let what = format!(
                    "it lacks some of records {first} to {last}, so the segment was not replaced; \
                     check the disk, and repeat the repair"
                );
                let path = self.storage.dir().join(&new.name);
                return Err(Error::io(
                    "read a repaired segment back",
                    path,
                    io::Error::other(what),
                ));
            }
        }
        Ok(())
    }

    /// Durably gives the old file a second name: invariant 3.
    fn keep(&self, segment: u64, name: &str) -> Result<PathBuf> {
        let shard = self.files.shard();
        let mut count = 1;
        let kept = loop {
            let name = damaged_name(shard, segment, count);
            match self.storage.open(&name, Access::Read) {
                Err(error) if error.is_missing() => break name,
                taken => drop(taken?),
            }
            count += 1;
        };
        // A link needs neither time nor space, but not every file system has links.
        let is_linked = self.storage.dir_file().is_some()
            && fs::hard_link(self.storage.real_path(name), self.storage.real_path(&kept)).is_ok();
        if !is_linked {
            let copy = TempFile::create(self.storage, shard, 2)?;
            self.copy(name, &copy, u64::MAX)?;
            copy.rename(&kept)?;
        }
        self.storage.sync_dir()?;
        Ok(self.storage.dir().join(kept))
    }
}
