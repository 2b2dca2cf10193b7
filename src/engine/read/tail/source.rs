//! The log that a tail follows: one of this process, or the files of another one.

use std::sync::Arc;

use crate::engine::catalog::file_cache::FileCache;
use crate::engine::catalog::segments::Segments;
use crate::engine::commit::committer::Shared;
use crate::engine::read::reader::Reader;
use crate::engine::read::tail::proof::Proof;
use crate::engine::read::tail::wakeup::DirWatcher;
use crate::error::{Error, Result};
use crate::io::Storage;
use crate::replication::ShardId;
use crate::seq::Seq;

/// The log that is followed.
pub(super) enum Source {
    /// It is open in this process. The handle is not kept, so the log can close.
    Here { shared: Arc<Shared>, files: Arc<FileCache>, shard: ShardId },
    /// Another process may be writing it.
    Elsewhere { proof: Box<Proof>, storage: Arc<dyn Storage>, shard: ShardId, watcher: Watcher },
}

/// Begun when the tail first sleeps.
pub(super) type Watcher = Option<DirWatcher>;

/// What a look at the log brings.
pub(super) enum Look {
    /// There is more to read, up to this record.
    UpTo(Seq),
    Nothing,
    /// There will be nothing more.
    Over,
}

impl Source {
    /// A reader at `next`, after the cuts so far.
    pub(super) fn reader(&self, next: Seq) -> Reader {
        match self {
            Source::Here { shared, files, shard } => {
                let segments = Segments::Live(Arc::clone(shared));
                let mark = segments.mark();
                let end = Seq::new(shared.watermarks.durable()).min(segments.left_since(mark));
                Reader::new(Arc::clone(files), *shard, segments, next, end, mark)
            }
            Source::Elsewhere { proof, .. } => proof.reader(next),
        }
    }

    /// The last record that remains after the cuts since `reader` began.
    pub(super) fn left(&self, reader: &Reader) -> Result<Seq> {
        match self {
            Source::Here { shared, .. } => Ok(left_here(shared, reader)),
            Source::Elsewhere { proof, .. } => Ok(Seq::new(proof.left()?.unwrap_or(u64::MAX))),
        }
    }

    /// A reader at `next` that knows of all cuts so far, and the last record that remains after
    /// those since `reader` began. In this order: a cut in between is known to both.
    pub(super) fn begin_again(&mut self, reader: &Reader, next: Seq) -> Result<(Reader, Seq)> {
        let again = match self {
            Source::Here { .. } => (self.reader(next), self.left(reader)?),
            Source::Elsewhere { proof, .. } => {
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
            Source::Here { .. } => Ok(()),
            Source::Elsewhere { proof, .. } => proof.check(),
        }
    }

    /// The last record known to be written, durable or not.
    pub(super) fn written(&self) -> Seq {
        match self {
            Source::Here { shared, .. } => Seq::new(shared.watermarks.written()),
            Source::Elsewhere { proof, .. } => proof.written(),
        }
    }

    /// The first record that is not truncated.
    pub(super) fn first_seq(&self) -> Seq {
        match self {
            Source::Here { shared, .. } => Segments::Live(Arc::clone(shared)).first_seq(),
            Source::Elsewhere { proof, .. } => Seq::new(proof.state().first_seq),
        }
    }

    /// Segments that a reader has to be told of; the log of this process shows its own.
    pub(super) fn segments(&self) -> Option<Segments> {
        match self {
            Source::Here { .. } => None,
            Source::Elsewhere { proof, .. } => Some(proof.segments()),
        }
    }

    pub(super) fn look(&mut self, reader: &Reader) -> Result<Look> {
        let next = reader.next_seq();
        match self {
            Source::Here { shared, .. } => {
                // First: what is durable when a log ends is final.
                let ended = shared.check();
                let left = left_here(shared, reader);
                let durable = Seq::new(shared.watermarks.durable()).min(left);
                match ended {
                    _ if durable >= next => Ok(Look::UpTo(durable)),
                    Ok(()) => Ok(Look::Nothing),
                    Err(Error::Closed) => Ok(Look::Over),
                    Err(error) => Err(error),
                }
            }
            Source::Elsewhere { proof, .. } => {
                if proof.durable() < next {
                    proof.look()?;
                }
                let first_seq = Seq::new(proof.state().first_seq);
                match proof.durable() {
                    _ if next < first_seq => Err(Error::Truncated { seq: next, first_seq }),
                    durable if durable >= next => Ok(Look::UpTo(durable)),
                    _ => Ok(Look::Nothing),
                }
            }
        }
    }
}

/// The last record that remains after the cuts since `reader` began, in a log of this process.
pub(super) fn left_here(shared: &Shared, reader: &Reader) -> Seq {
    Seq::new(shared.truncations.left_since(reader.mark).unwrap_or(u64::MAX))
}
