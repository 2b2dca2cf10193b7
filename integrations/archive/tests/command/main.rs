//! The `ringwal-archive` command, as a process with an empty environment.

#![allow(clippy::disallowed_methods, reason = "`Path::exists` will do for an assertion")]

#[cfg(unix)]
mod advice;
mod api;
mod bad_input;
#[cfg(target_os = "linux")]
mod consumers;
mod container;
mod copies;
#[cfg(target_os = "linux")]
mod daemons;
#[cfg(target_os = "linux")]
mod encrypted;
mod excerpts;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod failed_calls;
mod fixture;
mod interface;
mod kill;
mod local;
mod package;
#[cfg(unix)]
mod procedures;
mod replaced;
mod replicas;
mod replies;
mod s3;
mod salvaged;
mod server;
#[cfg(unix)]
mod service;
#[cfg(unix)]
mod shards;
#[cfg(unix)]
mod signals;
#[cfg(target_os = "linux")]
mod surroundings;
#[cfg(target_os = "linux")]
mod threads;
mod unsynced;
