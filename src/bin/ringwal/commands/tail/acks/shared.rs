//! The consumer, which one thread reads and another commits.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringwal::Consumer;

#[derive(Clone)]
pub(super) struct Shared(Arc<Mutex<Consumer>>);

impl Shared {
    pub(super) fn new(consumer: Consumer) -> Shared {
        Shared(Arc::new(Mutex::new(consumer)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Consumer> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
