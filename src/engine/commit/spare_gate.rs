//! Holds back the next spare until retention has freed disk space for it.

use std::thread::Thread;

#[derive(Debug, Default)]
pub(crate) struct SpareGate {
    /// The thread that opens the gate. Without one, the gate never closes.
    pub(crate) keeper: Option<Thread>,
    pub(crate) is_closed: bool,
}

impl SpareGate {
    pub(crate) fn close(&mut self) {
        if let Some(keeper) = &self.keeper {
            self.is_closed = true;
            keeper.unpark();
        }
    }
}
