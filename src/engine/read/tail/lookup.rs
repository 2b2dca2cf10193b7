//! What consumers need from a tail besides its next record: batches, records by number, and the
//! sizes of the segments.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use crate::engine::catalog::state_watch::StateWatch;
use crate::engine::for_readers::sparse_index::Neighbours;
use crate::engine::read::tail::Tail;
use crate::engine::read::tail::proof::watch_state;
use crate::engine::read::tail::source::{Source, Span, left_in_process};
use crate::engine::record::Record;
use crate::error::{Error, Result};
use crate::format::BatchHeader;
use crate::io::Storage;
use crate::segment::end::Measure;
use crate::seq::Seq;
use crate::shard::ShardId;
use crate::wakers::budget::spend;

impl Tail {
    /// Opens `state`, and fails as [`of_files`](Self::of_files) does if there is no valid one.
    pub(crate) fn require_state(storage: &dyn Storage, shard: ShardId) -> Result<Arc<StateWatch>> {
        watch_state(storage, shard)
    }

    /// Fails in a forked child.
    pub(crate) fn require_own_process(&self) -> Result<()> {
        self.reader.require_own_process()
    }

    pub(crate) fn dir(&self) -> &Path {
        self.reader.dir()
    }

    /// The last record that is known to be durable now.
    pub(crate) fn durable_seq(&mut self) -> Result<Seq> {
        match &mut self.source {
            Source::InProcess { shared, .. } => Ok(Seq::new(shared.watermarks.durable())),
            Source::Files { proof, .. } => {
                proof.poll(self.reader.next_seq()).map(|()| proof.durable())
            }
        }
    }

    /// Whether the writer is another process that is known to show its watermark.
    pub(crate) fn is_shown(&self) -> bool {
        matches!(&self.source, Source::Files { proof, .. } if proof.is_shown())
    }

    /// Whether a cut in this process removes a record that the tail has returned. That is known
    /// before the cut reaches `state`.
    pub(crate) fn is_past_cut(&self) -> bool {
        matches!(&self.source, Source::InProcess { shared, .. }
            if left_in_process(shared, &self.reader) < self.next_seq().prev())
    }

    /// Moves a tail that has not returned a record yet.
    pub(crate) fn seek(&mut self, seq: Seq) {
        self.reader.move_to(seq);
    }

    /// Lets a truncation in this process close the tail's file, for a tail that has not returned a
    /// record yet, and whose records a cursor holds.
    pub(crate) fn borrow_files(&mut self) {
        self.reader.borrows = true;
    }

    /// Closes a borrowed file that no truncation can close. The next read opens it again.
    pub(crate) fn close_file(&self) {
        if self.reader.files.misses_truncations() {
            self.reader.files.retain(|_| false);
        }
    }

    /// Whether the batch of the last returned record has more.
    pub(crate) fn is_inside_batch(&self) -> bool {
        self.reader.left_in_batch() > 0
    }

    /// Returns `first`, the record that the tail has just returned, and the rest of its batch.
    pub(crate) fn batch_from(&mut self, first: Record) -> Vec<Record> {
        let rest = self.reader.left_in_batch();
        spend(rest);
        let mut batch = Vec::with_capacity(rest + 1);
        batch.push(first);
        for _ in 0..rest {
            let next = self.next_seq();
            let Some(Ok(record)) = self.reader.next() else {
                // A cut has removed the rest. The next read deals with it.
                self.reader.move_to(next);
                break;
            };
            batch.push(record);
        }
        batch
    }

    /// Reads a record that is written, even if it is not known to be durable. `None` if the log
    /// does not have it. The tail does not move.
    pub(crate) fn record_at(&self, seq: Seq) -> Result<Option<Record>> {
        match self.records(seq..=seq).next() {
            Some(Err(Error::Truncated { .. })) => Ok(None),
            read => read.transpose(),
        }
    }

    /// The time of the record that [`record_at`](Self::record_at) would return. It is only for
    /// reports, because it comes from a header that is not verified: that would read the batch.
    pub(crate) fn time_at(&self, seq: Seq) -> Result<Option<u64>> {
        match self.find_header(seq) {
            Some(header) => Ok(Some(header.time_nanos)),
            // A read reports why the search has failed, or succeeds without it.
            None => Ok(self.record_at(seq)?.map(|record| record.time_nanos())),
        }
    }

    fn find_header(&self, seq: Seq) -> Option<BatchHeader> {
        if !(self.source.first_seq()..=self.written_seq()).contains(&seq) {
            return None;
        }
        let reader = self.source.reader(seq);
        let segment = reader.open_segment().ok()?;
        let (found, _) = reader.search(&segment, Neighbours::default(), seq.get()).ok()??;
        // The file may have been recycled meanwhile.
        reader.check_live(segment.info.first_seq).ok()?;
        found.header
    }

    /// Like [`record_at`](Self::record_at), for those of `seqs` that the log has.
    pub(crate) fn records(
        &self,
        seqs: RangeInclusive<Seq>,
    ) -> impl Iterator<Item = Result<Record>> {
        let first = self.source.first_seq().max(*seqs.start());
        let last = self.written_seq().min(*seqs.end());
        let reader = (first <= last).then(|| {
            let mut reader = self.source.reader(first);
            reader.extend(None, last);
            reader.seek(first);
            (first.get()..=last.get()).zip(reader).map(|(_, record)| record)
        });
        reader.into_iter().flatten()
    }

    /// The live segments that have records after `seq`, oldest first.
    pub(crate) fn spans_after(&self, seq: Seq, measure: Measure) -> Result<Vec<Span>> {
        self.source.spans_after(seq, measure)
    }
}
