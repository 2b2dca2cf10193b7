//! Fuzzes the reader of `history`. What is asserted is in `tests/format/fuzz/targets.rs`.

#![no_main]

use ringwal_fuzz::targets;

libfuzzer_sys::fuzz_target!(|input: &[u8]| targets::history(input));
