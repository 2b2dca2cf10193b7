//! Which records may use an emergency segment.

use std::time::Instant;

use super::{give_back, limits, of_a_task, reserve, take};
use crate::engine::commit::queue::batch::{Arrival, Blocked};
use crate::engine::commit::queue::{Placed, WriteQueue};
use crate::engine::supply::gate::Gate;
use crate::engine::supply::tests::{config, emergency_files};
use crate::engine::supply::{Purpose, Supply, SupplyConfig};

fn push_for(queue: &mut WriteQueue, purpose: Purpose, bytes: usize) -> Result<Placed, Blocked> {
    let arrival = Arrival { purpose, ..of_a_task(bytes) };
    let placed = queue.push(arrival, Instant::now, |place| place.fill(7));
    while let Some(fill) = take(queue) {
        give_back(queue, fill);
    }
    placed
}

fn is_blocked(queue: &mut WriteQueue, purpose: Purpose) -> bool {
    matches!(push_for(queue, purpose, 8), Err(Blocked::Segment))
}

/// A queue with `files` complete emergency files, and an active segment of 16 KiB.
fn with_emergency_files(files: usize, segment_bytes: u64) -> WriteQueue {
    let emergency = emergency_files(files);
    let config = SupplyConfig { emergency, segment_bytes, first_segment_bytes: 16_384, ..config() };
    let mut queue = WriteQueue::new(limits(), Supply::new(config, Gate::default()), 1);
    assert!(is_blocked(&mut queue, Purpose::Keep));
    queue.supply.prepare_due();
    push_for(&mut queue, Purpose::Keep, 8).unwrap();
    queue
}

/// A queue on a full disk, which has refused a normal write.
fn full(files: usize) -> WriteQueue {
    let mut queue = with_emergency_files(files, 16_384);
    queue.leave_segment();
    assert!(is_blocked(&mut queue, Purpose::Keep));
    assert_eq!(request(&mut queue), None);
    assert!(queue.supply.has_refusal());
    queue
}

/// Requests a spare that the disk has no space for. Returns the class that gets a segment.
fn request(queue: &mut WriteQueue) -> Option<Purpose> {
    assert!(queue.supply.start_if_due(true).is_some());
    queue.supply.run_out_of_space().inspect(|_| queue.supply.succeed())
}

#[test]
fn compaction_is_served_before_deletes_and_deletes_cannot_use_its_segment() {
    let mut queue = full(2);
    assert!(is_blocked(&mut queue, Purpose::Delete) && is_blocked(&mut queue, Purpose::Compact));
    assert_eq!(request(&mut queue), Some(Purpose::Compact));
    assert!(is_blocked(&mut queue, Purpose::Delete));
    push_for(&mut queue, Purpose::Compact, 8).unwrap();
    assert!(is_blocked(&mut queue, Purpose::Delete));
    assert_eq!(request(&mut queue), Some(Purpose::Delete));
}

#[test]
fn an_emergency_segment_rejects_normal_writes_until_it_is_replaced() {
    for purpose in [Purpose::Delete, Purpose::Compact] {
        let mut queue = full(2);
        assert!(is_blocked(&mut queue, purpose));
        assert_eq!(request(&mut queue), Some(purpose));
        push_for(&mut queue, purpose, 3000).unwrap();
        assert!(is_blocked(&mut queue, Purpose::Keep));
        // The same holds for joining an open batch.
        let open = Arrival { purpose, ..of_a_task(8) };
        let first = queue.push(open, Instant::now, |place| place.fill(7)).unwrap();
        let keep = Arrival { purpose: Purpose::Keep, ..open };
        let refused = queue.push(keep, Instant::now, |place| place.fill(7));
        assert!(matches!(refused, Err(Blocked::Segment)));
        queue.supply.prepare_due();
        let joined = queue.push(keep, Instant::now, |place| place.fill(7)).unwrap();
        assert_eq!(joined.segment, first.segment);
    }
}

#[test]
fn an_emergency_segment_honours_earlier_permits_and_grants_no_new_one() {
    let mut queue = with_emergency_files(2, 65_536);
    let permit_bytes = Some(reserve(&mut queue, 8).unwrap());
    // The first attempt only gives up the growth of segments.
    for class in [None, Some(Purpose::Compact)] {
        assert!(matches!(push_for(&mut queue, Purpose::Compact, 13_000), Err(Blocked::Segment)));
        assert_eq!(request(&mut queue), class);
    }
    push_for(&mut queue, Purpose::Compact, 13_000).unwrap();
    assert!(matches!(reserve(&mut queue, 8), Err(Blocked::Segment)));
    let permitted = Arrival { permit_bytes, ..of_a_task(8) };
    queue.push(permitted, Instant::now, |place| place.fill(7)).unwrap();
}

#[test]
fn a_delete_fails_only_with_a_refusal_that_has_considered_it() {
    // The only file is for compaction.
    let mut queue = full(1);
    assert!(is_blocked(&mut queue, Purpose::Delete));
    assert!(!queue.supply.has_refusal());
    assert_eq!(request(&mut queue), None);
    assert!(is_blocked(&mut queue, Purpose::Delete));
    assert!(queue.supply.has_refusal());
}
