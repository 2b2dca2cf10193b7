//! The `ringwal-archive` command, as a process with an empty environment.

mod api;
mod bad_input;
mod copies;
mod fixture;
mod interface;
mod kill;
mod local;
mod package;
mod replicas;
mod replies;
mod s3;
mod server;
#[cfg(unix)]
mod signals;
#[cfg(target_os = "linux")]
mod surroundings;
mod unsynced;
