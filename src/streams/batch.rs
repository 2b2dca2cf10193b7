//! Atomic batches of changes to several streams.

use std::sync::Arc;

use crate::streams::id::StreamId;
use crate::streams::record::INDEX_MAX;
use crate::streams::state::Change;
use crate::{Error, Result, between};

/// The maximum size of a stream's metadata in bytes.
pub const META_BYTES_MAX: usize = 4096;

/// Changes to any streams that are applied in order and atomically: a crash never leaves a part of
/// them. Pass it to [`Streams::write`](crate::streams::Streams::write) or
/// [`Streams::submit`](crate::streams::Streams::submit).
///
/// A stream that does not exist is created by its first record or metadata.
#[derive(Clone, Debug, Default)]
pub struct StreamBatch {
    pub(crate) changes: Vec<(StreamId, Change<'static>)>,
}

impl StreamBatch {
    /// An empty batch.
    pub fn new() -> StreamBatch {
        StreamBatch::default()
    }

    /// Appends a record to a stream.
    ///
    /// # Errors
    ///
    /// [`Error::StreamName`]; the batch is unchanged.
    pub fn append(
        &mut self,
        stream: impl Into<StreamId>,
        data: impl AsRef<[u8]>,
    ) -> Result<&mut StreamBatch> {
        self.push(stream, Change::Append(data.as_ref().to_vec().into()))
    }

    /// Replaces the metadata of a stream; see
    /// [`Stream::set_meta`](crate::streams::Stream::set_meta).
    ///
    /// # Errors
    ///
    /// [`Error::StreamName`], or [`Error::ValueTooLarge`] above [`META_BYTES_MAX`]; the batch is
    /// unchanged.
    pub fn set_meta(
        &mut self,
        stream: impl Into<StreamId>,
        meta: impl AsRef<[u8]>,
    ) -> Result<&mut StreamBatch> {
        self.push(stream, Change::Meta(checked_meta(meta.as_ref())?))
    }

    /// Removes all records after `index`, or all; see
    /// [`Stream::truncate_after`](crate::streams::Stream::truncate_after).
    ///
    /// # Errors
    ///
    /// [`Error::StreamName`]; the batch is unchanged.
    pub fn truncate_after(
        &mut self,
        stream: impl Into<StreamId>,
        index: impl Into<Option<u64>>,
    ) -> Result<&mut StreamBatch> {
        self.push(stream, truncation_after(index.into()))
    }

    /// Removes all records before `index`; see
    /// [`Stream::truncate_before`](crate::streams::Stream::truncate_before).
    ///
    /// # Errors
    ///
    /// [`Error::StreamName`], or [`Error::Option`] for an index above 2⁶³-1; the batch is
    /// unchanged.
    pub fn truncate_before(
        &mut self,
        stream: impl Into<StreamId>,
        index: u64,
    ) -> Result<&mut StreamBatch> {
        self.push(stream, truncation_before(index)?)
    }

    /// Deletes a stream; see [`Stream::delete`](crate::streams::Stream::delete). It is no error if
    /// the stream does not exist.
    ///
    /// # Errors
    ///
    /// [`Error::StreamName`]; the batch is unchanged.
    pub fn delete(&mut self, stream: impl Into<StreamId>) -> Result<&mut StreamBatch> {
        self.push(stream, Change::Delete)
    }

    fn push(
        &mut self,
        stream: impl Into<StreamId>,
        change: Change<'static>,
    ) -> Result<&mut StreamBatch> {
        let stream = stream.into();
        stream.check()?;
        self.changes.push((stream, change));
        Ok(self)
    }

    /// The number of changes.
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    /// Whether the batch is empty.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Empties the batch and keeps its memory.
    pub fn clear(&mut self) {
        self.changes.clear();
    }
}

pub(crate) fn checked_meta(meta: &[u8]) -> Result<Arc<[u8]>> {
    match meta.len() <= META_BYTES_MAX {
        true => Ok(meta.into()),
        false => {
            let bytes = meta.len() as u64;
            let limit = META_BYTES_MAX as u64;
            Err(Error::ValueTooLarge { bytes, limit })
        }
    }
}

pub(crate) fn truncation_after(index: Option<u64>) -> Change<'static> {
    Change::TruncateEnd(index.map_or(0, |index| index.saturating_add(1).min(u64::MAX - 1)))
}

pub(crate) fn truncation_before(index: u64) -> Result<Change<'static>> {
    between("truncate_before", index, 0..=INDEX_MAX)?;
    Ok(Change::TruncateFront(index))
}
