//! The check of a log's files, run without pause beside everything that changes them.

use std::time::SystemTime;

use crate::{BackendKind, Log};

#[test]
fn the_check_takes_no_trim_cut_recycling_link_or_touch_for_a_loss() {
    for backend in [BackendKind::Auto, BackendKind::Std] {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("log");
        let log = Log::builder(&dir).backend(backend).segment_bytes(16 << 10).open().unwrap();
        let change = |round: usize| {
            for _ in 0..6 {
                log.append(vec![7; round * 700 % 6000]).unwrap();
            }
            let segments = log.shared().segments().clone();
            let oldest = std::fs::File::open(dir.join(&segments[0].name)).unwrap();
            oldest.set_modified(SystemTime::now()).unwrap();
            if round.is_multiple_of(3) {
                for name in segments.iter().map(|it| it.name.as_str()).chain(["state"]) {
                    let link = parent.path().join(format!("{round}-{name}"));
                    std::fs::hard_link(dir.join(name), link).unwrap();
                }
            }
            log.truncate_after(log.durable_seq().prev().prev()).unwrap();
            log.truncate_before(log.durable_seq()).unwrap();
        };
        let storage = &*log.inner.storage;
        let mut batches = log.inner.batch_check();
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| (0..crate::short_or_full(9, 20)).for_each(change));
            while !writer.is_finished() {
                storage.check_present(usize::MAX).unwrap();
                batches.run(log.shared(), storage).unwrap();
                std::thread::yield_now();
            }
        });
        log.close().unwrap();
    }
}
