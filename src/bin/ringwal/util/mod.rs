//! Utilities for all commands.

#[cfg(target_os = "linux")]
pub(crate) mod lock_holder;
pub(crate) mod mount;
pub(crate) mod random;
pub(crate) mod records_digest;
pub(crate) mod signal;
pub(crate) mod system;
pub(crate) mod text;
