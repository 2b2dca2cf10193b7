//! The state of a simulated disk: files, names, scheduled faults and unsynced changes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;

use super::fault::{PlannedFaults, SimFault, Struck};
use super::inode::{CrashOdds, Inode, SECTOR_BYTES};
use super::rng::Rng;

/// The free space that any change needs on a disk that copies on write.
const METADATA_BYTES: u64 = 4096;

/// A directory and everything in it.
#[derive(Clone, Debug)]
pub(super) struct DiskState {
    pub(super) dir: PathBuf,
    pub(super) rng: Rng,
    pub(super) inodes: Vec<Inode>,
    pub(super) names: BTreeMap<String, usize>,
    /// The directory's own name is durable. Until then, a power cut may lose all of it.
    pub(super) is_kept: bool,
    durable_names: BTreeMap<String, usize>,
    /// Files behave as on Windows: see [`SimDisk::like_windows`](super::SimDisk::like_windows).
    pub(super) like_windows: bool,
    pub(super) has_passing_follower: bool,
    pub(super) copies_on_write: bool,
    /// The changes of names since the last sync of the directory, one entry for each operation.
    name_changes: Vec<Vec<(String, Option<usize>)>>,
    /// The locked files, by number.
    pub(super) locked: BTreeSet<usize>,
    pub(super) now: u64,
    pub(super) calls: u64,
    pub(super) plans: PlannedFaults,
    pub(super) off: bool,
    pub(super) capacity_bytes: Option<u64>,
    pub(super) unit_bytes: u64,
    pub(super) trace: Option<Vec<String>>,
    /// How many bytes this process has read, by the name of the file.
    pub(super) bytes_read: BTreeMap<String, u64>,
}

impl DiskState {
    pub(super) fn new(rng: Rng) -> DiskState {
        DiskState {
            dir: PathBuf::from("/sim"),
            rng,
            inodes: Vec::new(),
            names: BTreeMap::new(),
            is_kept: false,
            like_windows: false,
            has_passing_follower: false,
            copies_on_write: false,
            durable_names: BTreeMap::new(),
            name_changes: Vec::new(),
            locked: BTreeSet::new(),
            now: 0,
            calls: 0,
            plans: PlannedFaults::default(),
            off: false,
            capacity_bytes: None,
            unit_bytes: 512,
            trace: None,
            bytes_read: BTreeMap::new(),
        }
    }

    pub(super) fn tick(&mut self) -> u64 {
        self.now += 1;
        self.now
    }

    /// Changes names: visible at once, durable after a sync.
    pub(super) fn rename_all(&mut self, changes: Vec<(String, Option<usize>)>) {
        apply_names(&mut self.names, &changes);
        self.name_changes.push(changes);
    }

    /// Changes names during a power cut: the change may or may not persist.
    pub(super) fn rename_perhaps(&mut self, changes: Vec<(String, Option<usize>)>) {
        self.name_changes.push(changes);
    }

    pub(super) fn sync_names(&mut self) {
        self.durable_names.clone_from(&self.names);
        self.name_changes.clear();
    }

    /// Picks a sector within a read of `bytes` and corrupts it. A permanent fault is stored in the
    /// file; a transient one is returned as a sector number and its content.
    pub(super) fn misread(
        &mut self,
        inode: usize,
        bytes: Range<usize>,
        struck: Struck,
    ) -> Option<(usize, Vec<u8>)> {
        let first = bytes.start / SECTOR_BYTES;
        let end = bytes.end.div_ceil(SECTOR_BYTES);
        let sector = first + self.rng.below(end - first);
        if let Some(line) = self.plans.struck.last_mut() {
            let start = sector * SECTOR_BYTES;
            line.push_str(&format!(" of {start}..{}", start + SECTOR_BYTES));
        }
        let mut wrong = match struck.fault {
            SimFault::StaleRead => self.inodes[inode].sector_before(sector),
            SimFault::MisdirectedRead => {
                let named: Vec<usize> = self.names.values().copied().collect();
                let other = &self.inodes[named[self.rng.below(named.len())]];
                let sectors = other.seen.len().div_ceil(SECTOR_BYTES).max(1);
                other.sector(self.rng.below(sectors))
            }
            _ => self.inodes[inode].rotten_sector(sector, &mut self.rng),
        };
        wrong.resize(SECTOR_BYTES, 0);
        if struck.for_good {
            self.inodes[inode].wrong.insert(sector, wrong);
            return None;
        }
        Some((sector, wrong))
    }

