//! The log that a tail follows: open in this process, or written by another.

use std::sync::Arc;

use crate::engine::catalog::file_cache::FileCache;
use crate::engine::catalog::segments::Segments;
use crate::engine::commit::committer::Shared;
use crate::engine::read::reader::Reader;
use crate::engine::read::tail::proof::Proof;
use crate::engine::read::tail::wakeup::DirWatcher;
use crate::engine::recovery::SegmentInfo;
use crate::error::{Error, Result};
use crate::io::Storage;
use crate::io::paced::Pacer;
use crate::segment::end::Measure;
use crate::seq::Seq;
use crate::shard::ShardId;

pub(super) enum Source {
    /// Open in this process. The tail holds no `Log` handle, so the log can close.
    InProcess { shared: Arc<Shared>, files: Arc<FileCache>, shard: ShardId, is_paced: bool },
    /// Read through its files; another process may be writing it.
    Files { proof: Box<Proof>, storage: Arc<dyn Storage>, shard: ShardId, watcher: Watcher },
}

/// Started when the tail first waits.
pub(super) type Watcher = Option<DirWatcher>;

/// The records of a segment, and the bytes that they use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(crate) first_seq: Seq,
    pub(crate) last_seq: Seq,
    pub(crate) bytes: u64,
}

/// The result of polling the log.
pub(super) enum Polled {
    /// There is more to read, up to this record.
    UpTo(Seq),
    Nothing,
    /// The log is closed, and all its records were returned.
    Over,
}

impl Source {
    /// A reader at `next` that accounts for all cuts so far.
    pub(super) fn reader(&self, next: Seq) -> Reader {
        match self {
            Source::InProcess { shared, files, shard, is_paced } => {
                let segments = Segments::Live(Arc::clone(shared));
                let mark = segments.mark();
                let end = Seq::new(shared.watermarks.durable()).min(segments.left_since(mark));
                let mut reader = Reader::new(Arc::clone(files), *shard, segments, next, end, mark);
                if *is_paced {
                    reader.pacer = Some(Pacer::of_tail(Arc::clone(shared) as _));
                }
                reader.uses_last_frames = true;
                reader
            }
            Source::Files { proof, .. } => proof.reader(next),
        }
    }

    /// Whether there was a cut since `reader` was created. This reads no file of another process.
    pub(super) fn has_seen_cut(&self, reader: &Reader) -> Result<bool> {
        match self {
            Source::InProcess { .. } => Ok(self.left(reader)? < Seq::new(u64::MAX)),
            Source::Files { proof, .. } => Ok(proof.has_seen_cut()),
        }
    }

    /// The last record that survives the cuts since `reader` was created.
    fn left(&self, reader: &Reader) -> Result<Seq> {
        match self {
            Source::InProcess { shared, .. } => {
                Ok(left_in_process(shared, reader).min(left_after_close(reader)?))
            }
            Source::Files { proof, .. } => Ok(Seq::new(proof.left()?.unwrap_or(u64::MAX))),
        }
    }

    /// Returns a new reader at `next`, and the last record that survives the cuts since `reader`
    /// was created. The new reader is built first, so that no concurrent cut is missed.
    pub(super) fn restart(&mut self, reader: &Reader, next: Seq) -> Result<(Reader, Seq)> {
        let again = match self {
            Source::InProcess { .. } => {
                let mut new = self.reader(next);
                new.borrows = reader.borrows;
                new.extend(None, new.end_seq().min(left_after_close(reader)?));
                (new, self.left(reader)?)
            }
            Source::Files { proof, .. } => {
                let new = proof.successor()?;
                let left = proof.left()?.unwrap_or(u64::MAX);
                **proof = new;
                (proof.reader(next), Seq::new(left))
            }
        };
        Ok(again)
    }

    /// Fails if the log of another process was deleted, replaced or rolled back.
    pub(super) fn check(&mut self) -> Result<()> {
        match self {
            Source::InProcess { .. } => Ok(()),
            Source::Files { proof, .. } => proof.check(),
        }
    }

    /// The last record known to be written, durable or not.
    pub(super) fn written(&self) -> Seq {
        match self {
            Source::InProcess { shared, .. } => Seq::new(shared.watermarks.written()),
            Source::Files { proof, .. } => proof.written(),
        }
    }

