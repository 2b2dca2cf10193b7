//! `CachePadded`, against false sharing.

use std::ops::Deref;

/// A value in cache lines of its own, so that writing it does not slow down those who read its
/// neighbours. Processors fetch lines of 64 bytes in pairs.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct CachePadded<T>(pub(crate) T);

impl<T> Deref for CachePadded<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}
