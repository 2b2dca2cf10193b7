//! Utilities for all commands.

pub(crate) mod lock_holder;
pub(crate) mod random;
pub(crate) mod signal;
pub(crate) mod system;
pub(crate) mod text;
