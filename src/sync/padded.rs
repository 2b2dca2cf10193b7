//! `CachePadded`, against false sharing.

use std::ops::Deref;

/// Aligns a value to its own cache lines, so that writing it does not slow down readers of adjacent
/// values. CPUs fetch 64-byte lines in pairs.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct CachePadded<T>(pub(crate) T);

impl<T> Deref for CachePadded<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}
