//! Generates the records to append, and verifies what the log returns.

pub(crate) mod acked;
pub(crate) mod check;
pub(crate) mod content;
