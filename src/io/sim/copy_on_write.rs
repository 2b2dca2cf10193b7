//! The mode of a simulated disk that copies on write and has hard links.
//!
//! It models btrfs at a quota, so that faults reach the ballast and the copying of linked files:
//!
//! - Every change except a removal needs a free block, even an overwrite.
//! - A removed file holds its space until the removal is durable, and for ever if it has a link.

use std::io::ErrorKind;
use std::path::Path;

use super::SimDisk;
use super::rng::Rng;
use super::state::DiskState;
use super::storage::SimFile;
use crate::error::Result;
use crate::io::writable::LinkedDir;
use crate::io::{Access, Storage};

impl SimDisk {
    /// An empty disk that copies on write and has hard links. Unstable.
    #[doc(hidden)]
    pub fn copying_on_write(seed: u64) -> SimDisk {
        let mut state = DiskState::new(Rng::new(seed));
        state.copies_on_write = true;
        SimDisk::of(state)
    }

    /// Gives a file a hard link in another directory. Unstable.
    #[doc(hidden)]
    pub fn link(&self, name: &str) {
        let mut state = self.state();
        assert!(state.copies_on_write, "only that mode has hard links");
        let inode = state.names[name];
        state.inodes[inode].link = Some(name.to_owned());
    }

    /// The links whose files were written or resized since. Unstable.
    #[doc(hidden)]
    pub fn changed_links(&self) -> Vec<String> {
        let state = self.state();
        let changed = state.inodes.iter().filter(|inode| inode.is_link_changed);
        changed.filter_map(|inode| inode.link.clone()).collect()
    }

    /// The bytes that count towards the [capacity](Self::set_capacity). Unstable.
    #[doc(hidden)]
    pub fn used_bytes(&self) -> u64 {
        self.state().used_bytes()
    }
}

impl LinkedDir for SimDisk {
    type File = SimFile;

    fn path(&self) -> &Path {
        &self.dir
    }

    fn has_other_link(&self, file: &SimFile) -> Result<bool> {
        // After a power cut the inode no longer exists, and the change itself fails.
        Ok(self.state().inodes.get(file.inode).is_some_and(|inode| inode.link.is_some()))
    }

    fn create_like(&self, temp: &str, _old: &SimFile) -> Result<SimFile> {
        self.open_file(temp, Access::Create)
    }

    fn can_stand_in(&self, _copy: &SimFile, _old: &SimFile) -> Result<bool> {
        Ok(true)
    }

    fn renames_atomically(&self) -> bool {
        true
    }

    fn replace(&self, name: &str, _old: &SimFile, temp: &str) -> Result<()> {
        self.rename(temp, name)
    }

    fn discard_copy(&self, name: &str) {
        let _best_effort = self.remove(&crate::io::copy_name(name));
    }

    fn sync_names(&self) -> Result<()> {
        self.sync_dir()
    }

    fn require_own_process(&self) -> Result<()> {
        Ok(())
    }

    fn refuse_uncopyable(&self, _: &str, _: &SimFile, _: ErrorKind) -> Result<()> {
        Ok(())
    }

    fn announce_resize(&self, _name: &str, resize: &dyn Fn() -> Result<()>) -> Result<()> {
        resize()
    }
}
