//! The golden bookmarks, and bytes that are none.

use ringwal::{Bookmark, ConsumerError, Error};

const PLAIN: &[u8] = include_bytes!("golden_bookmarks/v1.bookmark");
const SALVAGED: &[u8] = include_bytes!("golden_bookmarks/v1-salvaged.bookmark");

#[track_caller]
fn refusal(bytes: &[u8]) -> String {
    match Bookmark::from_bytes(bytes) {
        Err(Error::Consumer(ConsumerError::InvalidBookmark { reason })) => reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_golden_bookmarks_are_read_and_equal_what_this_version_writes() {
    for golden in [PLAIN, SALVAGED] {
        let bookmark = Bookmark::from_bytes(golden).unwrap();
        let position = bookmark.position();
        assert_eq!((position.seq().get(), position.time_nanos()), (42, 1_700_000_000_000_000_000));
        assert_eq!(bookmark.to_bytes(), golden);
        assert!(golden.len() <= Bookmark::BYTES_MAX);
        assert_eq!(Bookmark::from_bytes(&position.to_bytes()).unwrap(), position.into());
    }
}

#[test]
fn a_bookmark_that_is_damaged_cut_or_padded_is_refused() {
    for at in 0..SALVAGED.len() {
        let mut damaged = SALVAGED.to_vec();
        damaged[at] ^= 1;
        assert!(refusal(&damaged).contains("to_bytes"), "{at}");
        assert!(refusal(&SALVAGED[..at]).contains(&format!("{at} bytes")));
    }
    assert!(refusal(&[PLAIN, &[0; 3]].concat()).contains("should have 90"));
    let mut newer = PLAIN.to_vec();
    newer[4] = 2;
    assert!(refusal(&newer).contains("upgrade ringwal"));
}
