//! Reserved capacity: the bytes of permits, and which writes may use emergency segments.

use crate::io::FileId;

/// An emergency segment is larger than a normal one by `1 / EXTRA_SHARE` plus `EXTRA_UNITS` units,
/// for the additional batch headers and padding of copied records.
const EXTRA_SHARE: u64 = 8;
const EXTRA_UNITS: u64 = 2;

/// The class of a write. Later classes may use more of the emergency segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// An ordinary record.
    #[default]
    Keep,
    /// A record that makes other records dead.
    Delete,
    /// A copy that lets a segment be freed once the copy is durable.
    Compact,
}

/// The number and size of the emergency segments.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReserveLimits {
    pub(crate) segments: usize,
    pub(crate) bytes: u64,
}

impl ReserveLimits {
    /// Each segment fits the live records of a normal one, however the copies are batched.
    pub(crate) fn new(segments: usize, segment_bytes: u64, unit: u64) -> ReserveLimits {
        let bytes = segment_bytes + segment_bytes / EXTRA_SHARE + EXTRA_UNITS * unit;
        ReserveLimits { segments, bytes }
    }
}

#[derive(Debug, Default)]
pub(super) struct EmergencySegments {
    pub(super) ready: Vec<(FileId, u64)>,
    /// The size of the spare in preparation, if it is an emergency segment.
    pub(super) preparing: Option<u64>,
    /// Compaction is blocked until a segment of this size is ready.
    pub(super) compaction_needs: Option<u64>,
    /// The size to request next, after a larger one failed (E3).
    pub(super) shorter: Option<u64>,
    /// The lowest write class that the active segment accepts (E2).
    pub(super) min_class: Purpose,
}

impl EmergencySegments {
    /// Whether the active segment accepts this write class.
    #[inline(always)]
    pub(super) fn accepts(&self, purpose: Purpose) -> bool {
        purpose >= self.min_class
    }

    pub(super) fn take(&mut self, need: u64, purpose: Purpose) -> Option<(FileId, u64)> {
        let kept = match purpose {
            Purpose::Keep => return None,
            Purpose::Delete => 1,
            Purpose::Compact => 0,
        };
        if self.ready.len() <= kept {
            return None;
        }
        let at = self.ready.iter().position(|&(_, size)| size >= need)?;
        self.min_class = purpose;
        Some(self.ready.remove(at))
    }

    pub(super) fn drain(&mut self) -> impl Iterator<Item = (FileId, u64)> + '_ {
        self.ready.drain(..)
    }
}

/// The bytes that one permit reserves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PermitBytes {
    /// Reserved both in the queue and in a segment.
    pub(super) bytes: usize,
    /// The largest payload that the permit covers, including record headers.
    pub(crate) payload: usize,
}

/// The bytes that all unused permits reserve.
#[derive(Debug, Default)]
pub(super) struct OutstandingPermits {
    bytes: usize,
}

impl OutstandingPermits {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn remove(&mut self, permit_bytes: PermitBytes) {
        self.bytes -= permit_bytes.bytes;
    }

    pub(super) fn add(&mut self, permit_bytes: PermitBytes) {
        self.bytes += permit_bytes.bytes;
    }
}
