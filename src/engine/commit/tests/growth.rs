//! How segments grow.

use super::*;

/// Fills the active segment and starts the next one.
fn begin_next(queue: &mut WriteQueue) {
    for _ in rounds!() {
        if push(queue, 8128).unwrap().offset <= HEADER_SIZE as u64 {
            return;
        }
        while let Some(batch) = take(queue) {
            give_back(queue, batch);
        }
    }
}

#[test]
fn the_first_segment_is_short_and_the_next_ones_grow_until_they_are_full() {
    let config = SupplyConfig { first_segment_bytes: 8192, ..segments_of(1 << 20) };
    let mut queue = WriteQueue::new(limits(), Supply::new(config, Gate::default()), 1);
    assert!(matches!(push(&mut queue, 8), Err(Blocked::Segment)));
    assert_eq!(queue.supply.prepare_due(), 8192);
    push(&mut queue, 8).unwrap();
    for bytes in [4 * 8192, 16 * 8192, 64 * 8192, 1 << 20, 1 << 20] {
        assert_eq!(queue.supply.prepare_due(), bytes);
        assert_eq!(queue.supply.start_if_due(true), None, "the next one is enough");
        begin_next(&mut queue);
    }
}

#[test]
fn a_first_record_that_is_longer_gets_its_segment() {
    let config = SupplyConfig { first_segment_bytes: 128, ..segments_of(1 << 20) };
    let mut queue = WriteQueue::new(limits(), Supply::new(config, Gate::default()), 1);
    assert!(matches!(push(&mut queue, 5000), Err(Blocked::Segment)));
    assert_eq!(queue.supply.prepare_due(), 5000 + HEADER_SIZE as u64);
}

#[test]
fn segments_start_small_again_only_if_a_truncation_follows_a_full_disk() {
    let config = SupplyConfig { first_segment_bytes: 8192, ..segments_of(1 << 20) };
    let mut queue = WriteQueue::new(limits(), Supply::new(config, Gate::default()), 1);
    assert!(matches!(push(&mut queue, 8), Err(Blocked::Segment)));
    queue.supply.prepare_due();
    push(&mut queue, 8).unwrap();
    queue.supply.space_freed(Vec::new());
    assert_eq!(queue.supply.start_if_due(true), Some(4 * 8192));

    queue.supply.run_out_of_space();
    queue.supply.take_refusal();
    queue.supply.space_freed(Vec::new());
    assert_eq!(queue.supply.prepare_due(), 8192);
}
