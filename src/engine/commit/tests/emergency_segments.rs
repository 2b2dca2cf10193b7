//! Which records may use an emergency segment.

use std::sync::Arc;
use std::time::Instant;

use super::{give_back, limits, of_a_task, take};
use crate::engine::commit::queue::batch::{Arrival, Blocked};
use crate::engine::commit::queue::capacity::Purpose;
use crate::engine::commit::queue::limits::Limits;
use crate::engine::commit::queue::{Placed, WriteQueue};
use crate::error::Error;

fn push_for(queue: &mut WriteQueue, purpose: Purpose, bytes: usize) -> Result<Placed, Blocked> {
    let arrival = Arrival { purpose, ..of_a_task(bytes) };
    let placed = queue.push(arrival, Instant::now, |place| place.fill(7));
    while let Some(fill) = take(queue) {
        give_back(queue, *fill);
    }
    placed
}

fn is_blocked(queue: &mut WriteQueue, purpose: Purpose) -> bool {
    matches!(push_for(queue, purpose, 8), Err(Blocked::Segment))
}

/// A queue on a full disk, which has refused a normal write.
fn full() -> WriteQueue {
    let mut queue = WriteQueue::new(Limits { has_emergency_segments: true, ..limits() }, 1);
    assert!(is_blocked(&mut queue, Purpose::Keep));
    assert_eq!(request(&mut queue), None);
    queue.spare_refused(Arc::new(Error::QueueFull));
    queue
}

/// Requests a spare that the disk has no space for. Returns the class that may have a segment.
fn request(queue: &mut WriteQueue) -> Option<Purpose> {
    assert!(queue.spare_request(true).is_some());
    queue.serve_emergency(|class, _| Some(class))
}

#[test]
fn compaction_is_served_before_deletes_and_deletes_cannot_use_its_segment() {
    let mut queue = full();
    assert!(is_blocked(&mut queue, Purpose::Delete) && is_blocked(&mut queue, Purpose::Compact));
    assert_eq!(request(&mut queue), Some(Purpose::Compact));
    queue.emergency_ready(1, 16_384, Purpose::Compact);
    assert!(is_blocked(&mut queue, Purpose::Delete));
    push_for(&mut queue, Purpose::Compact, 8).unwrap();
    assert!(is_blocked(&mut queue, Purpose::Delete));
    assert_eq!(request(&mut queue), Some(Purpose::Delete));
}

#[test]
fn an_emergency_segment_rejects_normal_writes_until_it_is_replaced() {
    for purpose in [Purpose::Delete, Purpose::Compact] {
        let mut queue = full();
        queue.emergency_ready(1, 16_384, purpose);
        push_for(&mut queue, purpose, 3000).unwrap();
        assert!(is_blocked(&mut queue, Purpose::Keep));
        // The same holds for joining an open batch.
        let open = Arrival { purpose, ..of_a_task(8) };
        let first = queue.push(open, Instant::now, |place| place.fill(7)).unwrap();
        let keep = Arrival { purpose: Purpose::Keep, ..open };
        let refused = queue.push(keep, Instant::now, |place| place.fill(7));
        assert!(matches!(refused, Err(Blocked::Segment)));
        queue.end_emergency();
        let joined = queue.push(keep, Instant::now, |place| place.fill(7)).unwrap();
        assert_eq!(joined.segment, first.segment);
    }
}

#[test]
fn an_emergency_segment_honours_earlier_permits_and_grants_no_new_one() {
    let mut queue = full();
    queue.spare_ready(1, 16_384);
    push_for(&mut queue, Purpose::Keep, 8).unwrap();
    let permit_bytes = Some(queue.acquire_permit(8, None).unwrap());
    queue.emergency_ready(2, 65_536, Purpose::Compact);
    push_for(&mut queue, Purpose::Compact, 13_000).unwrap();
    assert!(matches!(queue.acquire_permit(8, None), Err(Blocked::Segment)));
    let permitted = Arrival { permit_bytes, ..of_a_task(8) };
    queue.push(permitted, Instant::now, |place| place.fill(7)).unwrap();
}

#[test]
fn a_delete_fails_only_with_a_refusal_that_has_considered_it() {
    let mut queue = full();
    assert!(is_blocked(&mut queue, Purpose::Delete));
    assert!(queue.last_spare_error().is_none());
    assert_eq!(request(&mut queue), Some(Purpose::Delete));
    queue.spare_refused(Arc::new(Error::QueueFull));
    assert!(is_blocked(&mut queue, Purpose::Delete));
    assert!(queue.last_spare_error().is_some());
}
