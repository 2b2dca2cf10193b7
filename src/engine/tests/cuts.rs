//! Tail truncations: the resulting files, and concurrent readers.

use std::assert_matches;

use crate::engine::Log;
use crate::engine::append::batch::Batch;
use crate::error::Error;
use crate::format::newest;
use crate::io::{BackendKind, SimDisk, SimFault};
use crate::segment::name::segment_filename;
use crate::seq::Seq;
use crate::shard::ShardId;

fn batch(log: &Log, records: usize) {
    let mut batch = Batch::new();
    (0..records).for_each(|n| drop(batch.push(vec![n as u8; 100])));
    let _ = log.append(&batch).unwrap();
}

#[test]
fn a_log_that_was_cut_twice_misses_the_segment_between_the_cuts() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Log::builder(dir.path()).backend(BackendKind::Std).open();
    let log = open().unwrap();
    batch(&log, 8);
    log.truncate_after(Seq::new(5)).unwrap();
    batch(&log, 5);
    log.truncate_after(Seq::new(8)).unwrap();
    batch(&log, 2);
    log.close().unwrap();
    let path = |first| dir.path().join(segment_filename(ShardId::SINGLE, first));
    let salts = [1, 6, 9].map(|first| std::fs::read(path(first)).unwrap()[24]);
    assert_eq!(salts, [0, 1, 2], "how many cuts there had been");
    let (state, _) = newest(&std::fs::read(dir.path().join("state")).unwrap()).unwrap();
    assert_eq!(state.cuts.iter().map(|cut| cut.seq).collect::<Vec<_>>(), [5, 8]);
    std::fs::remove_file(path(6)).unwrap();
    let Err(Error::Corrupt(damage)) = open() else { panic!("the old records 6 to 8 came back") };
    assert_eq!((damage.first_seq, damage.last_seq), (Seq::new(6), Seq::new(8)));
}

#[test]
fn a_reader_elsewhere_shows_nothing_that_is_cut_in_the_segment_that_it_is_in() {
    for batch_is_begun in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::builder(dir.path()).backend(BackendKind::Std).open().unwrap();
        batch(&log, 3);
        batch(&log, 3);
        batch(&log, 3);
        let mut reader = Log::builder(dir.path()).read_only().unwrap();
        let first = if batch_is_begun { 4 } else { 3 };
        for seq in 1..=first {
            assert_eq!(reader.next().unwrap().unwrap().seq(), Seq::new(seq));
        }
        log.truncate_after(Seq::new(5)).unwrap();
        batch(&log, 4);
        // A batch that was read before the truncation is returned whole.
        let left = if batch_is_begun { 6 } else { 5 };
        for seq in first + 1..=left {
            assert_eq!(reader.next().unwrap().unwrap().seq(), Seq::new(seq));
        }
        let told = reader.next();
        assert_matches!(told, Some(Err(Error::Truncated { .. })));
    }
}

#[test]
fn a_drive_that_returns_a_block_of_a_former_segment_with_the_same_number_is_found_out() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::builder(dir.path()).backend(BackendKind::Std).open().unwrap();
    let path = dir.path().join(segment_filename(ShardId::SINGLE, 2));
    log.append("kept").unwrap();
    log.rotate().unwrap();
    log.append("cut off").unwrap();
    let former = std::fs::read(&path).unwrap();
    log.truncate_after(Seq::new(1)).unwrap();
    log.append("instead").unwrap();
    // `fs::write` would empty the file for a moment, which the open log may notice.
    let mut file = std::fs::File::options().write(true).open(&path).unwrap();
    std::io::Write::write_all(&mut file, &former).unwrap();
    let told = log.reader_from(Seq::new(2)).unwrap().next();
    assert_matches!(told, Some(Err(Error::Corrupt(_))));
}

#[test]
fn a_cut_changes_nothing_if_its_segment_cannot_be_opened_to_read_or_to_write() {
    let disk = SimDisk::new(1);
    let log =
        Log::builder("sim").segment_bytes(1 << 16).spare_segments(0).disk(&disk).open().unwrap();
    batch(&log, 8);
    log.rotate().unwrap();
    for opening in 0..2 {
        disk.fail_at(opening, SimFault::NoDescriptor);
        assert!(matches!(log.truncate_after(Seq::new(5)), Err(Error::Io { .. })));
        assert_eq!(log.reader().unwrap().map(Result::unwrap).count(), 8);
    }
    assert_eq!(log.append("next").unwrap(), Seq::new(9));
}

/// A reader rejects such frames by their salt, but they would hide the new ones from the search.
#[test]
fn a_cut_removes_the_frames_that_were_kept_for_a_tail() {
    let log = Log::builder("sim").disk(&SimDisk::new(1)).open().unwrap();
    let mut tail = log.tail(crate::TailFrom::First).unwrap();
    assert_eq!(tail.next_timeout(std::time::Duration::ZERO).unwrap(), None);
    log.append("cut").unwrap();
    assert!(log.shared().last_frames.get(1, 0).is_some());
    log.truncate_after(Seq::NONE).unwrap();
    assert!(log.shared().last_frames.get(1, 0).is_none());
}
