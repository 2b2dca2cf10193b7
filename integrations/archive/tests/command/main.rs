//! The `ringwal-archive` command, as a process with an empty environment.

mod bad_input;
mod fixture;
mod kill;
mod local;
mod package;
mod s3;
mod server;
#[cfg(unix)]
mod signals;
#[cfg(target_os = "linux")]
mod surroundings;
