//! Lock-free readers whose storage calls are interleaved with a writer at chosen points.

use std::sync::Arc;

use crate::engine::Log;
use crate::engine::manifest::identity::Mode;
use crate::engine::recovery::{Recovery, RecoveryPolicy, Verdict};
use crate::format::SLOT_DISTANCE;
use crate::io::SimDisk;
use crate::io::hooked::{Hook, Hooked, Point};
use crate::segment::name::segment_filename;
use crate::seq::Seq;
use crate::shard::ShardId;

/// Runs each lock-free reader, under each policy, on a live log with three records. Each run gets
/// a new log and a new hook, and must report a healthy log.
fn assert_healthy(hook: impl Fn(Log) -> Hook) {
    for policy in [RecoveryPolicy::Strict, RecoveryPolicy::TolerateTail] {
        for verifies in [true, false] {
            let disk = SimDisk::new(1);
            let log = Log::builder("sim").segment_bytes(64 << 10).open_sim(&disk).unwrap();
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
