//! A growing log with long runs of zeros, as on a cloud volume.

use std::sync::Mutex;

use ringwal::{Blocks, Builder, Durability, Log};
use support::crash::model::Broken;
use support::crash::workload::Pressure;

/// No write with zeros exceeds this, unless it is a long run.
const SHORT_RUN_BYTES: u64 = 256 << 10;

pub(crate) static LONG_RUNS: LongRuns =
    LongRuns(Mutex::new(Seen { batches: 0, zero_bytes: 0, long_runs: 0 }));

pub(crate) struct LongRuns(Mutex<Seen>);

struct Seen {
    /// The log's metrics at the last look.
    batches: u64,
    zero_bytes: u64,
    long_runs: u64,
}

impl LongRuns {
    /// Fails unless a writer is known to have written a long run.
    pub(crate) fn report(&self) -> Result<(), Broken> {
        match self.0.lock().expect("no holder panics").long_runs {
            0 => Err("no write with zeros has exceeded 256 KiB".to_owned()),
            count => {
                println!("  at least {count} writes with over 256 KiB of zeros");
                Ok(())
            }
        }
    }
}

impl Pressure for LongRuns {
    fn options(&self, builder: Builder) -> Builder {
        // The next log counts from zero.
        let mut seen = self.0.lock().expect("no holder panics");
        (seen.batches, seen.zero_bytes) = (0, 0);
        builder
            .always_long_runs()
            .durability(Durability::Synced)
            .batch_bytes(1 << 20)
            .queue_bytes(4 << 20)
            .segment_bytes(2 << 20)
            .recycle_segments(0)
            .preallocate(Some(Blocks::Reserved))
    }

    /// A run has at most 16 batches, so only a batch above 16 KiB starts a long one.
    fn more_record_bytes(&self) -> u32 {
        20_000
    }

    fn appended(&self, log: &Log) {
        let mut seen = self.0.lock().expect("no holder panics");
        let now = log.metrics();
        let (batches, zero_bytes) = (now.batches - seen.batches, now.zero_bytes - seen.zero_bytes);
        seen.long_runs += u64::from(zero_bytes > batches * SHORT_RUN_BYTES);
        (seen.batches, seen.zero_bytes) = (now.batches, now.zero_bytes);
    }
}
