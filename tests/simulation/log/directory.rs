//! The directory that a log is in: its own name has to survive as well.

use std::assert_matches;

use ringwal::io::Storage;
use ringwal::{Log, SimDisk};

#[test]
fn a_power_cut_takes_no_log_along_with_the_name_of_its_directory() {
    for seed in 0..100 {
        let disk = SimDisk::new(seed);
        let builder = || Log::builder("sim").segment_bytes(65_536);
        let log = builder().disk(&disk).open().unwrap();
        log.append("acknowledged").unwrap();
        let after = disk.crash();
        drop(log);
        let log = builder().disk(&after).open().unwrap();
        assert_eq!(log.durable_seq().get(), 1, "seed {seed}");
    }
}

#[test]
fn a_log_that_only_lost_its_lock_file_is_still_had_by_one() {
    let disk = SimDisk::new(1);
    let builder = || Log::builder("sim").segment_bytes(65_536);
    let log = builder().disk(&disk).open().unwrap();
    disk.remove("lock").unwrap();
    let refused = builder().disk(&disk).open();
    assert_matches!(refused, Err(ringwal::Error::Locked { .. }));
    log.append("one").unwrap();
    log.close().unwrap();
    drop(log);
    assert_eq!(builder().disk(&disk).open().unwrap().durable_seq().get(), 1);
}
