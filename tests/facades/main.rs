//! The logs built on the engine: the event log, the key-value log, streams and datawal.

#![allow(clippy::disallowed_methods, reason = "`Path::exists` will do for an assertion")]
#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

#[cfg(all(feature = "sim", feature = "machine"))]
mod backpressure;
#[cfg(feature = "sim")]
mod clocks;
#[cfg(feature = "sim")]
mod compacted_lag;
mod consumers;
mod cooperation;
mod copied_consumers;
#[cfg(feature = "datawal")]
mod datawal;
#[cfg(unix)]
mod deleted;
mod deleted_data;
#[cfg(all(feature = "sim", feature = "machine"))]
mod disks;
#[cfg(unix)]
mod emptied;
mod events;
mod existing;
mod failover;
#[cfg(target_os = "linux")]
mod fuse;
#[cfg(unix)]
mod hard_links;
#[cfg(all(feature = "sim", feature = "machine"))]
mod health;
#[cfg(all(feature = "sim", feature = "machine"))]
mod held_space;
mod idle_compaction;
#[cfg(feature = "sim")]
mod keeping_up;
mod kv;
#[cfg(feature = "sim")]
mod lag_reads;
#[cfg(feature = "machine")]
mod machine;
#[cfg(feature = "sim")]
mod neighbours;
#[cfg(unix)]
mod orphans;
mod periodic_sync;
mod proof;
mod repairs;
mod second_open;
mod second_writer;
mod shipping;
mod streams;
mod vanished;
