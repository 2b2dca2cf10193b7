//! The oracle: the README's third guarantee, for every way to read a damaged log.
//!
//! A record may be missing without a report only if it follows the stored watermark, no header or
//! segment is left to prove it, and it or an earlier batch is damaged. The intact batches among the
//! missing ones must then be in a saved file.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ringwal::format::BatchHeader;
use ringwal::{Error, Recovery, SimDisk, TailFrom};

use super::original::{Frame, Original, state_of};
use super::writers::Writer;
use crate::check::{Check, Records, builder, disk_of, ensure, is_unchanged, read};
use crate::model::{Files, HEADER, segment_name, segment_number};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Reported,
    Whole,
    /// Records without a witness are gone, and no batch of them was intact.
    Cut,
    /// The same, but intact batches were saved.
    CutAndSaved,
}

struct Trial<'a> {
    original: &'a Original,
    files: &'a Files,
}

pub(super) fn check(original: &Original, files: &Files) -> Check<Outcome> {
    let trial = Trial { original, files };
    let disk = disk_of(files);
    if files.keys().all(|name| name == "history") {
        // An empty directory is a new log.
        ensure(builder().disk(&disk).open().is_ok() == files.is_empty(), || "no log".to_owned())?;
        return Ok(if files.is_empty() { Outcome::Cut } else { Outcome::Reported });
    }
    let verified = builder().disk(&disk).verify().map_err(|error| format!("verify: {error}"))?;
    trial.check_tail(&disk)?;
    trial.check_salvage(&disk)?;
    trial.check_own_kind(&verified)?;
    match builder().disk(&disk).open() {
        Ok(log) => {
            let agrees = verified.corruption.is_none() && verified.last_seq == log.durable_seq();
            ensure(agrees, || format!("it opens, but verify says {verified}"))?;
            trial.check_opened(&read(&log)?, log.recovery(), &disk)
        }
        Err(Error::Corrupt(damage)) => {
            ensure(!trial.is_harmless(), || format!("a false alarm: {damage}"))?;
            ensure(verified.corruption == Some(damage), || format!("verify says {verified}"))?;
            is_unchanged(files, &disk, "a refused open")?;
            Ok(Outcome::Reported)
        }
        Err(error) => Err(format!("open: {error}")),
    }
}

