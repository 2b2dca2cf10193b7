//! Truncates a damaged log in place. Such a log does not open, so this works on its files.
//!
//! 1. Every missing record must be before the truncation point, or covered by the checkpoint.
//! 2. If the segment that contains the truncation point is damaged before that point, its remaining
//!    records are first copied to a new segment. That segment is durable before it gets its name.
//! 3. Then `state` names the first live record, and only then are files removed, oldest first.
//!    After a crash at any step, the same call completes the truncation.
//!
//! Threading: one thread, which holds the writer's locks.

use std::sync::Arc;

use crate::engine::consumer::hold::{DirLock, Intent};
use crate::engine::consumer::registry::Consumers;
use crate::engine::copy::rebuild::Frame;
use crate::engine::copy::salvage::Salvage;
use crate::engine::copy::salvage::plan::Run;
use crate::engine::maintenance::truncate::Truncated;
use crate::engine::manifest::identity::Mode;
use crate::engine::manifest::state_file::{StateFile, StateOnDisk};
use crate::engine::options::Builder;
use crate::error::{Corruption, Error, Result};
use crate::format::{BatchHeader, Place, State};
use crate::io::{Access, Disk, Storage, UncachedStorage, ballast};
use crate::kind::Kind;
use crate::segment::name::{lock_name, segment_filename, segments_among, spare_name};
use crate::seq::Seq;

impl Builder {
    /// Deletes the records before `seq` from a log that does not open because it is damaged. The
    /// damage must be before `seq`, or covered by the last checkpoint. If all of it is before
    /// `seq`, the log opens again afterwards.
    ///
    /// Like [`Log::truncate_before`](crate::Log::truncate_before), this frees whole segments. If
    /// the segment that contains `seq` is damaged before `seq`, it is rewritten to start there.
    /// [`Salvage::freed_before`] returns the same result without changing anything.
    ///
    /// Only a raw log or an event log can be repaired in this way. The oldest records of the other
    /// kinds may still be needed, so [salvage](Self::salvage) those.
    ///
    /// # Errors
    ///
    /// [`Error::Corrupt`] if other records or the `state` file are damaged, or any record of
    /// another kind of log, and [`Error::OtherKind`] if such a log is intact. These,
    /// [`Error::OutOfRange`], [`Error::Locked`], [`Error::NoSpace`], and [`Error::Consumer`] if a
    /// consumer needs the records, delete nothing. After [`Error::Io`], call it again.
    pub fn truncate_damaged(self, seq: Seq) -> Result<Truncated> {
        let storage = self.options.disk_or(Disk::keeping_cache).storage();
        let shard = self.options.shard;
        let lock = storage.lock(&lock_name(shard))?;
        let names = storage.list()?;
        self.options.identity.check_replica(&*storage, shard, &names, Mode::Repair)?;
        let state = StateFile::open(&*storage, shard, &names, true)?;
        lock.sign()?;
        let found = self.salvage_on(Arc::new(UncachedStorage(Arc::clone(&storage))))?;
        let _announced = DirLock::for_truncation(&*storage);
        let freed = found.freed_before(seq)?;
        let StateOnDisk::Valid(mut file) = state else { return Err(found.damage()) };
        file.require_generations()?;
        let first_seq = freed.first_seq.get();
        if first_seq > file.current().first_seq {
            let consumers = Consumers::of_files(Arc::clone(&storage), shard);
            consumers.require_released(freed.first_seq, Intent::Free)?;
        }
        ballast::lend(&*storage, || found.rewrite_from(first_seq, &*storage))?;
        let mut state = State { first_seq, ..file.current().clone() };
        state.last_seq = state.last_seq.max(first_seq - 1);
        state.cuts.forget_before(first_seq);
        ballast::retry(&*storage, || file.write(state.clone()))?;
        for (segment, name) in segments_among(shard, storage.list()?) {
            if segment < first_seq {
                storage.remove(&name)?;
            }
        }
        storage.sync_dir()?;
        Ok(freed)
    }
}

