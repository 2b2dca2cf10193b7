//! The handoff between appenders and the ring thread, under model checkers.
//!
//! Under every schedule no wake-up may be lost: every blocking call returns, even with a concurrent
//! close, a failure, a full queue or abandoned tickets. And no record may be acknowledged before it
//! and all earlier records are on the disk.
//!
//! - `loom`: each protocol on its own, with two or three threads, under all schedules.
//! - `shuttle`: randomized runs of a whole log, under random schedules.
//!
//! `ci/model-check.sh` runs both.

#[cfg(ringwal_loom)]
mod loom;
#[cfg(ringwal_shuttle)]
pub(crate) mod shuttle;

#[cfg(ringwal_loom)]
pub(crate) use self::loom::all_schedules;

use std::sync::Arc;
use std::time::Duration;

use crate::engine::Log;
use crate::engine::options::Builder;
use crate::error::Result;
use crate::io::{CommitFile, Completion, FileId, IoQueue, Op, SimDisk, SimQueue, Strategy, Wake};
use crate::sync::{Condvar, Mutex, doze, thread};

/// Opens a log with a ring thread on a simulated disk.
pub(crate) fn open(builder: Builder, disk: &SimDisk) -> Result<Log> {
    let on = disk.clone();
    builder.open_on(Arc::new(disk.clone()), &mut |_| Ok(()), move |_, options, _| {
        let (inner, backend) = SimQueue::new(&on, options);
        Ok((Box::new(Blocking { inner, bell: Arc::default() }), backend))
    })
}

/// A simulated I/O queue for a real ring thread: it blocks when nothing is in flight.
struct Blocking {
    inner: SimQueue,
    bell: Arc<Bell>,
}

#[derive(Default)]
struct Bell {
    rung: Mutex<bool>,
    changed: Condvar,
}

impl Wake for Bell {
    fn wake(&self) {
        *self.rung.lock() = true;
        self.changed.notify_one();
    }
}

impl Bell {
    fn take(&self) -> bool {
        std::mem::take(&mut *self.rung.lock())
    }

    fn wait(&self) {
        let mut rung = self.rung.lock();
        while !std::mem::take(&mut *rung) {
            rung = self.changed.wait(rung);
        }
    }
}

impl IoQueue for Blocking {
    fn submit(&mut self, token: u64, op: Op) {
        self.inner.submit(token, op);
    }

    fn starts_writes(&self) -> bool {
        true
    }

    fn wait(&mut self, timeout: Option<Duration>, done: &mut Vec<Completion>) -> Result<()> {
        while self.inner.in_flight() > 0 {
            // Let other threads run during the I/O.
            step();
            self.inner.wait(Some(Duration::ZERO), done)?;
            if !done.is_empty() || self.bell.take() {
                return Ok(());
            }
        }
        match timeout {
            Some(_) if self.bell.take() => {}
            Some(timeout) => doze(timeout),
            None => self.bell.wait(),
        }
        Ok(())
    }

    fn in_flight(&self) -> usize {
        self.inner.in_flight()
    }

    fn waker(&self) -> Arc<dyn Wake> {
        self.bell.clone()
    }

    fn commit_file(&self, file: FileId) -> Option<Arc<dyn CommitFile>> {
        Some(Arc::new(Slow(self.inner.commit_file(file)?)))
    }
}

/// A file whose writes take time.
#[derive(Debug)]
struct Slow(Arc<dyn CommitFile>);

impl CommitFile for Slow {
    fn sync(&self) -> Result<()> {
        step();
        let result = self.0.sync();
        step();
        result
    }

    fn commit(&self, data: &[u8], offset: u64, sync: Option<Strategy>) -> Result<Option<Duration>> {
        step();
        let result = self.0.commit(data, offset, sync);
        step();
        result
    }
}

/// Adds a scheduling point. Loom already has enough of them.
fn step() {
    if cfg!(ringwal_shuttle) {
        thread::yield_now();
    }
}
