//! The [`Storage`] of a simulated disk.

use std::mem::DropGuard;
use std::path::Path;

use super::SimDisk;
use super::fault::{Call, SimFault};
use super::inode::{Change, Inode};
use super::rng::Rng;
use super::state::DiskState;
use crate::error::{Error, Result, calls};
use crate::io::file_worker::Shorten;
use crate::io::stepper::{Stepper, wake_tasks};
use crate::io::writable::WritableFile;
use crate::io::{Access, BallastLock, LockGuard, Storage, StorageFile};
use crate::shard::ShardId;

impl Storage for SimDisk {
    fn dir(&self) -> &Path {
        &self.dir
    }

    fn stepper(&self, shard: ShardId) -> Stepper {
        // Under a model checker, the logs have threads.
        if cfg!(ringwal_model) { Stepper::default() } else { self.stepper_of(shard) }
    }

    fn list(&self) -> Result<Vec<String>> {
        Ok(self.call("list", "", Call::Open)?.names.keys().cloned().collect())
    }

    fn open(&self, name: &str, access: Access) -> Result<Box<dyn StorageFile>> {
        let file = self.open_file(name, access)?;
        if self.ballast_lock.is_some() && access != Access::Read {
            return Ok(Box::new(WritableFile::new(self.clone(), file, name)));
        }
        Ok(Box::new(file))
    }

    fn open_for_commits(&self, name: &str) -> Result<Box<dyn StorageFile>> {
        Ok(Box::new(self.open_file(name, Access::Write)?))
    }

    fn is_shared(&self, name: &str) -> bool {
        let state = self.state();
        state.names.get(name).is_some_and(|&inode| state.inodes[inode].link.is_some())
    }

    fn block_bytes(&self) -> u64 {
        self.state().unit_bytes
    }

    fn ballast_lock(&self) -> Option<&BallastLock> {
        self.ballast_lock.as_deref()
    }

    fn recycle(&self, from: &str, to: &str) -> Result<bool> {
        if self.is_shared(from) {
            return Ok(false);
        }
        match self.rename(from, to) {
            Err(error) if error.is_shortage() => Ok(false),
            renamed => renamed.map(|()| true),
        }
    }

    fn rename(&self, from: &str, to: &str) -> Result<()> {
        let changes = |state: &DiskState| {
            let inode = state.names.get(from).copied()?;
            Some(vec![(from.to_owned(), None), (to.to_owned(), Some(inode))])
        };
        self.change_names(calls::RENAME, from, to, changes)
    }

    fn remove(&self, name: &str) -> Result<()> {
        let changes = |state: &DiskState| {
            state.names.contains_key(name).then(|| vec![(name.to_owned(), None)])
        };
        self.change_names("remove", name, name, changes)
    }

    fn sync_dir(&self) -> Result<()> {
        let mut state = self.call(calls::SYNC_DIR, "", Call::Other)?;
        state.sync_names();
        state.is_kept |= state.like_windows;
        Ok(())
    }

    fn sync_parent(&self) -> Result<()> {
        let mut state = self.call(calls::SYNC_PARENT, "", Call::Open)?;
        state.is_kept |= !state.like_windows;
        Ok(())
    }

    fn lock(&self, name: &str) -> Result<Box<dyn LockGuard>> {
        let mut state = self.call("lock", name, Call::Open)?;
        if !state.names.contains_key(name) {
            let inode = new_inode(&mut state);
            state.rename_all(vec![(name.to_owned(), Some(inode))]);
        }
        let inode = state.names.get(name).copied();
        let inode = inode.ok_or_else(|| self.missing("lock", name))?;
        self.lock_inode(&mut state, inode, name)
    }
}

impl SimDisk {
    pub(super) fn open_file(&self, name: &str, access: Access) -> Result<SimFile> {
        let op = if access == Access::Create { "create" } else { calls::OPEN };
        let mut state = match self.call(op, name, Call::Open) {
            Ok(state) => state,
            Err(mut failed) => {
                if failed.is(SimFault::PowerCut) && access == Access::Create {
                    let inode = new_inode(&mut failed.state);
                    failed.state.rename_perhaps(vec![(name.to_owned(), Some(inode))]);
                }
                return Err(failed.error);
            }
        };
        let inode = match (access, state.names.get(name).copied()) {
            (Access::Create, Some(_)) => {
                let source = std::io::ErrorKind::AlreadyExists.into();
                return Err(Error::io(op, self.dir.join(name), source));
            }
            (Access::Create, None) if !state.fits(0) => return Err(self.full(op, name)),
            (Access::Create, None) => {
                let inode = new_inode(&mut state);
                state.rename_all(vec![(name.to_owned(), Some(inode))]);
                inode
            }
            (_, Some(inode)) => inode,
            (_, None) => return Err(self.missing(op, name)),
        };
        Ok(SimFile::of(self, &mut state, name, inode))
    }

