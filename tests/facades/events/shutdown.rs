//! A shutdown replaces a last segment of one block with a copy that ends with its last batch.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::time::Duration;

use ringwal::replication::{Follower, WalShipper};
use ringwal::wal::WalHandle;
use ringwal::{Log, TailFrom};
use support::{batches_end, catch_up, segments};

use super::{config, event, events};

#[test]
fn the_copy_has_the_owner_and_the_mode_and_leaves_a_hard_link_alone() {
    if !support::removes_last_padding() {
        return support::skipped!("the copy of a last segment: this file system makes none");
    }
    let dir = tempfile::tempdir().unwrap();
    let (wal, _, _) = WalHandle::open(config(dir.path())).unwrap();
    wal.append(event(0)).unwrap();
    let path = segments(&dir.path().join("wal")).pop().unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o604)).unwrap();
    if let Err(error) = chown(&path, Some(4711), Some(4712)) {
        support::skipped!("the owner of the copy of a last segment: {error}");
    }
    let before = fs::metadata(&path).unwrap();
    let link = dir.path().join("link");
    fs::hard_link(&path, &link).unwrap();
    wal.shutdown().unwrap();

    let after = fs::metadata(&path).unwrap();
    assert_eq!((after.uid(), after.gid()), (before.uid(), before.gid()));
    assert_eq!(after.mode(), before.mode());
    let linked = fs::read(link).unwrap();
    assert_eq!(fs::read(&path).unwrap(), linked[..batches_end(&linked)]);
    assert!(linked.len() as u64 > after.len());
    assert_eq!(WalHandle::open(config(dir.path())).unwrap().1, events(0..1));
}

#[test]
fn readers_of_the_files_continue_across_the_copy() {
    let is_copied = support::removes_last_padding();
    let dir = tempfile::tempdir().unwrap();
    WalHandle::open(config(dir.path())).unwrap().0.shutdown().unwrap();
    let files = || Log::builder(dir.path().join("wal"));
    // One tail has read the old file, and the other has only opened it.
    let mut tail = files().tail(TailFrom::First).unwrap();
    let mut late = files().tail(TailFrom::First).unwrap();
    let shipper = WalShipper::new(files().consumers());
    let replica = dir.path().join("replica");
    let mut follower = Follower::open(&replica, "standby").unwrap();
    for n in 1..=3 {
        let (wal, _, _) = WalHandle::open(config(dir.path())).unwrap();
        wal.append(event(n)).unwrap();
        wal.checkpoint(n).unwrap();
        assert_eq!(tail.next_timeout(Duration::ZERO).unwrap().unwrap().seq().get(), n);
        if n % 2 == 1 {
            catch_up(&mut follower, &shipper).unwrap();
        }
        wal.shutdown().unwrap();

        let last = fs::read(segments(&dir.path().join("wal")).pop().unwrap()).unwrap();
        assert_eq!(last.len() == batches_end(&last), is_copied);
        assert!(tail.next_timeout(Duration::ZERO).unwrap().is_none());
        assert_eq!(late.next_timeout(Duration::ZERO).unwrap().unwrap().seq().get(), n);
        catch_up(&mut follower, &shipper).unwrap();
    }
    drop(follower);
    let data = |log: ringwal::Builder| -> Vec<_> {
        log.read_only().unwrap().map(|record| record.unwrap().into_data()).collect()
    };
    assert_eq!(data(Log::builder(replica.join("wal"))), data(files()));
}
