//! The engine on files written through the page cache.

use crate::Durability;
use crate::engine::Log;
use crate::engine::commit::ring_thread::control::Control;
use crate::io::{SimDisk, SimFault, Strategy};

/// The system reports a failed writeback to only one sync of the open file. If two syncs were in
/// flight, the batch of the other one would be acknowledged and lost.
#[test]
fn a_failed_writeback_through_the_page_cache_fails_the_batch_that_it_hit() {
    let mut struck = 0;
    for (seed, strategy) in (0..20).flat_map(|seed| Strategy::ALL.map(|it| (seed, it))) {
        for at in 4..16 {
            let disk = SimDisk::new(seed);
            let builder = Log::builder("sim").segment_bytes(65_536).queue_depth(4);
            let switches = seed % 2 == 1;
            let builder = builder.strategy(Some(strategy)).direct_io(switches);
            let log = builder.clone().disk(&disk).open().unwrap();
            if switches {
                log.inner.shared.control(Control::Cache(true));
            }
            log.append("one").unwrap();
            disk.fail_at(at, SimFault::Errno(libc::EIO));
            // Step between them, so that each gets its own batch.
            let commits: Vec<_> = (0..8)
                .map_while(|_| {
                    log.step();
                    log.submit("more").ok()
                })
                .collect();
            // Runs until they are durable, or the log has failed.
            let flushed = log.flush();
            assert!(flushed.is_err() || commits.iter().all(|commit| commit.is_done()));
            let done = commits.iter().take_while(|commit| commit.is_done());
            let durable = done.map(|commit| commit.seq().get()).max().unwrap_or(1);
            struck += disk.struck().len();
            let after = disk.crash();
            drop(log);
            let log = builder.disk(&after).open().unwrap();
            let left = log.appended_seq().get();
            assert!(left >= durable, "seed {seed}, {strategy}, {at}: {left} of {durable}");
        }
    }
    assert!(struck > 100, "{struck} faults");
}

#[test]
fn a_switch_leaves_written_records_unsynced_until_a_sync_is_due() {
    let syncs: [fn(&Log); 3] = [
        |log| _ = log.flush().unwrap(),
        |log| _ = log.append("synced").unwrap(),
        |log| log.rotate().unwrap(),
    ];
    for seed in 0..30 {
        let builder = Log::builder("sim").segment_bytes(65_536).sync_after(None).direct_io(true);
        let log = builder.disk(&SimDisk::new(seed)).open().unwrap();
        let (shared, unsynced) = (&log.inner.shared, log.at(Durability::Written));
        for is_cached in [true, false] {
            let durable = log.append("first").unwrap();
            unsynced.append("before the request").unwrap();
            shared.control(Control::Cache(is_cached));
            repeat_while!(log.step());
            unsynced.append("after the request").unwrap();
            repeat_while!(log.step());
            assert_eq!((log.durable_seq(), shared.is_cached()), (durable, !is_cached), "{seed}");
            syncs[seed as usize % syncs.len()](&log);
            unsynced.append("after the sync").unwrap();
            assert_eq!(shared.is_cached(), is_cached, "{seed}");
        }
    }
}
