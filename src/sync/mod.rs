//! Locks, atomics, channels, threads and time: those of the standard library, or models of them.
//!
//! The engine imports all of them from here. With the cfg `ringwal_loom` or `ringwal_shuttle` they
//! come from a model checker, which schedules the threads: loom tries all schedules of a few
//! threads, and shuttle samples schedules of a whole log (`ci/model-check.sh`). `Arc` always comes
//! from the standard library.
//!
//! In a model, time is a counter that advances on each read, and a wait with a timeout may end at
//! any moment. The model thus covers every behaviour of real time.

#[cfg(not(any(ringwal_loom, ringwal_shuttle)))]
mod real {
    #[cfg(not(target_os = "linux"))]
    pub(crate) use super::plain::Condvar;
    #[cfg(feature = "machine")]
    pub(crate) use super::plain::RwLock;
    pub(crate) use super::plain::{Mutex, MutexGuard};
    pub(crate) use crossbeam_channel as channel;
    pub(crate) use std::sync::atomic;
    pub(crate) use std::thread;
    pub(crate) use std::thread::park_timeout;

    pub(crate) fn now() -> std::time::Instant {
        std::time::Instant::now()
    }
}

mod futex;
pub(crate) mod plain;
mod process;
mod ranked;

#[cfg(any(ringwal_loom, ringwal_shuttle))]
mod model;

#[cfg(any(ringwal_loom, ringwal_shuttle))]
pub(crate) use model::*;
#[cfg(not(any(ringwal_loom, ringwal_shuttle)))]
pub(crate) use real::*;

pub(crate) use crossbeam_utils::CachePadded;
pub(crate) use futex::Futex;
pub(crate) use process::Process;
pub(crate) use ranked::{Rank, Ranked, RankedGuard};
