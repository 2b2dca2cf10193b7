//! The last small batches, kept in memory while a follower is connected.
//!
//! Direct I/O leaves no copy in the page cache. Reading a batch back from the disk would add a
//! quarter to the latency of a confirmed append.
//!
//! A frame here may not be durable, or may have been cut. A reader verifies it like one from the
//! disk, and reads only up to the durable watermark.
//!
//! Threading: any thread. The lock is a leaf, and the committer never waits for it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

const FRAMES_MAX: usize = 16;
/// Reading a larger batch takes little time next to sending it.
const FRAME_BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
struct KeptFrame {
    segment: u64,
    offset: u64,
    bytes: Arc<Vec<u8>>,
}

#[derive(Debug, Default)]
pub(crate) struct LastFrames {
    users: AtomicUsize,
    frames: Mutex<VecDeque<KeptFrame>>,
}

/// Frames are kept until this is dropped.
#[derive(Debug)]
pub(crate) struct KeepFrames(Arc<LastFrames>);

impl LastFrames {
    pub(crate) fn keep(self: &Arc<LastFrames>) -> KeepFrames {
        self.users.fetch_add(1, Ordering::Relaxed);
        KeepFrames(Arc::clone(self))
    }

    fn is_used(&self) -> bool {
        self.users.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn offer(&self, segment: u64, offset: u64, frame: &[u8]) {
        if self.is_used()
            && frame.len() <= FRAME_BYTES_MAX
            && let Ok(mut frames) = self.frames.try_lock()
        {
            frames.truncate(FRAMES_MAX - 1);
            frames.push_front(KeptFrame { segment, offset, bytes: Arc::new(frame.to_vec()) });
        }
    }

    pub(crate) fn get(&self, segment: u64, offset: u64) -> Option<Arc<Vec<u8>>> {
        let frames = self.is_used().then(|| self.frames.lock().ok())??;
        let frame = frames.iter().find(|it| it.segment == segment && it.offset == offset)?;
        Some(Arc::clone(&frame.bytes))
    }
}

impl Drop for KeepFrames {
    fn drop(&mut self) {
        self.0.users.fetch_sub(1, Ordering::Relaxed);
    }
}
