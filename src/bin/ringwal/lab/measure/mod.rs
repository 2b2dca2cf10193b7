//! Measuring a log beside the raw limits of its file system and the log by hand. The commands
//! `bench` and `probe` stand on it.
//!
//! | module | content |
//! |---|---|
//! | `case`, `setting` | the load of a measurement, and what all measurements of a run share |
//! | `load` | threads and tasks that append, to a log or to the log by hand |
//! | `baseline` | raw writes and reads, and the log by hand |
//! | `records` | what is appended, and the comparison with what is read back |
//! | `machine` | processor time, the device's counters, background load |
//! | `sample`, `scratch` | the result of a measurement; the directory that it happens in |

pub(crate) mod baseline;
pub(crate) mod case;
pub(crate) mod load;
pub(crate) mod machine;
pub(crate) mod records;
pub(crate) mod sample;
pub(crate) mod scratch;
pub(crate) mod setting;
