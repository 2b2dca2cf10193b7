//! The manual, in chapters. The page of [`format`](mod@crate::format) describes the bytes on disk.

pub mod backends;
pub mod backup;
pub mod command;
pub mod damage;
pub mod durability;
pub mod kv;
pub mod monitoring;
pub mod platforms;
pub mod recovery;
pub mod replication;
pub mod salvage;
pub mod soak;
pub mod streams;
pub mod tasks;
pub mod testing;
pub mod tuning;