    /// The first record that is not truncated.
    pub(super) fn first_seq(&self) -> Seq {
        match self {
            Source::InProcess { shared, .. } => Segments::Live(Arc::clone(shared)).first_seq(),
            Source::Files { proof, .. } => Seq::new(proof.state().first_seq),
        }
    }

    /// The live segments that have records after `seq`, oldest first. This measures every lag.
    ///
    /// A segment counts up to the end of its last batch if that is known, and otherwise as
    /// `measure` says. A segment that is being sealed has no bytes.
    pub(super) fn spans_after(&self, seq: Seq, measure: Measure) -> Result<Vec<Span>> {
        let (known, files) = match self {
            Source::InProcess { shared, files, .. } => (known_sizes(shared, files, measure), files),
            Source::Files { proof, .. } => (proof.known_ends(), proof.files()),
        };
        let lasts = known.iter().skip(1).map(|(next, _)| next.prev()).chain([self.written()]);
        let mut spans = Vec::new();
        for (&(first_seq, end), last_seq) in known.iter().zip(lasts) {
            if last_seq <= seq {
                continue;
            }
            let measured = match end {
                Some(end) => Ok(end),
                None => files.measure(first_seq, last_seq, measure),
            };
            let bytes = match measured {
                // A file that does not open must not stop the writer's retention.
                Err(error) if matches!(self, Source::InProcess { .. }) && !error.is_shortage() => 0,
                measured => measured?,
            };
            spans.push(Span { first_seq, last_seq, bytes });
        }
        Ok(spans)
    }

    /// The updated segment list for a reader; `None` for a log of this process, whose list is
    /// shared.
    pub(super) fn segments(&self) -> Option<Segments> {
        match self {
            Source::InProcess { .. } => None,
            Source::Files { proof, .. } => Some(proof.segments()),
        }
    }

    pub(super) fn poll(&mut self, reader: &Reader) -> Result<Polled> {
        let next = reader.next_seq();
        match self {
            Source::InProcess { shared, .. } => {
                // Check this first: once the log has ended, its watermark is final.
                let ended = shared.check();
                let left = left_in_process(shared, reader).min(left_after_close(reader)?);
                let durable = Seq::new(shared.watermarks.durable()).min(left);
                match ended {
                    _ if durable >= next => Ok(Polled::UpTo(durable)),
                    Ok(()) => Ok(Polled::Nothing),
                    Err(Error::Closed) => Ok(Polled::Over),
                    Err(error) => Err(error),
                }
            }
            Source::Files { proof, .. } => {
                if proof.durable() < next {
                    proof.poll(next)?;
                }
                let first_seq = Seq::new(proof.state().first_seq);
                match proof.durable() {
                    _ if next < first_seq => Err(Error::Truncated { seq: next, first_seq }),
                    durable if durable >= next => Ok(Polled::UpTo(durable)),
                    _ => Ok(Polled::Nothing),
                }
            }
        }
    }
}

/// The first record of each segment of an open log, and its size unless that takes a read.
fn known_sizes(shared: &Shared, files: &FileCache, measure: Measure) -> Vec<(Seq, Option<u64>)> {
    let block_bytes = files.block_bytes();
    let active = shared.queue().active_end();
    let end = |segment: &SegmentInfo| match active {
        Some((first_seq, end)) if first_seq == segment.first_seq.get() => Some(end),
        _ if files.is_skipped(segment) => measure.unread(segment.bytes, block_bytes),
        _ => Some(segment.bytes),
    };
    shared.segments().iter().map(|segment| (segment.first_seq, end(segment))).collect()
}

/// The last record that survives the cuts by the next writer of a log that this process has closed.
fn left_after_close(reader: &Reader) -> Result<Seq> {
    reader.files.left_elsewhere(&reader.segments)
}

/// The last record that survives this process's cuts since `reader` was created.
pub(super) fn left_in_process(shared: &Shared, reader: &Reader) -> Seq {
    Seq::new(shared.truncations.left_since(reader.mark).unwrap_or(u64::MAX))
}
