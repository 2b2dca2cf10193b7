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

/// Loses the log's second segment, and returns its salvage.
fn salvaged(disk: &SimDisk) -> SimDisk {
    let mut names = disk.names();
    names.retain(|name| name.ends_with(".seg"));
    disk.remove(&names[1]).unwrap();
    let new = SimDisk::new(2);
    builder().disk(disk).salvage().unwrap().write_to_disk(&new).unwrap();
    new
}

fn cut(disk: &SimDisk, seq: u64) {
    let log = builder().disk(disk).open().unwrap();
    log.truncate_after(Seq::new(seq)).unwrap();
    log.close().unwrap();
}

#[test]
fn no_undo_is_advised_among_records_that_a_salvage_has_renumbered() {
    let old = SimDisk::new(1);
    append(&old, 6);
    let bookmark = deliver(&old, &consumers(&old).bookmark_before(Seq::FIRST).unwrap()).unwrap();
    append(&old, 2);
    append(&old, 2);
    // Records 1 to 6 become 3 to 8.
    let disk = salvaged(&old);
    append(&disk, 4);
    let bookmark = deliver(&disk, &bookmark).unwrap();
    for (seq, undo) in [(2, None), (7, None), (10, Some(10)), (12, Some(12))] {
        let disk = disk.fork();
        let log = builder().disk(&disk).open().unwrap();
        let mut running = log.consumer("running").unwrap();
        assert_eq!(running.by_ref().take(12).count(), 12);
        log.truncate_after(Seq::new(seq)).unwrap();
        assert_eq!(undo_after(running.next_timeout(Duration::ZERO)), undo, "{seq}");
        assert_eq!(undo_after(log.consumer(NAME)), undo, "{seq}");
        assert_eq!(undo_after(log.consumer_after(NAME, &bookmark)), undo, "{seq}");
    }

    // Once the sink has followed a cut, the later numbers are those under which it gets records.
    cut(&disk, 5);
    let resumed = consumers(&disk).bookmark_before(TailFrom::END).unwrap();
    append(&disk, 3);
    let bookmark = deliver(&disk, &resumed).unwrap();
    cut(&disk, 6);
    assert_eq!(undo_after(deliver(&disk, &bookmark)), Some(6));
}

#[test]
fn a_consumer_that_had_diverged_before_a_salvage_is_told_only_a_number_that_was_kept() {
    for (seq, undo) in [(7, None), (13, Some(13))] {
        let old = SimDisk::new(1);
        [8, 2, 4].into_iter().for_each(|count| append(&old, count));
        consume(&old, NAME, 1, 14);
        cut(&old, seq);
        [1, 1].into_iter().for_each(|count| append(&old, count));
        assert_eq!(undo_after(next_of(&salvaged(&old), NAME)), undo, "{seq}");
    }
}
