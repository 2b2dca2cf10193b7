//! Options and value parsers that several commands share.

pub(crate) mod consumer_limits;
pub(crate) mod engine;
pub(crate) mod format;
pub(crate) mod log_dir;
pub(crate) mod old_kind;
pub(crate) mod range;
pub(crate) mod retention;
