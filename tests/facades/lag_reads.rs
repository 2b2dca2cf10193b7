//! Which sealed segments are read to measure a lag, by a process that has not scanned them.

use ringwal::replication::RetentionPoint;
use ringwal::{Builder, ConsumerOptions, Log, Retention, Seq, SimDisk};

const SEGMENTS: u64 = 12;
const SMALL: usize = 100;
const LARGE: usize = 70_000;

fn builder() -> Builder {
    Log::builder("sim").segment_bytes(128 << 10).fast_open(true)
}

/// A closed log with one record in each segment, and a consumer that needs them all.
fn held(record_bytes: usize, options: ConsumerOptions) -> SimDisk {
    let disk = SimDisk::new(1);
    disk.set_unit(4096);
    let log = builder().disk(&disk).open().unwrap();
    drop(log.consumers().open_with("slow", options).unwrap());
    for _ in 0..SEGMENTS {
        log.rotate().and(log.append(vec![7; record_bytes])).unwrap();
    }
    log.checkpoint(log.durable_seq(), "").and(log.close()).unwrap();
    disk
}

/// The bytes that were read from all segments except the last one.
fn sealed_reads(disk: &SimDisk) -> u64 {
    (1..SEGMENTS).map(|seq| disk.bytes_read(&format!("wal-{seq:020}.seg"))).sum()
}

#[test]
fn keeping_a_consumer_that_is_well_within_its_limit_reads_no_segment() {
    for record_bytes in [SMALL, LARGE] {
        for is_damaged in [false, true] {
            let disk = held(record_bytes, ConsumerOptions::new());
            if is_damaged {
                let len = disk.content("consumer-slow.cursor").unwrap().len();
                disk.damage("consumer-slow.cursor", 0, &vec![1; len]);
            }
            let before = sealed_reads(&disk);
            let log =
                builder().retention(Retention::new().bytes(1 << 20)).disk(&disk).open().unwrap();
            let held_segments = log.truncate_before(Seq::new(SEGMENTS)).unwrap().held_segments;
            assert_eq!(held_segments as u64, SEGMENTS - 1);
            assert_eq!(sealed_reads(&disk), before, "{record_bytes} bytes, damaged: {is_damaged}");
        }
    }
}

#[test]
fn a_replica_reads_none_of_the_segments_that_it_keeps_for_a_consumer() {
    for record_bytes in [SMALL, LARGE] {
        let disk = held(record_bytes, ConsumerOptions::new());
        let mut replica = builder().disk(&disk).demote().unwrap();
        drop(replica.consumers().open("reports").unwrap());
        let before = sealed_reads(&disk);
        let mut point = RetentionPoint::START;
        point.first_seq = Seq::new(SEGMENTS);
        point.valid_from = point.first_seq;
        replica.retain(&point).unwrap();
        assert_eq!(sealed_reads(&disk), before, "{record_bytes} bytes");
        assert!(replica.consumers().list().unwrap()[0].error.is_none());
    }
}

#[test]
fn a_listing_reads_no_large_segment_even_for_a_consumer_over_its_limit() {
    let disk = held(LARGE, ConsumerOptions::new().lag_bytes_max(Some(LARGE as u64)));
    let before = sealed_reads(&disk);
    let log = builder().disk(&disk).open().unwrap();
    for consumers in [log.consumers(), builder().disk(&disk).consumers()] {
        assert!(consumers.list().unwrap()[0].limit_used > 1.0);
    }
    assert_eq!(sealed_reads(&disk), before);
}
