//! The golden cursors, and damage to a slot.

mod states;

use super::*;

const GOLDEN_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/format/golden_cursors");

const COPY: CopyState =
    CopyState { confirmation: Confirmation::Confirmed, start_seq: 41, is_refused: false };

fn read(name: &str) -> Vec<u8> {
    std::fs::read(format!("{GOLDEN_DIR}/{name}.cursor")).unwrap()
}

fn golden() -> [(Vec<u8>, Cursor); 4] {
    let archiver = Cursor {
        generation: 3,
        seq: 42,
        time_nanos: 1_700_000_000_000_000_000,
        crc: 0x1122_3344,
        cuts: KnownCuts::First(1),
        committed_nanos: 1_700_000_000_000_000_001,
        lag_bytes_max: u64::MAX,
        idle_nanos_max: u64::MAX,
        owner: Owner::Archiver { copy: COPY, archive: None },
        trail: Trail::of(&[EpochLink { id: 5, after: 40 }]),
        ..Cursor::default()
    };
    let follower = Cursor {
        lag_bytes_max: 1 << 30,
        idle_nanos_max: 604_800_000_000_000,
        owner: Owner::Follower { copy: COPY, has_consumers: false },
        exempt: Exempt::UpTo(Seq::new(0x0102_0304_0506_0708)),
        ..archiver
    };
    let copied = Cursor { is_carried_over: true, exempt: Exempt::UntilConnected, ..archiver };
    let refused = follower.with_copy(|copy| copy.is_refused = true);
    [("archiver", archiver), ("follower", follower), ("copied", copied), ("refused", refused)]
        .map(|(name, cursor)| (read(&format!("v1-{name}")), cursor))
}

#[test]
fn the_golden_cursors_of_copies_are_read_and_equal_what_this_version_writes() {
    for (file, cursor) in golden() {
        assert_eq!(Cursor::newest(&file), Ok((cursor, 0)));
        assert_eq!(cursor.encode_file(), file);
    }
}

/// Each cursor of revision 2, with its file, and with what revision 1 has of it.
fn golden_of_revision_2() -> [(Vec<u8>, Cursor, Cursor); 3] {
    let [(_, archiver), (_, follower), ..] = golden();
    let epochs: Vec<_> = (1..=23).map(|id| EpochLink { id, after: id }).collect();
    let archiver = Cursor { trail: Trail::of(&epochs), ..archiver };
    let consumer =
        Cursor { owner: Owner::Application { placed_after: Some(Seq::new(40)) }, ..follower };
    let serving = Owner::Archiver { copy: COPY, archive: Some(0x1112_1314_1516_1718) };
    let consumed = Owner::Follower { copy: COPY, has_consumers: true };
    let unlimited = Cursor { lag_bytes_max: u64::MAX, idle_nanos_max: u64::MAX, ..consumer };
    [
        ("archiver", Cursor { owner: serving, ..archiver }, archiver),
        ("follower", Cursor { owner: consumed, is_lag_chosen: true, ..follower }, follower),
        ("consumer", Cursor { resets: 0x0102, is_idle_chosen: true, ..consumer }, unlimited),
    ]
    .map(|(name, cursor, earlier)| (read(&format!("v1.2-{name}")), cursor, earlier))
}

#[test]
fn the_golden_cursors_of_revision_2_are_read_and_equal_what_this_version_writes() {
    for (file, cursor, _) in golden_of_revision_2() {
        assert_eq!(file[REVISION_AT], 2);
        assert_eq!(Cursor::newest(&file), Ok((cursor, 0)));
        assert_eq!(cursor.encode_file(), file);
    }
}

#[test]
fn revision_1_has_none_of_the_later_fields_whatever_their_bytes_are() {
    for (_, cursor, earlier) in golden_of_revision_2() {
        let mut slot = cursor.encode();
        slot[REVISION_AT] = 1;
        sign(&mut slot, DIGEST_AT);
        sign(&mut slot, EXTENSION_DIGEST_AT);
        assert_eq!(Cursor::decode(&slot), Ok(earlier));
    }
}

#[test]
fn the_id_of_an_archive_displaces_only_the_oldest_epoch_of_a_full_trail() {
    let [(_, archiver, _), ..] = golden_of_revision_2();
    let epochs: Vec<_> = (1..=24).map(|id| EpochLink { id, after: id }).collect();
    let full = Cursor { trail: Trail::of(&epochs), ..archiver };
    let trail = Trail::of(&epochs[1..]);
    assert_eq!(Cursor::decode(&full.encode()), Ok(Cursor { trail, ..full }));
}

#[test]
fn damage_to_any_byte_of_one_slot_leaves_the_other_slot_current() {
    let plain =
        Cursor { generation: 3, seq: 9, crc: 7, cuts: KnownCuts::First(1), ..Cursor::default() };
    let trail = Trail::of(&[EpochLink { id: 5, after: 2 }; 30]);
    let cursor = Cursor { owner: Owner::Unknown { copy: COPY, is_copy: true }, trail, ..plain };
    let file = cursor.encode_file();
    assert_eq!(file.len(), CURSOR_BYTES);
    for at in 0..CURSOR_SLOT_BYTES {
        let mut damaged = file.clone();
        damaged[at] ^= 0x42;
        assert_eq!(Cursor::newest(&damaged), Ok((cursor, 1)), "byte {at}");
        damaged[CURSOR_SLOT_DISTANCE + at] ^= 0x42;
        assert_eq!(Cursor::newest(&damaged), Err(CursorError::Damaged), "byte {at}");
        assert_eq!(Cursor::newest(&file[..at]), Err(CursorError::Damaged), "{at} bytes");
    }
}

#[test]
fn an_uncounted_reset_of_an_unknown_owner_keeps_its_position_in_a_copy() {
    let copy = CopyState { confirmation: Confirmation::Unconfirmed, ..COPY };
    let stored =
        Cursor { seq: 9, owner: Owner::Unknown { copy, is_copy: true }, ..Cursor::default() };
    let in_copy = |it: Cursor| Cursor::decode(&it.for_copy().encode()).unwrap();
    let reset = in_copy(Cursor::decode(&stored.encode()).unwrap());
    assert_eq!((reset.seq, reset.resets, reset.is_of_copy()), (9, 1, false));
    assert!(in_copy(stored).is_of_copy());
}
