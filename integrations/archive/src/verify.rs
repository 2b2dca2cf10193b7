//! Downloads and checks every entry.

use futures_util::StreamExt;

use crate::download::Entry;
use crate::entry::Header;
use crate::error::{Error, Result};
use crate::history::broken_chain;
use crate::store::Archive;

const PROBLEMS_MAX: usize = 100;
/// Verification gives up after this many consecutive missing entries.
const MISSING_MAX: u64 = 10_000;

/// The result of [`Archive::verify`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Verified {
    /// The number of intact entries.
    pub entries: u64,
    /// The number of records in them, on all timelines.
    pub records: u64,
    /// Their total size in the store.
    pub bytes: u64,
    /// The first 100 entries that are missing or damaged.
    pub problems: Vec<Error>,
    /// The number of all such entries.
    pub problem_count: u64,
}

impl Verified {
    fn add(&mut self, problem: Error) {
        self.problem_count += 1;
        self.problems.extend((self.problems.len() < PROBLEMS_MAX).then_some(problem));
    }
}

impl Archive {
    /// Checks every entry that is not pruned: its checksums, its batches, and its link to the
    /// previous entry. `progress` receives the number of entries done and their total. The archive
    /// alone cannot show that its newest entries were deleted; the next archiver notices that.
    ///
    /// # Errors
    ///
    /// [`Error::Empty`], [`Error::Foreign`], [`Error::Version`], [`Error::Store`]. Damage is in the
    /// result.
    pub async fn verify(&self, mut progress: impl FnMut(u64, u64)) -> Result<Verified> {
        let (floor, last) = self.open().await?;
        let mut entries = self.entries(floor..=last);
        let mut pruned_before = floor;
        let mut verified = Verified::default();
        let mut previous = None::<Header>;
        let mut last_intact = floor;
        while let Some((number, read)) = entries.next().await {
            // A prune deletes many entries, so the floor is read again only after the known one.
            if matches!(read, Err(Error::Damaged { .. })) && number >= pruned_before {
                pruned_before = self.floor().await?;
            }
            match (read, previous.take()) {
                (Ok(Entry { header, bytes, .. }), before) => {
                    if before.is_some_and(|before| before.digest != header.previous_digest) {
                        verified.add(broken_chain(number));
                    }
                    if number == floor && header.timeline_entry < floor {
                        // Pruning keeps this entry, because it fences earlier archivers.
                        match self.header(header.timeline_entry).await {
                            Err(damage @ Error::Damaged { .. }) => verified.add(damage),
                            begin => drop(begin?),
                        }
                    }
                    verified.records += header.last.seq().get() - header.after.seq().get();
                    verified.entries += 1;
                    verified.bytes += bytes;
                    previous = Some(header);
                    last_intact = number;
                }
                // A concurrent prune has deleted it.
                (Err(Error::Damaged { .. }), _) if number < pruned_before => last_intact = number,
                (Err(damage @ Error::Damaged { .. }), _) => verified.add(damage),
                (Err(error), _) => return Err(error),
            }
            progress(number + 1 - floor, last + 1 - floor);
            if number - last_intact >= MISSING_MAX {
                break;
            }
        }
        Ok(verified)
    }
}
