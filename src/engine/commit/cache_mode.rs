//! [`CacheMode`]: whether a log writes through the page cache now.
//!
//! Threading: any thread may read it. Only the [pipeline](super::pipeline) changes it, while no
//! write or sync is in flight, so the holder of the committer's lock sees the mode of all its I/O.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Clones share the mode. The default is direct I/O.
#[derive(Clone, Debug, Default)]
pub(crate) struct CacheMode(Arc<AtomicBool>);

impl CacheMode {
    pub(crate) fn is_cached(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, is_cached: bool) {
        self.0.store(is_cached, Ordering::Relaxed);
    }
}
