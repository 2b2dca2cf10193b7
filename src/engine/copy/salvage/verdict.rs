//! Combines what the page cache has with what is on the disk.
//!
//! The cache may have records that the disk has lost. They pass their checksums, so a salvage keeps
//! them. But the next reboot empties the cache, so only the disk can show that a log is sound. A
//! salvage therefore searches both, unless the disk has the whole log. It evicts nothing before it
//! has copied its records.

use std::sync::Arc;

use crate::engine::copy::salvage::Salvage;
use crate::engine::options::Builder;
use crate::engine::recovery::same_log::SameLog;
use crate::error::Result;
use crate::io::{Disk, Eviction, StdStorage};

impl Builder {
    /// Like [`salvage`](Self::salvage), but finds only what is on the disk. Only for the commands.
    #[doc(hidden)]
    pub fn search_disk(self, disk: &Disk) -> Result<Salvage> {
        let storage = SameLog::on_disk(disk, self.options.shard)?;
        let found = self.salvage_on(Arc::new(storage))?;
        Ok(Salvage { has_read_cache: disk.has_read_cache(), ..found })
    }

    pub(super) fn salvage_cache_and_disk(self) -> Result<Salvage> {
        let disk = self.options.disk_or(Disk::keeping_cache);
        let on_disk = self.clone().search_disk(&disk)?;
        // Without the mark of a close, the cache may have a last batch that the disk has lost.
        let is_closed = on_disk.state.as_ref().is_some_and(|state| state.clean);
        if is_closed && on_disk.loss() == (false, 0, false) && on_disk.bad_blocks.is_empty() {
            return Ok(on_disk);
        }
        // Only the retry of an unreadable block goes past the cache. It could evict good copies of
        // the blocks next to it.
        let real = || StdStorage::new(&self.options.dir).with_eviction(Eviction::RangeIfNeeded);
        let storage = self.options.simulated().unwrap_or_else(|| Arc::new(real()));
        let storage = SameLog::of(storage, self.options.shard)?;
        let mut cached = self.salvage_on(storage)?;
        // Faulty memory can spoil the cached copy instead.
        if cached.recovery.corruption.is_some() && on_disk.loss() < cached.loss() {
            return Ok(on_disk);
        }
        cached.take_verdict(on_disk);
        Ok(cached)
    }
}

impl Salvage {
    /// Whether the page cache may have hidden damage from the verdict. Only for the commands.
    #[doc(hidden)]
    pub fn has_read_cache(&self) -> bool {
        self.has_read_cache
    }

    /// Judges the disk again, and evicts the log from the page cache if that takes it. Call it only
    /// after the records are written. Only for the commands.
    #[doc(hidden)]
    pub fn judge_disk(&mut self) -> Result<()> {
        let disk = Disk::evicting(self.dir());
        self.take_verdict(Builder { options: self.options.clone() }.search_disk(&disk)?);
        Ok(())
    }

    /// The number of records that the disk is known to lack, but the page cache has. Only for the
    /// commands.
    #[doc(hidden)]
    pub fn records_only_cached(&self) -> u64 {
        self.records_only_cached
    }

    fn take_verdict(&mut self, on_disk: Salvage) {
        self.has_read_cache = on_disk.has_read_cache;
        self.is_unreadable |= on_disk.is_unreadable;
        self.bad_blocks.extend_from_slice(&on_disk.bad_blocks);
        self.bad_blocks.sort();
        self.bad_blocks.dedup();
        if on_disk.recovery.corruption.is_some() {
            self.recovery.verdict = on_disk.recovery.verdict;
            self.recovery.rule = on_disk.recovery.rule;
            self.recovery.corruption.clone_from(&on_disk.recovery.corruption);
            self.records_only_cached = on_disk.missing().saturating_sub(self.missing());
            self.on_disk = Some(Box::new(on_disk));
        }
    }

    /// What the search has not found, the worst first.
    fn loss(&self) -> (bool, u64, bool) {
        (self.is_state_lost, self.missing(), self.recovery.corruption.is_some())
    }

    fn missing(&self) -> u64 {
        self.covered.iter().fold(self.records_lost(), |sum, it| sum.saturating_add(it.records()))
    }
}
