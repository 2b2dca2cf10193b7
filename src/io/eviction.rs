//! [`Eviction`]: how far a read of the disk may empty the page cache.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// What an uncached read evicts, where nothing else gets it past the page cache.
#[derive(Clone, Debug)]
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux evicts"))]
pub(crate) enum Eviction {
    /// Its range, whenever direct I/O is in doubt.
    Range,
    /// Its range, once the device has proved not to deliver it.
    RangeIfNeeded,
    /// The whole file, once for each handle, and only if needed. An eviction for each read would
    /// discard what the kernel has read ahead, which slows a scrub of compressed btrfs by half.
    /// Bytes that are written during the pass may come from the cache.
    FileIfNeeded,
    /// Nothing. It takes what the cache has instead, and sets the flag.
    Nothing(Arc<AtomicBool>),
}
