//! Fuzzes the records of a state machine. What is asserted is in `tests/format/fuzz/machine.rs`.

#![no_main]

use ringwal_fuzz::machine;

libfuzzer_sys::fuzz_target!(|input: &[u8]| machine::machine(input));
