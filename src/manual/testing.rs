//! How ringwal is tested: its promises, the faults that must not break them, and how to repeat the
//! tests.
//!
//! A record is *acknowledged* once its append or its ticket returned without an error. Every test
//! below keeps a model of the acknowledged records, and compares what comes back with the model,
//! not with what the code reports.
//!
#![doc = include_str!("promises.md")]
//!
//! # Not promised
//!
//! - A drive that reports a flush without doing it. No software on one disk can tell.
//! - The loss of the disk, or of the directory.
//! - The repair of damage: damage is found and named, not repaired. [`damage`](super::damage)
//!   measures how much is found.
//! - Anything about a log that two processes write at once without its lock, or that is changed by
//!   hand while it is open.
//! - Other kernels than those that the tests run on. On older ones a log was written and the
//!   machine killed. On Windows some tests ran in Wine, on macOS none did; all code is type-checked
//!   for both ([`platforms`](super::platforms)).
//!
//! # How to repeat it
//!
//! `ci/test.sh` runs all tests with fixed seeds. `ci/nightly.sh` runs the long ones. Most random
//! tests print the command that repeats a failure. To run one of the long ones:
//!
//! - `RINGWAL_SIM_SECONDS=3600 cargo test --release --features sim --test simulation`: random lives
//!   of logs on a simulated disk, for an hour.
//! - `scripts/damage-table.sh`: every kind of damage at every place of logs of fifteen shapes.
//! - `scripts/fuzz.sh 600`: each fuzz target for ten minutes.
//! - `ci/handover.sh`: the hand-over between threads, under model checkers of schedules.
//! - `scripts/sanitize.sh`: AddressSanitizer and ThreadSanitizer.
//! - `scripts/mutations.sh`: deliberate bugs, each of which some test must catch.
//! - `scripts/kill-cycles.sh 3000`: writers killed in one directory, before or inside the n-th disk
//!   call of every operation.
//! - `scripts/power-cuts.sh`: power cuts under ext4, xfs and btrfs on a recorded disk, and under a
//!   directory that keeps no more than a file system must.
//! - `scripts/datawal-suite.sh`: the tests of the crate datawal 0.1.5, fetched from the registry
//!   and compiled against `ringwal::datawal`, whose documentation says which of them cannot pass,
//!   and why.
//! - `scripts/datawal-import.sh`: imports of directories that the crate datawal wrote, torn and
//!   damaged; every record, key and value is compared.
//!
//! `CONTRIBUTING.md` describes the test binaries and the merge gate.
//!
//! # Long runs
//!
//! On 2026-12-21, on two processors with other load:
//!
//! | run | how much |
//! |---|---|
//! | lives of a log, 15 minutes | 2,249,400 crashes, 534,212 faults, 114,662 wrong reads |
//! | of an event log, 25 minutes | 348,952 crashes, 244,831 faults |
//! | of a key-value log, 10 minutes | 194,841 crashes |
//! | of streams, 10 minutes | 200,773 crashes |
//! | `scripts/kill-cycles.sh 3000` | 3,000 writers of a log, and 3,000 of streams |
//! | `scripts/power-cuts.sh` | 1,080 cuts under each of six, half of them at an acknowledgement |
//! | `scripts/power-cuts.sh --prove` | each of six deliberate bugs is found |
//! | `scripts/damage-table.sh` | 899,764 places of 15 shapes of logs |
//!
//! None of these broke a promise. An earlier run of the lives of a log did: on a drive that
//! returned a block of another file, a reader showed a record that `truncate_after` had cut off, in
//! place of the one that has its number now. Readers recognise such blocks since then.
//!
//! Two days before, `scripts/fuzz.sh 600` tried 692,231 inputs, for ten minutes each but one. None
//! lost a record or made one up.
//!
//! On 2026-12-25, an hour of random changes to streams on ext4 killed 93,000 writers and lost
//! nothing. `scripts/power-cuts.sh` found that a cut during the very first open could garble the
//! lock file, so that the directory looked foreign. It stays empty now until the log exists.
//!
//! In November 2026, an hour of lives of a log had 11,481,707 crashes, `scripts/sanitize.sh` found
//! nothing, and `scripts/datawal-import.sh` compared 1,530 directories that datawal wrote.
//!
//! The bugs that the simulation found before are in `tests/simulation/log/found.rs`.
//!
//! Under ext4 unflushed writes tear at 512 bytes; under xfs and btrfs at 4 KiB, because xfs itself
//! cannot be mounted after smaller tears.
