//! A segment's file that only the [`FileCache`] keeps open.
//!
//! A deleted file uses its disk space until it is closed, and a scanner may wait for days. So each
//! call borrows the file from the cache, which may close it at any time, and opens it again.
//!
//! The name may then be gone, which reads as an empty file, or belong to another file. A scanner
//! stops at either, as it does in a recycled file, and its owner finds the reason in `state`.
//!
//! Threading: any thread may read.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use crate::engine::catalog::file_cache::FileCache;
use crate::engine::catalog::segments::Segments;
use crate::engine::recovery::SegmentInfo;
use crate::error::{Error, Result};
use crate::io::{LockGuard, StorageFile, refuse_changes};

pub(crate) struct BorrowedFile {
    files: Arc<FileCache>,
    segments: Segments,
    segment: SegmentInfo,
}

impl BorrowedFile {
    pub(crate) fn of(
        files: &Arc<FileCache>,
        segments: &Segments,
        segment: &SegmentInfo,
    ) -> Arc<dyn StorageFile> {
        Arc::new(BorrowedFile {
            files: Arc::clone(files),
            segments: segments.clone(),
            segment: segment.clone(),
        })
    }

    /// The result of `call`, or the default value if the file is gone.
    fn with<T: Default>(&self, call: impl FnOnce(&dyn StorageFile) -> Result<T>) -> Result<T> {
        match self.files.get(&self.segment, || self.segments.contains(self.segment.first_seq)) {
            Ok(file) => call(&*file),
            Err(error) if error.is_missing() => Ok(T::default()),
            Err(error) => Err(error),
        }
    }
}

// Not a `FileView`, which keeps one file open below it.
#[warn(clippy::missing_trait_methods)]
impl StorageFile for BorrowedFile {
    refuse_changes!();

    fn bytes(&self) -> Result<u64> {
        self.with(|file| file.bytes())
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.with(|file| file.read_at(buf, offset))
    }

    fn peek_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.with(|file| file.peek_at(buf, offset))
    }

    fn read_uncached_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.with(|file| file.read_uncached_at(buf, offset))
    }

    fn next_data(&self, from: u64) -> Result<Option<u64>> {
        self.with(|file| file.next_data(from))
    }

    fn pin(&self) -> Result<bool> {
        // A pin would end when the cache closes the file.
        Ok(false)
    }

    fn read_ahead(&self) -> Option<Arc<dyn StorageFile>> {
        None
    }

    fn prefetch(&self, range: Range<u64>) -> bool {
        self.with(|file| Ok(file.prefetch(range))).unwrap_or(false)
    }

    fn is_renamed(&self) -> Result<bool> {
        // Unknown, because an earlier call may have used another file.
        Ok(true)
    }

    fn replacement(&self) -> Result<Option<Box<dyn StorageFile>>> {
        self.with(|file| file.replacement())
    }

    fn drop_cache(&self) {}
}

impl fmt::Debug for BorrowedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BorrowedFile").field("name", &self.segment.name).finish_non_exhaustive()
    }
}
