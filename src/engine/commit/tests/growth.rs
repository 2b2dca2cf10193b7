//! How segments grow.

use super::*;

/// Fills the active segment and starts the next one.
fn begin_next(queue: &mut WriteQueue) {
    while push(queue, 8128).unwrap().offset > HEADER_SIZE as u64 {
        while let Some(batch) = take(queue) {
            give_back(queue, *batch);
        }
    }
}

fn prepare(queue: &mut WriteQueue, file: FileId) -> u64 {
    let bytes = queue.spare_request(true).unwrap();
    queue.spare_ready(file, bytes);
    bytes
}

#[test]
fn the_first_segment_is_short_and_the_next_ones_grow_until_they_are_full() {
    let limits = Limits { first_segment_bytes: 8192, segment_bytes: 1 << 20, ..limits() };
    let mut queue = WriteQueue::new(limits, 1);
    assert!(matches!(push(&mut queue, 8), Err(Blocked::Segment)));
    assert_eq!(prepare(&mut queue, 1), 8192);
    push(&mut queue, 8).unwrap();
    for (file, bytes) in [(2, 4 * 8192), (3, 16 * 8192), (4, 64 * 8192), (5, 1 << 20), (6, 1 << 20)]
    {
        assert_eq!(prepare(&mut queue, file), bytes);
        assert_eq!(queue.spare_request(true), None, "the next one is enough");
        begin_next(&mut queue);
    }
}

#[test]
fn a_first_record_that_is_longer_gets_its_segment() {
    let limits = Limits { first_segment_bytes: 128, segment_bytes: 1 << 20, ..limits() };
    let mut queue = WriteQueue::new(limits, 1);
    assert!(matches!(push(&mut queue, 5000), Err(Blocked::Segment)));
    assert_eq!(prepare(&mut queue, 1), 5000 + HEADER_SIZE as u64);
}
