//! Which frames are kept, and in how much memory.

use std::ops::RangeInclusive;

use super::*;

const LIMIT: usize = 9 * BLOCK_BYTES;

/// A place with irregular gaps, and a new segment from time to time.
fn place(seq: u64) -> FramePlace {
    FramePlace { segment: seq / 3000, offset: seq % 3000 * 512 + seq % 3 * 64, last_seq: seq }
}

/// Offers a frame for each record.
fn offer(frames: &LastFrames, seqs: RangeInclusive<u64>, bytes: usize) {
    for seq in seqs {
        frames.offer(place(seq), &vec![seq as u8; bytes]);
    }
}

fn get(frames: &LastFrames, seq: u64) -> Option<Arc<Vec<u8>>> {
    frames.get(place(seq).segment, place(seq).offset)
}

fn kept(frames: &LastFrames) -> Vec<u8> {
    (1..100).filter_map(|seq| Some(get(frames, seq)?[0])).collect()
}

#[test]
fn frames_are_kept_only_for_a_tail_and_only_as_many_as_it_lags() {
    let frames = LastFrames::new(LIMIT);
    drop(frames.add_tail(1));
    offer(&frames, 1..=2, 100);
    assert_eq!(frames.bytes(), 0);
    let tail = frames.add_tail(3);
    for seq in 3..=50 {
        tail.set(seq - 1);
        offer(&frames, seq..=seq, BLOCK_BYTES);
    }
    assert_eq!(kept(&frames), [49, 50]);
}

#[test]
fn a_stuck_tail_holds_at_most_the_limit_and_gives_way_to_one_that_keeps_up() {
    let frames = LastFrames::new(LIMIT);
    let _stuck = frames.add_tail(1);
    offer(&frames, 1..=9, 2 * BLOCK_BYTES);
    assert_eq!(kept(&frames), [1, 2, 3, 4]);
    let _current = frames.add_tail(10);
    offer(&frames, 10..=10, 6 * BLOCK_BYTES);
    offer(&frames, 11..=11, 10 * BLOCK_BYTES);
    assert_eq!(kept(&frames), [4, 10]);
}

#[test]
fn tiny_frames_fill_most_of_any_limit_and_their_index_counts() {
    for limit in [0, 8192, 100_000, LIMIT] {
        let frames = LastFrames::new(limit);
        let _tail = frames.add_tail(1);
        offer(&frames, 1..=12_000, 200);
        let is_kept = |&seq: &u64| get(&frames, seq).is_some_and(|it| *it == [seq as u8; 200]);
        assert!((1..=12_000).take_while(is_kept).count() * 200 >= limit / 2);
        assert_eq!(frames.get(0, place(2).offset + 64), None);
        let bytes = |it: &Block| it.bytes.capacity() + it.index.capacity() * size_of::<Entry>();
        assert!(frames.0.lock().blocks.iter().map(bytes).sum::<usize>() <= limit);
    }
}

#[test]
fn light_traffic_frees_the_blocks_of_a_burst() {
    let frames = LastFrames::new(LIMIT);
    let tail = frames.add_tail(1);
    offer(&frames, 1..=9, 100_000);
    for seq in 10..=11 {
        tail.set(seq);
        offer(&frames, seq..=seq, 100);
        frames.sweep();
    }
    assert_eq!((kept(&frames), frames.bytes()), (vec![11], with_index(BLOCK_BYTES)));
}

#[test]
fn a_stalled_tail_gets_no_frames_until_it_advances_but_a_waiting_one_does() {
    let frames = LastFrames::new(LIMIT);
    let tail = frames.add_tail(1);
    (0..3).for_each(|_| frames.sweep());
    offer(&frames, 1..=1, 100);
    frames.sweep();
    offer(&frames, 2..=2, 100);
    assert_eq!(kept(&frames), [1, 2]);
    frames.sweep();
    offer(&frames, 3..=3, 100);
    assert_eq!(frames.bytes(), 0);
    tail.set(2);
    offer(&frames, 4..=4, 100);
    assert_eq!(kept(&frames), [4]);
}

#[test]
fn a_block_that_a_record_shares_is_freed_only_after_the_record() {
    let frames = LastFrames::new(LIMIT);
    let tail = frames.add_tail(1);
    offer(&frames, 1..=1, LENT_BYTES_MIN);
    let lent = get(&frames, 1).unwrap();
    tail.set(2);
    offer(&frames, 2..=2, 100);
    (0..2).for_each(|_| frames.sweep());
    assert_eq!(kept(&frames), [1]);
    drop(lent);
    frames.sweep();
    assert_eq!(frames.bytes(), 0);
}
