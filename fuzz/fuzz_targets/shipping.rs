//! Fuzzes both ends of log shipping. What is asserted is in `tests/format/fuzz/shipping.rs`.

#![no_main]

use ringwal_fuzz::shipping::shipping;

libfuzzer_sys::fuzz_target!(|input: &[u8]| shipping(input));
