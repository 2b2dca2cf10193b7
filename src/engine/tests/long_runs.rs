//! The committer reports to the policy of long runs how long each commit to new blocks has taken.

use std::time::Duration;

use crate::engine::Log;
use crate::format::layout::zeros::SHORT_RUN_BYTES;
use crate::io::Blocks;

#[test]
fn a_growing_log_on_a_slow_disk_tries_a_long_run_once_it_has_timed_its_commits() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Log::builder(dir.path()).preallocate(Some(Blocks::Reserved));
    let log = builder.open().unwrap();
    // The first segment is filled in advance.
    log.append("first").unwrap();
    log.rotate().unwrap();
    let is_long_run = |_| {
        // The pauses add up to far more than the time of learning.
        std::thread::park_timeout(Duration::from_millis(10));
        log.shared().set_disk_slow(true);
        let before = log.metrics().zero_bytes;
        log.append([7; 100_000]).unwrap();
        log.metrics().zero_bytes - before > SHORT_RUN_BYTES as u64
    };
    let has_long_run = (0..100).any(is_long_run);
    if log.metrics().zero_bytes == 0 {
        return skipped!(
            "long_runs::a_growing_log_on_a_slow_disk: this file system takes no zeros"
        );
    }
    assert!(has_long_run);
}
