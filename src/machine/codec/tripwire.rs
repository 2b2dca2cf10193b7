//! Counts the variants of an untagged enum that get as far as some field.
//!
//! Serde tries the variants on a buffer of its own, stops at the first that fits, and discards the
//! errors of the others. A *tripwire* is a key that no struct accepts, so serde tries them all.
//! Each one that reaches it creates an error of the codec's type, and that can be counted.

use std::cell::Cell;

use serde::de::Unexpected;

/// Any value that is unlikely to be stored would do.
pub(super) const KEY: f64 = -1.234_567e-300;

thread_local! {
    static TRIPS: Cell<u64> = const { Cell::new(0) };
}

/// Takes note of a value that a type has refused.
pub(super) fn notice(refused: Unexpected<'_>) {
    if refused == Unexpected::Float(KEY) {
        TRIPS.set(TRIPS.get() + 1);
    }
}

/// How often this thread has reached a tripwire.
pub(super) fn trips() -> u64 {
    TRIPS.get()
}
