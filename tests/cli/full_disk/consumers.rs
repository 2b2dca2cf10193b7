//! Step 1 of "Freeing space", for a store and for streams whose consumer is stopped.

use std::path::Path;

use ringwal::{Error, Kind, Result};

use super::fixtures::{Disk, PAGE, SEGMENT_BYTES, Service, commands, with_own_mounts};
use crate::command::assert_exit;

const KEYS: u8 = 100;

fn lacks_space(outcome: Result<()>) -> bool {
    match outcome {
        Ok(()) => false,
        Err(Error::NoSpace { .. }) => true,
        Err(error) => panic!("{error}"),
    }
}

/// Checks that compaction takes no space while `audit` holds the log, and that `release` helps.
fn assert_writes_resume_after(root: &Path, release: impl Fn(&Disk)) {
    for kind in [Kind::Kv, Kind::Streams] {
        eprintln!("with {kind}");
        let disk = Disk::new(root);
        let service = Service::open(kind, &disk.0.join("log"));
        drop(service.consumers().open("audit").unwrap());
        // All garbage follows the live records, so compaction must copy those to reach it.
        (0..KEYS).for_each(|key| service.put(key, 1).unwrap());
        (0..KEYS / 2).for_each(|_| service.put(KEYS, 1).unwrap());
        let full_bytes = disk.used_bytes() + 6 * SEGMENT_BYTES;
        disk.resize(full_bytes);
        support::repeat_while(|| !lacks_space(service.put(KEYS, 1)));

        // This is space for 32 values, but for only a part of the copies.
        disk.resize(full_bytes + 8 * SEGMENT_BYTES);
        service.free().unwrap();
        for _ in 0..16 {
            support::poll_until(|| !lacks_space(service.put(KEYS, 1)));
        }
        support::repeat_while(|| !lacks_space(service.put(KEYS, 1)));

        release(&disk);
        for _ in 0..16 {
            support::poll_until(|| !lacks_space(service.put(KEYS, 2)));
        }
        (0..KEYS).for_each(|key| service.assert_has(key, 1));
        service.assert_has(KEYS, 2);
    }
}

#[test]
fn writes_resume_once_a_stopped_consumer_is_removed() {
    let Some(root) = with_own_mounts("writes_resume_once_a_stopped_consumer_is_removed") else {
        return;
    };
    assert_writes_resume_after(&root, |disk| {
        for line in commands(PAGE, "## Freeing space") {
            assert_exit(&disk.shell(line).output().unwrap(), 0);
        }
        let removal = "ringwal consumers DIR --remove NAME";
        assert!(PAGE.contains(removal));
        let removal = removal.replace("DIR", "/srv/log").replace("NAME", "audit");
        assert_exit(&disk.shell(&removal).output().unwrap(), 0);
    });
}

#[test]
fn writes_resume_once_a_stopped_consumer_catches_up() {
    let Some(root) = with_own_mounts("writes_resume_once_a_stopped_consumer_catches_up") else {
        return;
    };
    assert_writes_resume_after(&root, |disk| {
        assert_exit(
            &disk
                .shell("ringwal tail /srv/log --consumer audit --commit-on-read")
                .output()
                .unwrap(),
            0,
        );
    });
}
