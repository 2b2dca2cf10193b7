//! The file format: golden files, logs of earlier releases, and the fuzz targets on stable Rust.

#![allow(clippy::disallowed_methods, reason = "`Path::exists` will do for an assertion")]
#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod bookmark;
mod cursor;
#[cfg(all(feature = "machine", feature = "sim"))]
#[allow(unreachable_pub, reason = "it is also the library of the package in fuzz/")]
mod fuzz;
#[cfg(all(feature = "machine", feature = "sim"))]
mod fuzz_corpus;
mod golden;
mod guard;
mod history;
#[cfg(feature = "machine")]
mod machine;
#[cfg(feature = "sim")]
mod older_cuts;
mod records;
mod releases;
mod replica;
mod salvage;
mod shown;
mod spool_limit;
