//! Where a reader begins to scan.

use std::sync::Arc;

use crate::engine::recovery::SegmentInfo;
use crate::io::StorageFile;
use crate::segment::seek::Boundary;
use crate::segment::window::Window;
use crate::seq::Seq;

/// A live segment and its file.
pub(in crate::engine::read) struct OpenSegment {
    pub(in crate::engine::read) info: SegmentInfo,
    /// An upper bound on its last record.
    pub(in crate::engine::read) last_seq: Seq,
    pub(in crate::engine::read) file: Arc<dyn StorageFile>,
}

/// Where a scan can begin, and the bytes from there that are read already.
pub(super) struct Hint {
    pub(super) at: Boundary,
    pub(super) salt: u64,
    pub(super) window: Option<Window>,
}
