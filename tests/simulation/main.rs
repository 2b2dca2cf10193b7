//! Every kind of log on a simulated disk, with power cuts and I/O faults, checked against models.
//!
//! These features are tested only on real file systems: the detection of deleted or replaced files,
//! the protection of segments that readers have open, the lock file's content, and forks.
//!
//! In `ci/test.sh`, the slowest tests of I/O faults inject each fault at every fourth call. The
//! gate sets `RINGWAL_SIM_EVERY_CALL=1`, which injects each fault at every call.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod consumers;
mod copies;
mod copy_on_write;
mod dense;
mod fast_open;
mod forged;
mod handover;
mod kv;
mod large_segments;
mod log;
mod long_runs;
#[cfg(feature = "machine")]
mod machine;
mod many_cuts;
mod needed;
mod page_cache;
mod ranges;
mod recycling_replica;
mod repair;
mod returned;
mod running;
mod seeds;
mod shipping;
mod shown;
mod shutdown;
mod space;
mod steps;
mod streams;
mod syncs;
mod trims;
mod upgrade;
mod votes;
mod waits;
mod wakeups;
