//! What the commands `ringwal` and `ringwal-archive` share, so that they read and print values
//! alike. Not for other programs.
//!
//! An installed `ringwal-archive` may be built with any later compatible version of this crate, so
//! keep what it uses.

pub mod escape;
pub mod parse;
pub mod printer;
pub mod time;
