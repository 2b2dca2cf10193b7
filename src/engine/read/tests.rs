//! Lock-free readers whose storage calls are interleaved with a writer at chosen points.

#[cfg(not(ringwal_model))]
mod costs;
#[cfg(not(ringwal_model))]
mod lookups;
#[cfg(not(ringwal_model))]
mod world;

use std::sync::Arc;
use std::time::Duration;

use crate::engine::Log;
use crate::engine::manifest::identity::Mode;
use crate::engine::read::tail::{Tail, TailFrom};
use crate::engine::recovery::{Recovery, RecoveryPolicy, Skip, Verdict};
use crate::format::SLOT_DISTANCE;
use crate::io::hooked::{Hook, Hooked, Point};
use crate::io::{SimDisk, Storage};
use crate::segment::name::segment_filename;
use crate::seq::Seq;
use crate::shard::ShardId;

/// Runs each lock-free reader, under each policy, on a live log with three records. Each run gets
/// a new log and a new hook, and must report a healthy log.
fn assert_healthy(hook: impl Fn(Log) -> Hook) {
    for policy in [RecoveryPolicy::Strict, RecoveryPolicy::TolerateTail] {
        for verifies in [true, false] {
            let disk = SimDisk::new(1);
            let log = Log::builder("sim").segment_bytes(64 << 10).disk(&disk).open().unwrap();
            for word in ["first", "second", "third"] {
                log.append(word).unwrap();
            }
            let storage = Hooked::new(disk, hook(log.clone()));
            let builder = Log::builder("sim").recovery(policy);
            let report: Recovery = if verifies {
                builder.verify_on(&storage, &mut |_| ()).unwrap()
            } else {
                let (storage, mode) = (Arc::new(storage), Mode::ReadOnly);
                let reader = builder.read_only_on(storage, mode, &mut || (), &mut |_| Ok(()));
                reader.unwrap().recovery().unwrap().clone()
            };
            assert_eq!(report.verdict, Verdict::Clean, "{policy:?}, {verifies}: {report}");
            assert!(report.tolerated.is_none() && !report.state_torn, "{report}");
            assert!(report.records >= 3, "{report}");
        }
    }
}

#[test]
fn a_segment_created_after_the_listing_is_not_reported_as_lost() {
    assert_healthy(|log| {
        let mut times = 0..4;
        Box::new(move |point| {
            if matches!(point, Point::AfterList) && times.next().is_some() {
                log.rotate().unwrap();
                log.checkpoint(log.append("new").unwrap(), "").unwrap();
            }
        })
    });
}

#[test]
fn repeated_truncations_at_the_same_record_are_not_reported_as_damage() {
    for refills in [false, true] {
        assert_healthy(|log| {
            let (mut times, last) = (0..4, segment_filename(ShardId::SINGLE, 4));
            log.rotate().unwrap();
            Box::new(move |point| match point {
                Point::BeforeList => {
                    for _ in rounds!().take_while(|_| log.durable_seq() < Seq::new(5)) {
                        log.append("new").unwrap();
                    }
                    // Records the durable watermark in `state`.
                    log.checkpoint(Seq::FIRST, "").unwrap();
                }
                Point::BeforeOpen(name) if name == last && times.next().is_some() => {
                    log.truncate_after(Seq::new(3)).unwrap();
                    if refills {
                        log.append("new").unwrap();
                    }
                }
                _ => {}
            })
        });
    }
}

#[test]
fn a_batch_that_is_read_while_it_is_written_is_not_reported_as_damage() {
    assert_healthy(|_| {
        let mut reads = 0;
        Box::new(move |point| match point {
            Point::BeforeList => reads = 0,
            Point::AfterRead(name, bytes) if name != "state" => {
                // The first read, and the read that confirms the end of the scan.
                reads += 1;
                let at = bytes.windows(6).position(|bytes| bytes == b"second");
                if let Some(at) = at.filter(|_| reads <= 2) {
                    bytes[at] = 0;
                }
            }
            _ => {}
        })
    });
}

#[test]
fn a_state_slot_that_is_read_while_it_is_written_is_not_reported_as_torn() {
    for nth in 0..2 {
        assert_healthy(|log| {
            log.checkpoint(Seq::FIRST, "").unwrap();
            let mut reads = 0..;
            Box::new(move |point| {
                if let Point::AfterRead("state", bytes) = point
                    && reads.next() == Some(nth)
                {
                    bytes[SLOT_DISTANCE + 200] ^= 1;
                }
            })
        });
    }
}

/// A log of two segments, and a view of it. During the view's listing number `nth`, the log gains
/// two segments, of which that listing shows only the later one.
fn missing_a_new_segment(nth: usize) -> (Log, Arc<Hooked>) {
    let disk = SimDisk::new(1);
    let log = Log::builder("sim").segment_bytes(64 << 10).disk(&disk).open().unwrap();
    let grow = |log: &Log| {
        log.rotate().unwrap();
        segment_filename(ShardId::SINGLE, log.append("record").unwrap().get())
    };
    log.append("record").unwrap();
    grow(&log);
    let (writer, files) = (log.clone(), disk.clone());
    let (mut listings, mut hidden) = (0.., None);
    let storage = Hooked::new(disk, move |point| match point {
        Point::BeforeList if listings.next() == Some(nth) => {
            let [missed, _] = [grow(&writer), grow(&writer)];
            files.rename(&missed, "hidden").unwrap();
            hidden = Some(missed);
        }
        Point::AfterList => {
            hidden.take().iter().for_each(|missed| files.rename("hidden", missed).unwrap());
        }
        _ => {}
    });
    (log, Arc::new(storage))
}

#[test]
fn a_reader_finds_a_segment_that_one_listing_has_missed() {
    for skip in [Skip::Nothing, Skip::Everything] {
        let (_log, storage) = missing_a_new_segment(0);
        let builder = Log::builder("sim").fast_open(true).skipping(skip);
        let reader = builder.read_only_on(storage, Mode::ReadOnly, &mut || (), &mut |_| Ok(()));
        let seqs: Vec<_> = reader.unwrap().map(|record| record.unwrap().seq().get()).collect();
        assert_eq!(seqs, [1, 2, 3, 4], "{skip:?}");
    }
    let (_log, storage) = missing_a_new_segment(0);
    let report = Log::builder("sim").verify_on(&*storage, &mut |_| ()).unwrap();
    assert_eq!((report.verdict, report.records), (Verdict::Clean, 4));
}

#[test]
fn a_tail_finds_a_segment_that_one_listing_has_missed() {
    // A tail lists twice as it starts, and again when `state` changes.
    for nth in 0..3 {
        let (log, storage) = missing_a_new_segment(nth);
        let mut tail = Tail::of_files(storage, ShardId::SINGLE, TailFrom::First).unwrap();
        // A consumer checks its position in this way.
        for seq in 1..=tail.written_seq().get() {
            assert!(tail.record_at(Seq::new(seq)).unwrap().is_some(), "listing {nth}");
        }
        let mut seqs = Vec::new();
        for _ in 0..2 {
            log.checkpoint(log.durable_seq(), "").unwrap();
            let records = std::iter::from_fn(|| tail.next_timeout(Duration::ZERO).unwrap());
            seqs.extend(records.map(|record| record.seq().get()));
        }
        assert_eq!(seqs, [1, 2, 3, 4], "listing {nth}");
    }
}
