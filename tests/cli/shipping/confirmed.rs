//! A service that waits for a follower which `ringwal ship` serves.

use std::time::Duration;

use ringwal::Log;
use ringwal::replication::WalShipper;

use super::{follow_via, kill};
use crate::command::{Writer, new_dir};

#[test]
fn a_lone_writer_is_confirmed_without_the_idle_watermark() {
    let (_parent, leader) = new_dir();
    let log = Log::builder(&leader).note_after(None).open().unwrap();
    let follower = Writer::spawn(follow_via(&leader.with_extension("replica"), &[], &[], &leader));
    let shipper = WalShipper::new(log.consumers());
    for _ in 0..2 {
        let seq = log.append("order").unwrap();
        assert!(shipper.wait_for("standby", seq, Duration::from_secs(60)).unwrap());
    }
    // A wait can end before the cursor has its record.
    let standby = || log.consumers().list().unwrap().remove(0);
    support::poll_until(|| standby().committed.unwrap().seq() == log.appended_seq());
    // An idle follower repeats its acknowledgement every second.
    let committed_at = || standby().committed_nanos.unwrap();
    let before = committed_at();
    assert!(
        !shipper.wait_for("standby", log.appended_seq().next(), Duration::from_secs(2)).unwrap()
    );
    assert_eq!(committed_at(), before, "an idle shipper has written its cursor");
    kill(follower);
}

#[cfg(all(target_os = "linux", target_pointer_width = "64"))]
#[test]
fn a_write_is_confirmed_without_a_sync_of_state_or_of_the_cursor() {
    let (_parent, leader) = new_dir();
    let log = Log::builder(&leader).note_after(None).open().unwrap();
    let filesystem = &log.backend().filesystem;
    if !["ext", "xfs", "btrfs", "tmpfs", "overlay"].iter().any(|it| filesystem.starts_with(it)) {
        support::skipped!(
            "a_write_is_confirmed_without_a_sync_of_state_or_of_the_cursor: no local disk"
        );
        return;
    }
    let follower = Writer::spawn(follow_via(&leader.with_extension("replica"), &[], &[], &leader));
    let shipper = WalShipper::new(log.consumers());
    // The first writes need both, until each process has noticed the other.
    let is_unsynced = (0..1000).any(|_| {
        let notes = log.metrics().notes;
        let seq = log.append("order").unwrap();
        assert!(shipper.wait_for("standby", seq, Duration::from_secs(60)).unwrap());
        let committed = log.consumers().list().unwrap()[0].committed.unwrap();
        log.metrics().notes == notes && committed.seq() < seq
    });
    assert!(is_unsynced);
    kill(follower);
}
