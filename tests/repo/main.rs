//! Checks of the repository: the house rules, the documents and the package.

#![allow(clippy::disallowed_methods, reason = "`Path::exists` will do for an assertion")]
#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod labels;
mod links;
mod manual;
mod package;
mod pasting;
mod tidy;
