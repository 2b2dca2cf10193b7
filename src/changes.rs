//! Whether this process has begun to write, for the exit codes of the commands.
//!
//! Exit code 2 means that no record, checkpoint or role was changed. The error cannot decide that,
//! because a lack of rights looks the same at the start as after an hour of appends. Nor can a
//! command, which does not see how far a copy or a shipping session came. The library decides
//! nothing on this.

use std::sync::atomic::{AtomicBool, Ordering};

static HAS_CHANGED: AtomicBool = AtomicBool::new(false);

/// Records a change. A command calls this for the files that it writes itself.
pub fn note_change() {
    HAS_CHANGED.store(true, Ordering::Relaxed);
}

/// Whether this process has opened a log for writing, changed a consumer or a replica, made a
/// copy, failed to remove an unfinished one, or noted a change of its own.
pub fn has_made_change() -> bool {
    HAS_CHANGED.load(Ordering::Relaxed)
}
