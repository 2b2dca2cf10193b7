//! Helpers below every command: file locks, signals, random numbers, system calls.

pub(crate) mod lock_holder;
pub(crate) mod random;
pub(crate) mod signal;
pub(crate) mod system;
pub(crate) mod text;
pub(crate) mod time;
