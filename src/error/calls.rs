//! The system calls on whose failure the library decides something, as [`Error::Io`] names them.
//!
//! That field is public text. A backend and the code that decides share these constants, so that
//! rewording a message cannot change a decision.
//!
//! [`Error::Io`]: super::Error::Io

pub(crate) const OPEN: &str = "open";
pub(crate) const READ: &str = "read";
pub(crate) const RENAME: &str = "rename";
pub(crate) const SYNC: &str = "sync";
pub(crate) const SYNC_DIR: &str = "sync directory";
pub(crate) const SYNC_PARENT: &str = "sync the directory above";
