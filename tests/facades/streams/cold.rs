//! How the entries of one stream among others are read from a disk.

use ringwal::streams::{StreamBatch, Streams};

const ENTRIES: u64 = 128;

/// The bytes that this thread has requested from devices; 0 if the kernel does not count them.
fn requested_bytes() -> u64 {
    let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
    let bytes = counters.lines().find_map(|line| line.strip_prefix("read_bytes: "));
    bytes.map_or(0, |bytes| bytes.parse().unwrap())
}

#[test]
fn scattered_entries_are_requested_from_the_disk_a_few_at_a_time() {
    let gap_bytes = support::sixteen_units();
    for burst in [1, 4] {
        let dir = tempfile::tempdir().unwrap();
        let open = || Streams::builder(dir.path()).segment_bytes(24 * gap_bytes).open().unwrap();
        let streams = open();
        let mut batch = StreamBatch::new();
        for index in 0..ENTRIES * burst {
            if index % burst == 0 {
                batch.append("other", vec![7; gap_bytes as usize]).unwrap();
            }
            batch.append("scattered", index.to_le_bytes()).unwrap();
            if batch.len() >= 16 {
                drop(streams.submit(&std::mem::take(&mut batch)).unwrap());
            }
        }
        streams.write(batch.append("other", "last").unwrap()).unwrap();
        streams.close().unwrap();
        let streams = open();
        support::evict(dir.path());

        let mut entries = streams.find("scattered").unwrap().entries(..).unwrap();
        let mut requests = Vec::new();
        for index in 0..ENTRIES * burst {
            let before = requested_bytes();
            assert_eq!(entries.next().unwrap().unwrap().data(), index.to_le_bytes());
            requests.push(requested_bytes() - before);
        }
        requests.retain(|&bytes| bytes > 0);
        if requests.is_empty() {
            let test = "scattered_entries_are_requested_from_the_disk_a_few_at_a_time";
            return support::skipped!("{test}: no read from a device is counted");
        }
        assert!(requests.len() as u64 <= ENTRIES / 3, "{requests:?}");
    }
}
