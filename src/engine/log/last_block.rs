//! Makes the last segment of a closed event log end with its last batch, if it is a single block.
//!
//! Programs test their recovery by cutting a part off that file, and such a segment is nearly all
//! padding. A trim would write a block with durable records again (G1), so a copy replaces it.

use crate::engine::log::OpenLog;
use crate::error::Result;
use crate::format::{Place, State, decode};
use crate::io::Access;

impl OpenLog {
    pub(super) fn remove_padding_of_single_block(&self, state: &State) -> Result<()> {
        let Some(last) = self.shared.segments().last().cloned() else { return Ok(()) };
        if last.bytes >= self.backend.unit_bytes.max(self.storage.block_bytes()) {
            return Ok(());
        }
        let file = self.storage.open(&last.name, Access::Write)?;
        if file.bytes()? <= last.bytes {
            return Ok(());
        }
        let mut batches = vec![0; last.bytes as usize];
        let len = file.read_at(&mut batches, 0)?;
        batches.truncate(len);
        // Otherwise a stale page or one bad read would replace acknowledged records for good.
        let place = Place { log: Some(state.log_tag()), segment: last.first_seq.get() };
        if is_intact_up_to(&batches, &place, state.last_seq) {
            file.replace_with(&batches)?;
        }
        Ok(())
    }
}

/// Whether the start of a segment has valid batches with all its records up to `last_seq`.
fn is_intact_up_to(mut bytes: &[u8], place: &Place, last_seq: u64) -> bool {
    let mut next_seq = place.segment;
    while let Ok(batch) = decode(bytes, Some(place))
        && batch.header().first_seq == next_seq
    {
        if batch.header().last_seq() >= last_seq {
            return true;
        }
        next_seq = batch.header().last_seq() + 1;
        bytes = bytes.get(batch.header().frame_bytes() as usize..).unwrap_or_default();
    }
    false
}
