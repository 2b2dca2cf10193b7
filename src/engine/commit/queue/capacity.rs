//! Reserved capacity: the bytes of permits, and which writes may use emergency segments.

use crate::io::FileId;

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

#[derive(Debug, Default)]
pub(super) struct EmergencySegments {
    /// The prepared ones, each with its size and the lowest write class that may use it.
    pub(super) ready: Vec<(FileId, u64, Purpose)>,
    /// By write class, the size of the smallest batch that waits for a segment.
    pub(super) needs: [Option<u64>; 3],
    /// The highest write class that was waiting when the last normal spare was refused.
    pub(super) offered_class: Purpose,
    /// The lowest write class that the active segment accepts (E2).
    pub(super) min_class: Purpose,
}

impl EmergencySegments {
    /// Whether the active segment accepts this write class.
    #[inline(always)]
    pub(super) fn accepts(&self, purpose: Purpose) -> bool {
        purpose >= self.min_class
    }

    pub(super) fn drain(&mut self) -> impl Iterator<Item = (FileId, u64)> + '_ {
        self.ready.drain(..).map(|(file, size, _)| (file, size))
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
