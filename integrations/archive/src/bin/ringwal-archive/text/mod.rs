//! Parses and prints values as the `ringwal` command does.
//!
//! These modules are excerpts of that command's, which its library does not export. The originals
//! have the unit tests, and `tests/command/package.rs` fails if an excerpt differs from them.

pub(crate) mod escape;
pub(crate) mod parse;
pub(crate) mod time;
