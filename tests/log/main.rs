//! The public API of `Log`, on a real disk and on every backend.

#![allow(clippy::disallowed_methods, reason = "`Path::exists` will do for an assertion")]
#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod api;
mod backup;
mod bad_input;
mod checkpoint_gap;
mod consumers;
mod damage_reports;
mod dense;
mod edge_cases;
mod fast_open;
mod get;
mod idle_watermark;
mod kind;
mod lag;
mod model;
mod outliving;
#[cfg(unix)]
mod replaced_spares;
mod replay;
mod retention;
mod segment_waits;
mod silent_loss;
mod spool;
mod strategy;
mod tasks;
mod two_writers;

use ringwal::BackendKind;

/// The backends under test. Without io_uring, `Auto` is `Std`.
#[cfg(ringwal_uring)]
const BACKENDS: [BackendKind; 2] = [BackendKind::Std, BackendKind::Auto];
#[cfg(not(ringwal_uring))]
const BACKENDS: [BackendKind; 1] = [BackendKind::Auto];
