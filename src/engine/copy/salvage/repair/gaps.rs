//! Places frames between two offsets of a segment. Does no I/O.
//!
//! Padded and packed frames follow each other directly. A dense frame may instead begin the next
//! block, if a sync came before it, and only the lost bytes recorded that. So the frames are placed
//! twice: each as late as the goal allows, and each as early. Where both agree, the offset is the
//! old one.

use crate::format::dense::BLOCK_BYTES_MAX;

const GAP_END: u64 = BLOCK_BYTES_MAX as u64;

/// What follows the frames.
#[derive(Clone, Copy, Debug)]
pub(super) enum Goal {
    /// The next batch, at this offset.
    Batch(u64),
    /// This many lost records, and then a batch at this offset.
    Lost { records: u64, offset: u64 },
    /// Nothing that is known.
    Open,
}

/// The place of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Spot {
    pub(super) offset: u64,
    /// It cannot have been elsewhere.
    pub(super) is_certain: bool,
}

/// Places frames of these sizes from the offset `from` on. `block_bytes` is given if they are
/// dense. Returns `None` if they cannot be what was there.
pub(super) fn fit(
    frames: &[u64],
    from: u64,
    goal: Goal,
    block_bytes: Option<u64>,
) -> Option<Vec<Spot>> {
    let tight_end = from + frames.iter().sum::<u64>();
    let (floor, ceiling) = match goal {
        Goal::Batch(offset) if tight_end <= offset => (offset, offset),
        // The lost records must be able to bridge what is left, and each brings at most one gap.
        Goal::Lost { records, offset } if tight_end < offset => {
            (0, offset.saturating_sub(records.saturating_mul(GAP_END)))
        }
        Goal::Open => (0, 0),
        Goal::Batch(_) | Goal::Lost { .. } => return None,
    };
    let mut block = block_bytes.unwrap_or(1);
    let loose_end = |block| frames.iter().fold(from, |at, it| ended(at, block) + it);
    // The segment may come from a machine with larger blocks.
    while block_bytes.is_some() && block < GAP_END && ended(loose_end(block), block) < floor {
        block *= 2;
    }
    if ended(loose_end(block), block) < floor {
        return None;
    }
    let chosen = latest(frames, from, ceiling, block);
    let upper = if floor > 0 { chosen.clone() } else { latest(frames, from, u64::MAX, block) };
    let lower = earliest(frames, from, floor, block);
    let is_usual = block == block_bytes.unwrap_or(1);
    let spots = chosen.into_iter().zip(upper.into_iter().zip(lower));
    let spot = |(offset, (upper, lower))| Spot { offset, is_certain: is_usual && upper == lower };
    Some(spots.map(spot).collect())
}

fn ended(offset: u64, block: u64) -> u64 {
    offset.next_multiple_of(block)
}

/// Leaves each gap after which the remaining frames can still end at `ceiling`.
fn latest(frames: &[u64], from: u64, ceiling: u64, block: u64) -> Vec<u64> {
    let mut rest: u64 = frames.iter().sum();
    let mut at = from;
    let place = |bytes: &u64| {
        let offset = if ended(at, block) + rest <= ceiling { ended(at, block) } else { at };
        rest -= bytes;
        at = offset + bytes;
        offset
    };
    frames.iter().map(place).collect()
}

/// Leaves only the gaps without which the remaining frames could not reach `floor`.
fn earliest(frames: &[u64], from: u64, floor: u64, block: u64) -> Vec<u64> {
    let mut rest: u64 = frames.iter().map(|bytes| ended(*bytes, block)).sum();
    let mut at = from;
    let place = |bytes: &u64| {
        rest -= ended(*bytes, block);
        let offset = if ended(at + bytes, block) + rest >= floor { at } else { ended(at, block) };
        at = offset + bytes;
        offset
    };
    frames.iter().map(place).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pattern_of_syncs_is_placed_readably_and_a_certain_offset_is_the_old_one() {
        let frames = [128, 3968, 64, 5120, 192, 128];
        let mut certain = 0;
        for from in [0, 64, 4032] {
            for syncs in 0..1 << (frames.len() + 1) {
                let next =
                    |at, nth: usize| if syncs >> nth & 1 == 1 { ended(at, 4096) } else { at };
                let mut old = Vec::new();
                let mut at = from;
                for (nth, bytes) in frames.iter().enumerate() {
                    old.push(next(at, nth));
                    at = old[nth] + bytes;
                }
                let end = next(at, frames.len());
                let spots = fit(&frames, from, Goal::Batch(end), Some(4096)).unwrap();
                let mut at = from;
                for ((spot, bytes), old) in spots.iter().zip(frames).zip(old) {
                    assert!((at..at + GAP_END).contains(&spot.offset), "{from} {syncs}");
                    assert!(!spot.is_certain || spot.offset == old, "{from} {syncs}");
                    certain += u32::from(spot.is_certain);
                    at = spot.offset + bytes;
                }
                assert!((at..at + GAP_END).contains(&end), "{from} {syncs}");
            }
        }
        assert!(certain > 0);
    }

    #[test]
    fn padded_frames_must_fill_their_hole_exactly() {
        let fits = |end| fit(&[4096, 8192], 4096, Goal::Batch(end), None).is_some();
        assert_eq!([12_288, 16_384, 20_480].map(fits), [false, true, false]);
    }

    #[test]
    fn the_first_of_many_lone_batches_leave_no_more_room_than_the_last_can_bridge() {
        let end = 100 * 4096;
        let spots = fit(&[128; 99], 0, Goal::Lost { records: 1, offset: end }, Some(4096)).unwrap();
        assert!(fit(&[128], spots[98].offset + 128, Goal::Batch(end), Some(4096)).is_some());
    }
}
