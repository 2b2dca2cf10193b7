//! The command `ringwal`, run as a process.

#![allow(clippy::disallowed_methods, reason = "`Path::exists` will do for an assertion")]
#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod bench;
#[cfg(target_os = "linux")]
mod busy;
mod command;
mod consumers;
#[cfg(target_os = "linux")]
mod container;
mod crash;
#[cfg(target_os = "linux")]
mod daemons;
mod damage_reports;
#[cfg(target_os = "linux")]
mod delivery;
#[cfg(target_os = "linux")]
mod encrypted;
mod events;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod failed_calls;
#[cfg(target_os = "linux")]
mod full_disk;
#[cfg(target_os = "linux")]
mod fuse;
mod html;
mod import;
#[cfg(target_os = "linux")]
mod interface;
mod lab;
#[cfg(target_os = "linux")]
mod lost_rights;
#[cfg(target_os = "linux")]
mod mounts;
mod operator;
#[cfg(target_os = "linux")]
mod output_file;
mod probe;
mod reads;
#[cfg(unix)]
mod replace;
#[cfg(target_os = "linux")]
mod restarts;
mod round_trip;
mod shards;
mod shipping;
mod sinks;
mod soak;
#[cfg(target_os = "linux")]
mod space;
#[cfg(target_os = "linux")]
mod stdio;
mod tail;
mod upgrade;
#[cfg(ringwal_uring)]
mod uring_refused;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod weak_locks;
#[cfg(target_os = "linux")]
mod writer;
