//! Limits each stream's share of the queue, so that one fast stream cannot starve the others.
//!
//! A stream counts its queued bytes in two halves. A half is released when its last record is
//! durable, even if that record was truncated meanwhile. This takes constant time and memory. The
//! count is never too low, and at most half a share too high.
//!
//! A stream waits for its share of the queue outside the common wait list, so that it does not
//! block other streams.

use crate::Seq;

/// The bytes that a stream has written and that may not be durable yet.
#[derive(Debug, Default)]
pub(crate) struct QueuedBytes {
    older: Half,
    newer: Half,
}

#[derive(Debug, Default)]
struct Half {
    bytes: u64,
    last_seq: u64,
}

impl QueuedBytes {
    pub(crate) fn add(&mut self, seq: u64, bytes: u64) {
        self.newer = Half { bytes: self.newer.bytes + bytes, last_seq: seq };
    }

    /// If the share is full, returns the record that must become durable before the stream retries.
    /// The size of the next change is ignored; otherwise small changes could starve a large one.
    #[inline]
    pub(crate) fn waits_for(&mut self, share: u64, durable: Seq) -> Option<Seq> {
        let QueuedBytes { older, newer } = self;
        for half in [&mut *older, &mut *newer] {
            if half.last_seq <= durable.get() {
                half.bytes = 0;
            }
        }
        if older.bytes == 0 && newer.bytes >= share / 2 {
            *older = std::mem::take(newer);
        }
        if older.bytes + newer.bytes < share {
            return None;
        }
        [older, newer].iter().find(|half| half.bytes > 0).map(|half| Seq::new(half.last_seq))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const SHARE: u64 = 1000;

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

        #[test]
        fn a_stream_waits_when_it_has_its_share_and_never_below_half_of_it(
            records in vec((prop_oneof![9 => 1..200_u64, 1 => 1..2 * SHARE], 0..2_u64), 0..200),
        ) {
            let (mut unsynced, mut sizes, mut durable) = (QueuedBytes::default(), Vec::new(), 0);
            for (bytes, synced) in records {
                let last = sizes.len() as u64;
                let queued = |durable: u64| sizes[durable as usize..].iter().sum::<u64>();
                durable = last.min(durable + synced);
                while let Some(seq) = unsynced.waits_for(SHARE, Seq::new(durable)) {
                    prop_assert!(queued(durable) >= SHARE / 2);
                    prop_assert!((durable + 1..=last).contains(&seq.get()));
                    durable = seq.get();
                }
                prop_assert!(queued(durable) < SHARE);
                unsynced.add(last + 1, bytes);
                sizes.push(bytes);
            }
        }
    }
}
