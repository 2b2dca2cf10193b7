//! Renames on a full disk. A new name may need another block for the directory.

use std::assert_matches;
use std::os::unix::fs::MetadataExt;

use super::*;

#[test]
fn on_a_full_ext4_a_spare_is_installed_in_a_directory_that_must_grow() {
    let test = "on_a_full_ext4_a_spare_is_installed_in_a_directory_that_must_grow";
    run_case(test, install, Some(EXT4));
}

#[test]
fn on_a_full_xfs_a_spare_is_installed_in_a_directory_that_must_grow() {
    let test = "on_a_full_xfs_a_spare_is_installed_in_a_directory_that_must_grow";
    run_case(test, install, Some("truncate -s 320M \"$IMAGE\" && mkfs.xfs -q \"$IMAGE\""));
}

fn install(dir: &Path, backend: BackendKind) {
    if !preallocates(dir) {
        return;
    }
    let log = builder(dir, backend).open().unwrap();
    let headroom = || dir.join("lock").metadata().unwrap().blocks();
    // The second round needs the headroom that the log has allocated again.
    for _ in 0..2 {
        append(&log, 1);
        // Seal first, because that frees blocks.
        log.rotate().unwrap();
        let crowd = fill_disk_and_directory(dir);
        let held = headroom();
        append(&log, 1);
        assert!(headroom() > held / 2, "{} of {held} sectors are left", headroom());
        let error = append_until_refused(&log);
        assert_matches!(error, Error::NoSpace { .. });
        crowd.iter().for_each(|path| make_room(path));
    }
    let last = log.appended_seq();
    log.close().unwrap();
    drop(log);
    assert_goes_on(dir, backend, last);
}

#[test]
fn on_a_full_ext4_truncation_removes_a_segment_that_it_cannot_rename() {
    let test = "on_a_full_ext4_truncation_removes_a_segment_that_it_cannot_rename";
    run_case(test, recycle, Some(EXT4));
}

fn recycle(dir: &Path, backend: BackendKind) {
    if !preallocates(dir) {
        return;
    }
    let log = builder(dir, backend).recycle_segments(2).open().unwrap();
    append(&log, 110);
    fill_disk_and_directory(dir);
    log.truncate_before(log.appended_seq()).unwrap();
    let records_per_segment_max = SEGMENT_BYTES / RECORD_BYTES as u64;
    assert!(log.first_seq().get() > 110 - records_per_segment_max);
    append(&log, 1);
    log.close().unwrap();
}

/// Waits for a spare, fills the disk, and adds empty files until the directory has room for no name
/// as long as a segment's. Returns the files.
fn fill_disk_and_directory(dir: &Path) -> Vec<PathBuf> {
    let is_spare = |file: std::io::Result<fs::DirEntry>| {
        let file = file.unwrap();
        file.file_name().to_string_lossy().starts_with("spare-")
            && file.metadata().is_ok_and(|found| found.len() >= SEGMENT_BYTES)
    };
    support::poll_until(|| fs::read_dir(dir).unwrap().any(is_spare));
    fs::File::open(dir).unwrap().sync_all().unwrap();
    let filler = fill(dir);
    // Links need no inode. A large directory sorts names into blocks by hash, so try many.
    let names = (0..2000).map(|n| dir.join(format!("{n:028}")));
    let mut files: Vec<_> = names.filter(|name| fs::hard_link(&filler, name).is_ok()).collect();
    assert!(files.len() < 2000, "the directory is not full");
    files.push(filler);
    files
}