impl Trial<'_> {
    fn has(&self, name: &str, bytes: Range<usize>) -> bool {
        let original = &self.original.files[name][bytes.clone()];
        self.files.get(name).is_some_and(|file| file.get(bytes) == Some(original))
    }

    fn is_intact(&self, frame: &Frame) -> bool {
        self.has(&frame.name, frame.bytes.clone())
    }

    /// Whether `state` is readable and knows every cut.
    fn knows_cuts(&self) -> bool {
        state_of(self.files).is_some_and(|it| it.cuts.count() == self.original.state.cuts.count())
    }

    fn is_harmless(&self) -> bool {
        self.knows_cuts()
            && state_of(self.files).is_some_and(|it| it.first_seq == self.original.state.first_seq)
            && self.original.frames.iter().all(|frame| self.is_intact(frame))
    }

    /// The last record that anything in the damaged files proves to have been durable.
    fn proven_seq(&self) -> u64 {
        self.proven_with(self.files.keys())
    }

    /// The same, if of the files' names only these count.
    fn proven_with<'n>(&self, names: impl Iterator<Item = &'n String>) -> u64 {
        let mut proven = names.filter_map(|name| segment_number(name)).max().unwrap_or(1) - 1;
        // After a further cut, the watermark is about other records.
        if self.knows_cuts() {
            proven = proven.max(state_of(self.files).unwrap().last_seq);
        }
        for Frame { name, bytes, header } in &self.original.frames {
            if self.has(name, bytes.start..bytes.start + HEADER) {
                proven = proven.max(header.durable_seq);
            }
        }
        proven
    }

    /// The first acknowledged record that is not among `shown`.
    fn first_missing(&self, shown: &Records) -> Check<Option<u64>> {
        let records = &self.original.records;
        let same = shown.iter().zip(records).take_while(|(shown, record)| shown == record).count();
        // Records that a cut removed return if `state` and all segments after the cut lack it.
        ensure(same == shown.len() || !self.knows_cuts(), || "a record is made up".to_owned())?;
        Ok(records.get(same).map(|(seq, _)| *seq))
    }

    fn check_opened(&self, shown: &Records, report: &Recovery, disk: &SimDisk) -> Check<Outcome> {
        let Some(missing) = self.first_missing(shown)? else { return Ok(Outcome::Whole) };
        let proven = self.proven_seq();
        ensure(missing > proven, || format!("{missing} to {proven} vanished: {report}"))?;
        let frames = &self.original.frames;
        let cut = &frames[frames.partition_point(|it| it.header.first_seq <= missing) - 1..];
        ensure(!self.is_intact(&cut[0]), || format!("intact {missing} vanished: {report}"))?;

        let mut outcome = Outcome::Cut;
        for frame in cut.iter().filter(|frame| self.is_intact(frame)) {
            let path = report.torn_tails.last().ok_or(format!("nothing is saved: {report}"))?;
            let saved = disk.content(path.file_name().unwrap().to_str().unwrap()).unwrap();
            let batch = &self.files[&frame.name][frame.bytes.clone()];
            let rest = saved.get(frame.bytes.start - cut[0].bytes.start..).unwrap_or_default();
            ensure(rest.starts_with(batch), || format!("{:?} is not saved", frame.header))?;
            outcome = Outcome::CutAndSaved;
        }
        Ok(outcome)
    }

    /// A tail in another process returns every proven record, or an error.
    fn check_tail(&self, disk: &SimDisk) -> Check<()> {
        let mut shown = Records::new();
        let followed = builder().disk(disk).tail(TailFrom::First).and_then(|mut tail| {
            for _ in support::rounds() {
                let Some(record) = tail.next_timeout(Duration::ZERO)? else { break };
                shown.push((record.seq().get(), record.into_data()));
            }
            Ok(())
        });
        match (followed, self.first_missing(&shown)?) {
            (Err(Error::Corrupt(_)), _) if !self.is_harmless() => Ok(()),
            (Err(error), _) => Err(format!("tail: {error}")),
            (Ok(()), Some(missing)) if missing <= self.proven_seq() => {
                Err(format!("a tail stops before {missing} without an error"))
            }
            (Ok(()), _) => Ok(()),
        }
    }

    /// Whether stale blocks make a file look like another segment that was renamed or copied.
    /// Salvage reports the damage then, but cannot tell where the log ended.
    fn looks_misnamed(&self, name: &str) -> bool {
        let Ok((header, _)) = BatchHeader::parse(&self.files[name]) else { return false };
        let other = segment_name(header.first_seq);
        other != name && self.files.get(&other).is_none_or(|it| it.len() == self.files[name].len())
    }

    /// Salvage saves every proven record whose batch is intact, and lists the others.
    fn check_salvage(&self, disk: &SimDisk) -> Check<()> {
        let found = builder().disk(disk).salvage().map_err(|error| format!("salvage: {error}"))?;
        if found.is_state_lost {
            return ensure(state_of(self.files).is_none(), || "salvage lacks state".to_owned());
        }
        let proven = self.proven_with(self.files.keys().filter(|it| !self.looks_misnamed(it)));
        for frame in self.original.frames.iter().filter(|it| it.header.first_seq <= proven) {
            let seq = frame.header.first_seq.into();
            let is_saved = found.islands.iter().any(|it| it.first_seq <= seq && seq <= it.last_seq);
            let mut lost = found.lost.iter().chain(&found.covered);
            let is_listed = lost.any(|it| it.first_seq <= seq && seq <= it.last_seq);
            ensure(is_saved || is_listed && !self.is_intact(frame), || {
                format!("salvage leaves out {seq}: {:?}, {}", found.lost, found.recovery)
            })?;
        }
        Ok(())
    }

    /// The log's own kind, or its replica, finds what `verify` has found.
    fn check_own_kind(&self, verified: &Recovery) -> Check<()> {
        let mut files = self.files.clone();
        let opened = if self.original.is_replica {
            files.insert("replica".to_owned(), Arc::default());
            builder().disk(&disk_of(&files)).replica().map(|it| it.position().unwrap().seq())
        } else {
            Writer::open(self.original.kind, &disk_of(&files), 16 << 10).and_then(|(_, report)| {
                match report.tolerated {
                    Some(damage) => Err(Error::Corrupt(damage)),
                    None => Ok(report.last_seq),
                }
            })
        };
        let agrees = match &opened {
            Ok(last_seq) => verified.corruption.is_none() && *last_seq == verified.last_seq,
            Err(_) => verified.corruption.is_some(),
        };
        ensure(agrees, || format!("its own kind finds {opened:?}, and verify {verified}"))
    }
}
