//! The emergency segments of a log that is being opened or closed.

use crate::engine::log::OpenLog;
use crate::error::Result;
use crate::io::{Cover, ballast};
use crate::segment::name::is_emergency;

impl OpenLog {
    /// Continues with the files of the last run. If that crashed, it may have been using one, and
    /// recovery has just freed the rest of that. A log without the option leaves them alone.
    pub(crate) fn resume_emergency_files(&self) -> Result<()> {
        if self.options.emergency_segments.is_none() {
            return Ok(());
        }
        let files = &self.shared.emergency;
        let mut found = self.storage.list()?;
        found.retain(|name| is_emergency(self.options.shard, name) && !ballast::owns(name));
        for name in found.iter().filter(|name| !files.names().contains(name)) {
            self.storage.remove(name)?;
        }
        if files.names().is_empty() || found.is_empty() && self.shared.segments().is_empty() {
            return Ok(());
        }
        let cover = self.cover();
        unless_short(match found.is_empty() && self.recovery.was_closed {
            // This log has never had the files, as a copy has not.
            true => files.fill(&*self.storage, cover, cover),
            false => files.resume(&*self.storage, cover),
        })
    }

    /// Gives the files the space that closing has freed, or shrinks them to what a small log needs.
    pub(super) fn leave_emergency_files(&self) -> Result<()> {
        if !self.shared.emergency.is_in_use() {
            return Ok(());
        }
        let cover = self.cover();
        unless_short(self.shared.emergency.resize(&*self.storage, cover))?;
        ballast::refill(&*self.storage);
        Ok(())
    }

    /// What the files must cover now.
    fn cover(&self) -> Cover {
        let sizes = self.shared.committer().sizes(&self.shared);
        self.shared.queue().supply.cover(&sizes, 0)
    }
}

/// A log opens and closes on a full disk.
fn unless_short(result: Result<()>) -> Result<()> {
    result.or_else(|error| if error.is_shortage() { Ok(()) } else { Err(error) })
}
