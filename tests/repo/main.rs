//! Checks of the repository: house rules, the manual and the published package.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod manual;
mod package;
mod tidy;
