//! Tests of the `state` file's encoding.

use proptest::prelude::*;

use super::*;
use crate::format::CUTS_MAX;

fn state(generation: u64) -> State {
    let mut state = State { generation, last_seq: 7, ..State::new([9; 16], 2, 3) };
    state.cuts.add(5);
    state
}

fn slots(first: &State, second: &State) -> Vec<u8> {
    state_file(first, Some(second))
}

#[test]
fn a_write_of_one_slot_never_rewrites_the_other() {
    let (one, other) = (state_file(&state(4), None), slots(&state(4), &state(5)));
    for unit in [512, 4096, 16 << 10, 64 << 10] {
        let differ = |(a, b): (&[u8], &[u8])| a != b;
        let units = one.chunks(unit).zip(other.chunks(unit)).map(differ);
        let changed: Vec<_> = units.enumerate().filter(|it| it.1).map(|it| it.0).collect();
        assert!(!changed.is_empty() && !changed.contains(&0), "{unit}: {changed:?}");
    }
}

#[test]
fn the_slot_with_the_greater_generation_counts() {
    assert_eq!(newest(&slots(&state(4), &state(5))), Ok((state(5), 1)));
    assert_eq!(newest(&slots(&state(6), &state(5))), Ok((state(6), 0)));
}

#[test]
fn a_torn_slot_leaves_the_other_one() {
    let mut bytes = slots(&state(4), &state(5));
    bytes[SLOT_DISTANCE + 100] ^= 1;
    assert_eq!(newest(&bytes), Ok((state(4), 0)));
    assert_eq!(newest(&bytes[..SLOT_BYTES]), Ok((state(4), 0)));
    bytes[40] ^= 1;
    assert_eq!(newest(&bytes), Err(StateError::Digest));
    assert_eq!(newest(&[]), Err(StateError::Short));
    assert_eq!(newest(&[0; STATE_BYTES]), Err(StateError::Magic));
}

#[test]
fn another_version_in_either_slot_is_not_overruled() {
    for at in [4, SLOT_DISTANCE + 4] {
        let mut bytes = slots(&state(4), &state(5));
        bytes[at] = 4;
        bytes[at - 4 + DIGEST_AT] ^= 1;
        assert_eq!(newest(&bytes), Err(StateError::OtherVersion(4)));
    }
}

#[test]
fn the_bytes_after_the_cuts_are_not_read_as_one_more() {
    let mut full = state(4);
    (1..=CUTS_MAX as u64).for_each(|seq| full.cuts.add(seq));
    let mut slot = full.encode();
    assert!(decode_cuts(&slot).is_some());
    slot[VOTE_AT..][..16].fill(0xff);
    slot[CUTS_LEN_AT] += 1;
    assert_eq!(decode_cuts(&slot), None);
}

#[test]
fn a_flipped_bit_in_the_version_is_damage_and_not_another_version() {
    let mut bytes = slots(&state(4), &state(5));
    bytes[SLOT_DISTANCE + 4] ^= 0x10;
    assert_eq!(newest(&bytes), Ok((state(4), 0)));
}

proptest! {
    #[test]
    fn a_state_is_read_as_it_was_written(
        (generation, last_seq, seq, time_nanos) in any::<(u64, u64, u64, u64)>(),
        (clean, cutting, adopted) in any::<(bool, bool, bool)>(),
        cuts in prop::collection::vec(any::<u64>(), 0..=CUTS_MAX),
        (kind, label) in any::<(u8, [u8; LABEL_BYTES])>(),
        payload in prop::option::of(prop::collection::vec(any::<u8>(), 0..PAYLOAD_MAX)),
        vote in prop::collection::vec(any::<u8>(), 0..=VOTE_MAX),
    ) {
        let mut history = CutHistory::default();
        cuts.into_iter().for_each(|seq| history.add(seq));
        let state = State {
            last_seq,
            clean,
            cutting: cutting && history.newest().is_some(),
            cuts: history,
            adopted,
            kind: Kind::from_byte(kind),
            label,
            vote,
            checkpoint: payload.map(|payload| Checkpoint { seq, time_nanos, payload }),
            ..state(generation)
        };
        prop_assert_eq!(State::decode(state.encode().as_slice()), Ok(state));
    }

    #[test]
    fn a_flipped_bit_is_detected(bit in 0..SLOT_BYTES * 8) {
        let mut slot = state(1).encode();
        slot[bit / 8] ^= 1 << (bit % 8);
        prop_assert!(State::decode(slot.as_slice()).is_err());
    }

    #[test]
    fn any_bytes_are_decoded_without_a_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..2 * SLOT_BYTES),
    ) {
        let _ = newest(&bytes);
    }
}
