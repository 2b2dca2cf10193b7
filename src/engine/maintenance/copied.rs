//! Marks a new log as the compacted copy of another.

use crate::engine::Log;
use crate::error::Result;

impl Log {
    /// Records that all records so far are copies of older data, so that no recovery policy gives
    /// them up as the newest changes. The mark covers them once the log is closed.
    pub(crate) fn mark_as_copies(&self) -> Result<()> {
        let mut file = self.inner.state();
        let mut state = file.current().clone();
        state.set_whole_from(self.appended_seq().get());
        self.write_state(&mut file, state)
    }
}
