//! Whether this process has changed a log, for the exit codes of the commands.
//!
//! Exit code 2 tells a script that nothing was changed. The error cannot decide that, because a
//! lack of rights looks the same at the start as after an hour of appends. Nor can a command, which
//! does not see how far a copy or a shipping session came. The library decides nothing on this.

use std::sync::atomic::{AtomicBool, Ordering};

static HAS_CHANGED: AtomicBool = AtomicBool::new(false);

pub(crate) fn note() {
    HAS_CHANGED.store(true, Ordering::Relaxed);
}

/// Whether this process has opened a log for writing, stored a cursor, changed a replica, or left
/// a copy or a part of one behind.
pub fn has_changed_log() -> bool {
    HAS_CHANGED.load(Ordering::Relaxed)
}
