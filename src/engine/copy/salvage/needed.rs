//! Missing records that the checkpoint covers, but that a consumer still needs.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::engine::consumer::registry::Consumers;
use crate::engine::copy::salvage::plan::merged;
use crate::engine::copy::salvage::{LostRecords, Salvage};
use crate::error::Result;

impl Salvage {
    /// Moves the records that a truncation would keep for a consumer from `covered` to `lost`, and
    /// returns the names of those consumers. Call it after `up_to_first_loss`, which would
    /// otherwise end the new log before them. Unstable.
    #[doc(hidden)]
    pub fn count_needed_as_lost(&mut self) -> Result<Vec<String>> {
        let Some(last) = self.covered.last().map(|it| it.last_seq) else { return Ok(Vec::new()) };
        let consumers = Consumers::of_files(Arc::clone(&self.storage), self.options.shard);
        let mut holders = consumers.holders(last)?;
        holders.retain(|(_, kept)| *kept < last);
        let released = holders.iter().fold(last, |seq, (_, kept)| seq.min(*kept)).get();

        let mut lost: Vec<_> =
            self.lost.iter().map(|it| it.first_seq.get()..=it.last_seq.get()).collect();
        for range in std::mem::take(&mut self.covered) {
            let first = range.first_seq.get();
            let last = range.last_seq.get();
            if first <= released {
                self.covered.push(LostRecords::of(&(first..=last.min(released)), &self.runs));
            }
            if last > released {
                lost.push(first.max(released + 1)..=last);
            }
        }
        self.lost = merged(lost).iter().map(|range| LostRecords::of(range, &self.runs)).collect();
        let names: BTreeSet<String> = holders.into_iter().map(|(name, _)| name).collect();
        Ok(Vec::from_iter(names))
    }
}