    fn lock_inode(
        &self,
        state: &mut DiskState,
        inode: usize,
        name: &str,
    ) -> Result<Box<dyn LockGuard>> {
        if !state.locked.insert(inode) {
            return Err(Error::Locked { path: self.dir.join(name), pid: None });
        }
        Ok(Box::new(SimLock { file: SimFile::of(self, state, name, inode) }))
    }

    /// Renames `from` to `to`, or removes it if the two are the same.
    fn change_names(
        &self,
        op: &'static str,
        from: &str,
        to: &str,
        changes: impl Fn(&DiskState) -> Option<Vec<(String, Option<usize>)>>,
    ) -> Result<()> {
        match self.call(op, from, Call::Other) {
            Ok(mut state) => {
                let changes = changes(&state).ok_or_else(|| self.missing(op, from))?;
                let gone = state.names.get(to).copied();
                let is_kept = |inode| match from == to {
                    true => state.locked.contains(&inode),
                    false => state.inodes[inode].handles > 0,
                };
                if state.like_windows && gone.is_some_and(is_kept) {
                    let source = std::io::ErrorKind::PermissionDenied.into();
                    return Err(Error::io(op, self.dir.join(to), source));
                }
                if from != to && !state.fits(0) {
                    return Err(self.full(op, from));
                }
                state.rename_all(changes);
                Ok(())
            }
            Err(mut failed) => {
                if let (true, Some(changes)) =
                    (failed.is(SimFault::PowerCut), changes(&failed.state))
                {
                    failed.state.rename_perhaps(changes);
                }
                Err(failed.error)
            }
        }
    }
}

fn new_inode(state: &mut DiskState) -> usize {
    state.inodes.push(Inode::default());
    state.inodes.len() - 1
}

#[derive(Debug)]
struct SimLock {
    file: SimFile,
}

impl LockGuard for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        self.file.disk.state().locked.remove(&self.file.inode);
    }
}

/// An open file of a [`SimDisk`].
#[derive(Debug)]
pub(crate) struct SimFile {
    pub(super) disk: SimDisk,
    pub(super) name: String,
    pub(super) inode: usize,
}

impl SimFile {
    fn of(disk: &SimDisk, state: &mut DiskState, name: &str, inode: usize) -> SimFile {
        state.inodes[inode].handles += 1;
        SimFile { disk: disk.clone(), name: name.to_owned(), inode }
    }
}

impl Clone for SimFile {
    fn clone(&self) -> SimFile {
        // After a power cut the inode no longer exists.
        if let Some(inode) = self.disk.state().inodes.get_mut(self.inode) {
            inode.handles += 1;
        }
        SimFile { disk: self.disk.clone(), name: self.name.clone(), inode: self.inode }
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        if let Some(inode) = self.disk.state().inodes.get_mut(self.inode) {
            inode.handles -= 1;
        }
    }
}

impl Shorten for SimFile {
    fn shorten(&self, bytes: u64) -> Result<()> {
        self.set_bytes(bytes).and_then(|()| self.sync())
    }
}

impl SimFile {
    fn read(&self, buf: &mut [u8], offset: u64, is_direct: bool) -> Result<usize> {
        let offset = offset as usize;
        let left = |state: &DiskState| match state.inodes.get(self.inode) {
            Some(inode) => inode.seen.len().saturating_sub(offset).min(buf.len()),
            None => 0,
        };
        let is_empty = left(&self.disk.state()) == 0;
        let call = if is_empty { Call::Other } else { Call::Read };
        let (mut state, struck) = match self.disk.call(calls::READ, &self.name, call) {
            Ok(state) => (state, None),
            Err(failed) => match failed.struck.filter(|struck| struck.fault.is_of_read()) {
                None => return Err(failed.error),
                read => (failed.state, read),
            },
        };
        let len = left(&state);
        if state.inodes[self.inode].fails_read(offset..offset + len, is_direct) {
            const EIO: i32 = 5;
            let source = std::io::Error::from_raw_os_error(EIO);
            return Err(Error::io(calls::READ, self.disk.dir.join(&self.name), source));
        }
        let once =
            struck.and_then(|struck| state.misread(self.inode, offset..offset + len, struck));
        state.inodes[self.inode].read(offset, &mut buf[..len], once, is_direct);
        *state.bytes_read.entry(self.name.clone()).or_default() += len as u64;
        Ok(len)
    }

