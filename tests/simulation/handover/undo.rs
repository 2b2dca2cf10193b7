//! The record after which a sink is told to undo its effects.

use ringwal::Bookmark;

use super::*;

/// Lets the sink take every record, and returns its new bookmark.
fn deliver(disk: &SimDisk, bookmark: &Bookmark) -> Result<Bookmark> {
    let mut consumer = consumers(disk).open_after(NAME, bookmark, ConsumerOptions::new())?;
    let mut last = consumer.committed();
    while let Some(record) = consumer.next_timeout(Duration::ZERO)? {
        last = record.position();
    }
    consumer.commit(last)?;
    Ok(consumer.bookmark(last))
}

/// `None` if the log cannot tell.
#[track_caller]
fn undo_after<T: std::fmt::Debug>(opened: Result<T>) -> Option<u64> {
    match opened {
        Err(Error::Diverged { last_common, .. }) => Some(last_common.get()),
        Err(Error::Unmatched { .. }) => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_bookmark_is_compared_through_its_cursor_after_many_restarts_and_a_restore() {
    let disk = SimDisk::new(1);
    append(&disk, 3);
    let backup = backup_of(&disk);
    let start = consumers(&disk).bookmark_before(TailFrom::First).unwrap();
    let mut bookmarks = vec![deliver(&disk, &start).unwrap()];
    for _ in 0..60 {
        append(&disk, 1);
        bookmarks.push(deliver(&disk, bookmarks.last().unwrap()).unwrap());
    }
    let disk = restored(&disk, &backup);
    append(&disk, 70);
    // The cursor has room for the newest 23 epochs, and a bookmark reaches back 24.
    for (restarts, bookmark) in bookmarks.iter().enumerate().skip(1) {
        let is_known = !(24..38).contains(&restarts);
        assert_eq!(undo_after(deliver(&disk, bookmark)), is_known.then_some(3), "{restarts}");
    }
    let error = deliver(&disk, &bookmarks[60]).unwrap_err();
    let earlier = consumers(&disk).bookmark_past(&bookmarks[60], &error).unwrap();
    assert_eq!(earlier.position(), bookmarks[0].position());
    assert_eq!(deliver(&disk, &earlier).unwrap().position().seq().get(), 73);
}