    /// The files that hold disk space.
    fn stored(&self) -> BTreeSet<usize> {
        let mut stored = BTreeSet::from_iter(self.names.values().copied());
        if self.copies_on_write {
            stored.extend(self.durable_names.values());
            stored.extend((0..self.inodes.len()).filter(|&at| self.inodes[at].link.is_some()));
        }
        stored
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.stored().into_iter().map(|inode| self.inodes[inode].seen.len() as u64).sum()
    }

    /// The disk space that a file needs to have blocks up to `end`.
    pub(super) fn growth(&self, inode: usize, end: usize) -> u64 {
        // The ballast's probe is a sparse file without a name.
        if self.copies_on_write && !self.stored().contains(&inode) {
            return end as u64;
        }
        end.saturating_sub(self.inodes[inode].seen.len()) as u64
    }

    /// Whether the disk has space for a change that adds `bytes`.
    pub(super) fn fits(&self, bytes: u64) -> bool {
        let needed = if self.copies_on_write { bytes + METADATA_BYTES } else { bytes };
        needed == 0 || self.capacity_bytes.is_none_or(|it| self.used_bytes() + needed <= it)
    }

    /// Applies a power cut.
    pub(super) fn crash(&mut self) {
        let odds = CrashOdds::roll(&mut self.rng);
        for changes in std::mem::take(&mut self.name_changes) {
            if self.rng.percent(odds.names) {
                apply_names(&mut self.durable_names, &changes);
            }
        }
        self.is_kept = self.is_kept || self.rng.percent(odds.names);
        if !self.is_kept {
            self.durable_names.clear();
        }
        self.names.clone_from(&self.durable_names);
        for inode in &mut self.inodes {
            inode.crash(odds, &mut self.rng);
        }
        self.forget_process();
    }

    /// Applies a process crash.
    pub(super) fn kill(&mut self) {
        let now = self.tick();
        for inode in &mut self.inodes {
            inode.kill(now, &mut self.rng);
        }
        self.forget_process();
    }

    fn forget_process(&mut self) {
        self.locked.clear();
        self.off = false;
        self.plans = PlannedFaults::default();
        self.bytes_read.clear();
        // Free unlinked files, unless a power cut could restore their name.
        let mut kept = Vec::new();
        let mut moved = BTreeMap::new();
        for (index, inode) in std::mem::take(&mut self.inodes).into_iter().enumerate() {
            let named = |names: &BTreeMap<String, usize>| names.values().any(|&at| at == index);
            let changing = |changes: &Vec<(String, Option<usize>)>| {
                changes.iter().any(|(_, to)| *to == Some(index))
            };
            if named(&self.names)
                || inode.link.is_some()
                || named(&self.durable_names)
                || self.name_changes.iter().any(changing)
            {
                moved.insert(index, kept.len());
                kept.push(inode);
            }
        }
        self.inodes = kept;
        self.inodes.iter_mut().for_each(|inode| inode.handles = 0);
        let lists = self.names.values_mut().chain(self.durable_names.values_mut());
        let changing = self.name_changes.iter_mut().flatten().filter_map(|(_, to)| to.as_mut());
        for index in lists.chain(changing) {
            *index = moved[index];
        }
    }
}

fn apply_names(names: &mut BTreeMap<String, usize>, changes: &[(String, Option<usize>)]) {
    for (name, to) in changes {
        match to {
            Some(inode) => names.insert(name.clone(), *inode),
            None => names.remove(name),
        };
    }
}