    fn change_cache(&self, change: fn(&mut Inode, &mut Rng)) {
        let mut state = self.disk.state();
        let DiskState { inodes, rng, .. } = &mut *state;
        if let Some(inode) = inodes.get_mut(self.inode) {
            change(inode, rng);
        }
    }

    fn change(&self, op: &'static str, change: Change, end: usize) -> Result<()> {
        let is_write = matches!(change, Change::Write { .. });
        match self.disk.call(op, &self.name, if is_write { Call::Write } else { Call::Other }) {
            Ok(mut state) => {
                self.disk.check_space(&state, self.inode, end, &self.name)?;
                state.inodes[self.inode].remap(&change);
                let rewrite = state.inodes[self.inode].rewrite_by(&change, state.unit_bytes);
                for change in std::iter::once(change).chain(rewrite) {
                    let now = state.tick();
                    state.inodes[self.inode].change(now, now, change);
                }
                Ok(())
            }
            // A write that fails for lack of space writes nothing.
            Err(failed) if is_write && failed.error.is_shortage() => Err(failed.error),
            // The power was already off: invariant 2.
            Err(failed) if failed.struck.is_none() => Err(failed.error),
            Err(mut failed) => {
                let is_short = failed.is(SimFault::ShortWrite);
                let state = &mut *failed.state;
                let id = state.tick();
                if let Some(inode) = state.inodes.get_mut(self.inode) {
                    inode.begin(id, change, !is_short);
                    if is_short {
                        let keep = state.rng.below(inode.bytes_of(id).max(1));
                        inode.shorten(id, keep, id);
                    }
                }
                Err(failed.error)
            }
        }
    }
}

impl StorageFile for SimFile {
    fn bytes(&self) -> Result<u64> {
        let state = self.disk.call("stat", &self.name, Call::Other)?;
        Ok(state.inodes[self.inode].seen.len() as u64)
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.read(buf, offset, false)
    }

    fn peek_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        let state = self.disk.state();
        // After a power cut the inode no longer exists.
        let Some(inode) = state.inodes.get(self.inode) else { return Ok(0) };
        let len = inode.seen.len().saturating_sub(offset as usize).min(buf.len());
        inode.read(offset as usize, &mut buf[..len], None, false);
        Ok(len)
    }

    fn read_uncached_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.change_cache(Inode::settle_lost);
        self.read(buf, offset, true)
    }

    fn write_at(&self, data: &[u8], offset: u64) -> Result<()> {
        let end = offset as usize + data.len();
        let _wake = DropGuard::new(&*self.disk.logs, wake_tasks);
        self.change("write", Change::write(offset as usize, data.to_vec()), end)
    }

    fn write_zeros(&self, from: u64, to: u64) -> Result<()> {
        let zeros = vec![0; to.saturating_sub(from) as usize];
        self.change("write zeros", Change::write(from as usize, zeros), to as usize)
    }

    fn reserve(&self, bytes: u64) -> Result<bool> {
        self.change("reserve", Change::Length(bytes as usize), bytes as usize)?;
        Ok(true)
    }

    fn set_bytes(&self, bytes: u64) -> Result<()> {
        self.change("cut", Change::Length(bytes as usize), 0)
    }

    fn set_name(&mut self, name: &str) {
        name.clone_into(&mut self.name);
    }

    fn lock(&self) -> Result<Option<Box<dyn LockGuard>>> {
        let mut state = self.disk.call("lock", &self.name, Call::Open)?;
        if state.like_windows {
            return Ok(None);
        }
        self.disk.lock_inode(&mut state, self.inode, &self.name).map(Some)
    }

    fn sync(&self) -> Result<()> {
        let _wake = DropGuard::new(&*self.disk.logs, wake_tasks);
        match self.disk.call(calls::SYNC, &self.name, Call::Other) {
            Ok(mut state) => {
                state.inodes[self.inode].sync(|_| true);
                Ok(())
            }
            Err(mut failed) => {
                if let Some(inode) = failed.state.inodes.get_mut(self.inode) {
                    inode.fail_sync(|_| true);
                }
                Err(failed.error)
            }
        }
    }

    fn replacement(&self) -> Result<Option<Box<dyn StorageFile>>> {
        let named = self.disk.state().names.get(&self.name).copied();
        if self.disk.ballast_lock.is_none() || named == Some(self.inode) {
            return Ok(None);
        }
        self.disk.open(&self.name, Access::Read).map(Some)
    }

    fn drop_cache(&self) {
        self.change_cache(Inode::drop_cache);
    }
}