impl Salvage {
    /// What [`Builder::truncate_damaged`] would delete. Changes nothing.
    ///
    /// # Errors
    ///
    /// As [`Builder::truncate_damaged`].
    pub fn freed_before(&self, seq: Seq) -> Result<Truncated> {
        if let Some(on_disk) = &self.on_disk {
            // The segments that stay must be sound without the page cache.
            return on_disk.freed_before(seq);
        }
        let shard = self.options.shard;
        let Some(state) = &self.state else { return Err(self.damage()) };
        let kind = state.kind.or(self.options.identity.kind);
        if let Some(kind) = kind.filter(|kind| !matches!(kind, Kind::Raw | Kind::Events)) {
            return Err(self.still_needed(kind));
        }
        if self.recovery.has_older_state() || !self.displaced.is_empty() {
            return Err(self.damage());
        }
        let missing = self.covered.iter().chain(&self.lost).map(|it| it.last_seq);
        let first_damaged = self.recovery.corruption.as_ref().map(|damage| damage.first_seq);
        let last_damaged = missing.chain(first_damaged).max().unwrap_or(Seq::NONE);
        // Files are deleted by their names, so a file with a wrong name may hold live records.
        let is_misplaced =
            self.runs.iter().any(|it| it.name != segment_filename(shard, it.segment));
        if is_misplaced
            || self.is_end_hidden
            || last_damaged >= seq && last_damaged > self.checkpoint_seq()
        {
            return Err(self.damage());
        }
        if seq > self.next_seq {
            let min = Seq::FIRST;
            let max = self.next_seq;
            return Err(Error::OutOfRange { op: "truncate_before", seq, min, max });
        }
        let files = segments_among(shard, self.storage.list()?);
        let start = files.iter().map(|(first, _)| *first).rfind(|first| *first <= seq.get());
        let start = Seq::new(start.unwrap_or(0));
        let is_damaged = last_damaged >= start
            || self.runs.iter().any(|run| run.segment == start.get() && run.damaged.is_some());
        let rewrites = last_damaged < seq && (is_damaged || seq == self.next_seq);
        let first_seq = if rewrites { seq } else { start }.max(Seq::new(state.first_seq));
        if first_seq.get() > state.first_seq {
            Consumers::of_files(Arc::clone(&self.storage), shard)
                .require_released(first_seq, Intent::Estimate)?;
        }
        let mut freed = Truncated { segments: 0, bytes: 0, first_seq, held_segments: 0 };
        for (_, name) in files.iter().filter(|(first, _)| *first < first_seq.get()) {
            freed.segments += 1;
            freed.bytes += self.storage.open(name, Access::Read)?.bytes()?;
        }
        Ok(freed)
    }

    /// The refusal to truncate a log of this kind. Its oldest records may be current values,
    /// entries or commands, which only its own program can tell.
    fn still_needed(&self, kind: Kind) -> Error {
        let path = self.dir().to_path_buf();
        let Some(damage) = self.recovery.corruption.clone() else {
            return Error::OtherKind { path, found: kind, wanted: Kind::Raw };
        };
        let remedy = format!(
            "a truncation cannot repair {kind}, whose oldest records may still be needed; nothing \
             was changed: take the records from a copy with `ringwal repair`, or salvage the rest \
             into a new log"
        );
        Error::Corrupt(Corruption { remedy: Some(Arc::new(remedy)), ..damage })
    }

    /// The error with which opening the log fails.
    fn damage(&self) -> Error {
        let path = self.dir().to_path_buf();
        let reason = "it has no state file".to_owned();
        self.recovery.corruption.clone().map_or(Error::NotALog { path, reason }, Error::Corrupt)
    }

    /// Copies the records from `first_seq` to the end of their segment to a new segment, unless a
    /// segment starts there.
    fn rewrite_from(&self, first_seq: u64, storage: &dyn Storage) -> Result<()> {
        let runs = self.runs.iter().filter(|it| it.segment < first_seq && first_seq <= it.last_seq);
        let mut runs = runs.peekable();
        if runs.peek().is_none() {
            return Ok(());
        }
        // The temporary file is named like a spare, so that recovery removes it after a crash.
        let shard = self.options.shard;
        let temp = spare_name(self.options.shard, 0);
        if storage.list()?.contains(&temp) {
            storage.remove(&temp)?;
        }
        let mut frame = Frame::default();
        let mut offset = 0;
        let mut next_seq = first_seq;
        let written = storage.open(&temp, Access::Create).and_then(|file| {
            for run in runs {
                let run = Run { first_seq: run.first_seq.max(first_seq), ..run.clone() };
                if run.first_seq != next_seq {
                    return Err(self.damage());
                }
                self.scan(&run, &mut |header, records| {
                    let count = frame.fill(records.map(|it| it.bytes))?;
                    // The salt stays: it encodes the number of cuts before this segment.
                    let header = BatchHeader { first_seq: next_seq, ..*header };
                    let place = Place { log: self.origin.tag, segment: first_seq };
                    let place = (header.salt != 0).then_some(&place);
                    let bytes = match run.segment < self.origin.v1_before {
                        true => frame.seal_v1(place, header),
                        false => frame.seal(place, header),
                    };
                    file.write_at(bytes, offset)?;
                    next_seq += count;
                    offset += bytes.len() as u64;
                    Ok(())
                })?;
            }
            file.sync()
        });
        if let Err(error) = written {
            // Best effort: the next attempt removes it otherwise.
            let _removed = storage.remove(&temp);
            return Err(error.or_no_space(storage.dir().join(&temp), offset));
        }
        storage.rename(&temp, &segment_filename(shard, first_seq))?;
        storage.sync_dir()
    }
}
