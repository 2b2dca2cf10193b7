//! A file system whose blocks are larger than a page.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use ringwal::format::HEADER_SIZE;
use ringwal::{BackendKind, Seq};

use crate::{append, builder, run_case};

// Checks promise 6.
#[test]
fn in_blocks_of_16_kib_each_batch_that_is_cached_begins_a_block() {
    on_xfs("in_blocks_of_16_kib_each_batch_that_is_cached_begins_a_block", 16 << 10);
}

#[test]
fn in_blocks_of_64_kib_each_batch_that_is_cached_begins_a_block() {
    on_xfs("in_blocks_of_64_kib_each_batch_that_is_cached_begins_a_block", 64 << 10);
}

fn on_xfs(test: &str, block_bytes: u32) {
    let make =
        format!("truncate -s 320M \"$IMAGE\" && mkfs.xfs -q -b size={block_bytes} \"$IMAGE\"");
    run_case(test, on_large_blocks, Some(&make));
}

fn on_large_blocks(dir: &Path, backend: BackendKind) {
    let block_bytes = dir.parent().unwrap().metadata().unwrap().blksize();
    assert!(block_bytes >= 16 << 10);
    for (direct, dir) in [(false, dir.join("cached")), (true, dir.join("direct"))] {
        let open = || builder(&dir, backend).direct_io(direct).segment_bytes(1 << 20).open();
        let log = open().unwrap();
        let unit = log.backend().unit_bytes;
        // With direct I/O, xfs writes only the sectors of the batch.
        assert!(log.backend().direct_io || unit % block_bytes == 0, "{}", log.backend());
        append(&log, 10);
        log.rotate().unwrap();
        append(&log, 30);
        for record in log.reader().unwrap() {
            let place = record.unwrap().record_ref();
            assert_eq!((place.offset() - HEADER_SIZE as u64) % unit, 0, "{place:?}");
        }
        log.truncate_after(Seq::new(30)).unwrap();
        log.truncate_before(Seq::new(15)).unwrap();
        append(&log, 20);
        log.close().unwrap();
        drop(log);
        let log = open().unwrap();
        assert_eq!(log.durable_seq(), Seq::new(50));
        assert_eq!(log.first_seq(), Seq::new(11));
    }
}
