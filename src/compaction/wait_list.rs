//! The writes that wait for credit, in the order of their arrival.
//!
//! A grant admits the first few, and wakes only those. If it woke them all to compete for it, a few
//! hundred threads would take the compactor's CPU, and an unlucky one would wait for seconds.
//!
//! Threading: the throttle's lock protects it. The caller wakes and drops wakers after unlocking.

use std::collections::BTreeMap;
use std::task::Waker;

use crate::wakers::Wakers;

#[derive(Debug, Default)]
pub(super) struct WaitList {
    by_id: BTreeMap<u64, Waiting>,
    last_id: u64,
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) bytes: u64,
    pub(super) waker: Option<Waker>,
}

impl WaitList {
    /// Adds a write of `bytes`, and returns its id.
    pub(super) fn push(&mut self, bytes: u64) -> u64 {
        self.last_id += 1;
        self.by_id.insert(self.last_id, Waiting { bytes, waker: None });
        self.last_id
    }

    /// `None` once the write is admitted.
    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut Waiting> {
        self.by_id.get_mut(&id)
    }

    /// Removes a write that gives up; `None` if it was admitted.
    pub(super) fn remove(&mut self, id: u64) -> Option<Waiting> {
        self.by_id.remove(&id)
    }

    /// Admits writes until they need all of `credit`, and returns their size.
    pub(super) fn admit(&mut self, credit: i64, woken: &mut Wakers) -> u64 {
        let mut bytes: u64 = 0;
        while bytes.cast_signed() < credit
            && let Some((_, mut first)) = self.by_id.pop_first()
        {
            bytes += first.bytes;
            first.wake_by(woken);
        }
        bytes
    }

    /// Wakes every write without admitting it.
    pub(super) fn wake_all(&mut self, woken: &mut Wakers) {
        for waiting in self.by_id.values_mut() {
            waiting.wake_by(woken);
        }
    }
}

impl Waiting {
    fn wake_by(&mut self, woken: &mut Wakers) {
        if let Some(waker) = self.waker.take() {
            woken.enter(&mut None, waker);
        }
    }
}
