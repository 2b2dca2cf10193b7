//! The capacity and segment space that permits reserve.

use super::*;

fn push_with(
    queue: &mut WriteQueue,
    bytes: usize,
    permit_bytes: PermitBytes,
) -> Result<Placed, Blocked> {
    let arrival = Arrival { permit_bytes: Some(permit_bytes), ..of_a_task(bytes) };
    queue.push(arrival, Instant::now, |place| place.fill(7))
}

#[test]
fn permit_bytes_are_exclusive_and_always_usable() {
    // Buffers are multiples of 4 KiB, whatever the unit of the disk.
    for unit in [512, 4096] {
        let mut queue = queue_with(Limits { unit, ..limits() }, segments_of(1 << 20));
        // Four buffers of 8 KiB; eight permits in the worst case have a batch of 4 KiB each.
        let permits: Vec<PermitBytes> =
            (0..8).map(|_| reserve(&mut queue, 1000).unwrap()).collect();
        assert!(matches!(reserve(&mut queue, 1000), Err(Blocked::Capacity)));
        // The first append gets the extra buffer.
        push(&mut queue, 100).unwrap();
        let mut in_flight = vec![take(&mut queue).unwrap()];
        assert!(matches!(push(&mut queue, 100), Err(Blocked::Capacity)));
        for permit_bytes in permits {
            push_with(&mut queue, 1000, permit_bytes).unwrap();
            in_flight.push(take(&mut queue).unwrap());
        }
        assert!(queue.queued_bytes() <= 32_768 + 8192, "{}", queue.queued_bytes());
        assert!(matches!(push(&mut queue, 100), Err(Blocked::Capacity)), "all is in flight");
        for batch in in_flight {
            give_back(&mut queue, batch);
        }
        push(&mut queue, 100).unwrap();
    }
}

#[test]
fn a_dropped_permit_releases_its_capacity() {
    let mut queue = queue_with(limits(), segments_of(1 << 20));
    let permit_bytes = reserve(&mut queue, 30_000).unwrap();
    assert!(matches!(reserve(&mut queue, 100), Err(Blocked::Capacity)));
    queue.cancel_permit(permit_bytes);
    reserve(&mut queue, 100).unwrap();
}

#[test]
fn the_copy_of_a_large_record_passes_the_permits_of_callers_but_no_other_copy() {
    let mut queue = queue_with(limits(), segments_of(1 << 20));
    let copy = |queue: &mut WriteQueue| queue.acquire_permit(100_000, None, WaiterKind::Thread);
    reserve(&mut queue, 30_000).unwrap();
    let permit_bytes = copy(&mut queue).unwrap();
    assert!(matches!(copy(&mut queue), Err(Blocked::Capacity)));
    assert!(matches!(push(&mut queue, 100), Err(Blocked::Capacity)));
    push_with(&mut queue, 100_000, permit_bytes).unwrap();
    let batch = take(&mut queue).unwrap();
    assert!(matches!(copy(&mut queue), Err(Blocked::Capacity)));
    give_back(&mut queue, batch);
    assert!(matches!(reserve(&mut queue, 100), Err(Blocked::Capacity)), "the limit is as before");
    copy(&mut queue).unwrap();
}

#[test]
fn a_record_without_a_permit_leaves_the_segment_to_those_with_one() {
    // 16 KiB in the segment, and no spare.
    let mut queue = queue_with(Limits { queue_bytes: 1 << 20, ..limits() }, spares(0));
    let permits = [(); 3].map(|()| reserve(&mut queue, 3000).unwrap());
    assert!(matches!(reserve(&mut queue, 6000), Err(Blocked::Segment)), "12 of 16 KiB are held");
    assert!(matches!(push(&mut queue, 6000), Err(Blocked::Segment)));
    push(&mut queue, 3000).unwrap();
    assert!(take(&mut queue).is_some());
    for permit_bytes in permits {
        push_with(&mut queue, 3000, permit_bytes).unwrap();
        assert!(take(&mut queue).is_some());
    }
    assert!(matches!(push(&mut queue, 3000), Err(Blocked::Segment)));
}

#[test]
fn a_permit_for_more_than_the_whole_memory_is_given_alone() {
    let mut queue = queue_with(limits(), segments_of(1 << 20));
    let permit_bytes = reserve(&mut queue, 100_000).unwrap();
    assert!(matches!(reserve(&mut queue, 1), Err(Blocked::Capacity)));
    push_with(&mut queue, 100_000, permit_bytes).unwrap();
}

#[test]
fn records_that_join_a_batch_leave_the_segment_to_those_with_a_permit() {
    let mut queue = queue_with(Limits { queue_bytes: 1 << 20, ..limits() }, spares(0));
    let permits = [(); 3].map(|()| reserve(&mut queue, 3000).unwrap());
    push(&mut queue, 3000).unwrap();
    assert!(matches!(push(&mut queue, 3000), Err(Blocked::Segment)));
    assert!(take(&mut queue).is_some());
    for permit_bytes in permits {
        push_with(&mut queue, 3000, permit_bytes).unwrap();
        assert!(take(&mut queue).is_some());
    }
}

#[test]
fn permits_fit_in_any_order_of_use() {
    let limits = Limits { queue_bytes: 1 << 20, ..limits() };
    let mut queue = queue_with(limits, segments_of(12_288));
    push(&mut queue, 8).unwrap();
    assert!(take(&mut queue).is_some());
    queue.supply.prepare_due();
    let permits = [3000, 8000].map(|bytes| reserve(&mut queue, bytes).unwrap());
    assert!(matches!(reserve(&mut queue, 8000), Err(Blocked::Segment)));
    for (permit_bytes, bytes) in permits.into_iter().zip([3000, 8000]) {
        push_with(&mut queue, bytes, permit_bytes).unwrap();
        assert!(take(&mut queue).is_some());
    }
}
