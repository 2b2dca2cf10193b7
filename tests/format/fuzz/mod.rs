//! What each fuzz target asserts. The package in `fuzz/` uses this folder as its library, and
//! `fuzz_corpus` runs the same targets without a fuzzer.

pub mod files;
pub mod machine;
pub mod shipping;
pub mod targets;
