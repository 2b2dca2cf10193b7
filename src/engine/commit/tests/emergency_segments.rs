//! Which records may use an emergency segment.

use std::sync::Arc;
use std::time::Instant;

use super::{give_back, limits, of_a_task, take};
use crate::engine::commit::queue::batch::{Arrival, Blocked};
use crate::engine::commit::queue::capacity::{Purpose, ReserveLimits};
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

/// A queue on a full disk. Files 1 and 2 are its emergency segments, and file 3 is active.
fn full() -> WriteQueue {
    let reserve = ReserveLimits::new(2, 16_384, 4096);
    let mut queue = WriteQueue::new(Limits { spares: 0, reserve, ..limits() }, 1);
    assert!(matches!(push_for(&mut queue, Purpose::Keep, 8), Err(Blocked::Segment)));
    for file in 1..=3 {
        let bytes = queue.spare_request(true).unwrap();
        assert_eq!(bytes, if file < 3 { reserve.bytes } else { 16_384 }, "the reserve goes first");
        queue.spare_ready(file, bytes);
    }
    while push_for(&mut queue, Purpose::Keep, 4000).is_ok() {}
    refuse(&mut queue);
    queue
}

fn refuse(queue: &mut WriteQueue) {
    assert!(queue.spare_request(true).is_some());
    queue.spare_refused(Arc::new(Error::QueueFull));
}

fn fills_up(queue: &mut WriteQueue, purpose: Purpose) -> usize {
    (0..).take_while(|_| push_for(queue, purpose, 4000).is_ok()).count()
}

#[test]
fn each_write_class_gets_its_share_of_the_emergency_segments() {
    let mut queue = full();
    assert_eq!(fills_up(&mut queue, Purpose::Keep), 0);
    assert!(fills_up(&mut queue, Purpose::Delete) > 3);
    assert_eq!(queue.emergency_segments().0, 1);
    assert!(matches!(push_for(&mut queue, Purpose::Keep, 8), Err(Blocked::Segment)));
    assert!(fills_up(&mut queue, Purpose::Compact) > 3);
    assert_eq!(queue.emergency_segments(), (0, 0));
}

#[test]
fn an_emergency_segment_rejects_normal_writes_until_it_is_replaced() {
    for purpose in [Purpose::Delete, Purpose::Compact] {
        let mut queue = full();
        push_for(&mut queue, purpose, 3000).unwrap();
        assert!(matches!(push_for(&mut queue, Purpose::Keep, 8), Err(Blocked::Segment)));
        // The same holds for joining an open batch.
        let open = Arrival { purpose, ..of_a_task(8) };
        let first = queue.push(open, Instant::now, |place| place.fill(7)).unwrap();
        let keep = Arrival { purpose: Purpose::Keep, ..open };
        let refused = queue.push(keep, Instant::now, |place| place.fill(7));
        assert!(matches!(refused, Err(Blocked::Segment)));
        let bytes = queue.spare_request(true).unwrap();
        queue.spare_ready(4, bytes);
        assert_eq!(queue.emergency_segments().0, 2);
        let joined = queue.push(keep, Instant::now, |place| place.fill(7)).unwrap();
        assert_eq!(joined.segment, first.segment);
    }
}

#[test]
fn a_failed_emergency_segment_is_not_retried_automatically() {
    let mut queue = full();
    push_for(&mut queue, Purpose::Delete, 8).unwrap();
    assert!(queue.spare_request(true).is_none());
    assert!(matches!(push_for(&mut queue, Purpose::Keep, 8), Err(Blocked::Segment)));
    refuse(&mut queue);
    assert!(queue.spare_request(true).is_none());
    queue.space_freed();
    assert!(queue.spare_request(true).is_some());
}
