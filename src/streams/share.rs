//! The share of the queue that one stream may fill, so that a greedy one does not stop the others.
//!
//! A stream counts what it has put into the queue in two halves. A half is released when its last
//! record is durable, also if that record was truncated meanwhile. So the count takes constant time
//! and memory. It is never too low, and at most half a share too high.

use crate::Seq;
use crate::mutation::mutated;

/// What a stream has written that may not be durable yet.
#[derive(Debug, Default)]
pub(crate) struct OnItsWay {
    older: Half,
    newer: Half,
}

#[derive(Debug, Default)]
struct Half {
    bytes: u64,
    last_seq: u64,
}

impl OnItsWay {
    pub(crate) fn add(&mut self, seq: u64, bytes: u64) {
        self.newer = Half { bytes: self.newer.bytes + bytes, last_seq: seq };
    }

    /// The record that has to be durable before the stream asks again, if it has filled its share.
    /// The size of the next change does not count: small ones could keep a large one out for ever.
    #[inline]
    pub(crate) fn waits_for(&mut self, share: u64, durable: Seq) -> Option<Seq> {
        let OnItsWay { older, newer } = self;
        for half in [&mut *older, &mut *newer] {
            if half.last_seq <= durable.get() {
                half.bytes = 0;
            }
        }
        if older.bytes == 0 && newer.bytes >= share / 2 {
            *older = std::mem::take(newer);
        }
        if older.bytes + newer.bytes < share || mutated("streams_share_for_all") {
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
            let (mut on_its_way, mut sizes, mut durable) = (OnItsWay::default(), Vec::new(), 0);
            for (bytes, synced) in records {
                let last = sizes.len() as u64;
                let queued = |durable: u64| sizes[durable as usize..].iter().sum::<u64>();
                durable = last.min(durable + synced);
                while let Some(seq) = on_its_way.waits_for(SHARE, Seq::new(durable)) {
                    prop_assert!(queued(durable) >= SHARE / 2);
                    prop_assert!((durable + 1..=last).contains(&seq.get()));
                    durable = seq.get();
                }
                prop_assert!(queued(durable) < SHARE);
                on_its_way.add(last + 1, bytes);
                sizes.push(bytes);
            }
        }
    }
}
