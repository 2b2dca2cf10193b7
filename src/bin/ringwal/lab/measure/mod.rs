//! The measurement code that `bench` and `probe` share.
//!
//! | module | content |
//! |---|---|
//! | `case`, `setting` | the workload of one measurement, and the settings of a run |
//! | `load` | threads and tasks that append to a log or to the baseline WAL |
//! | `ingest` | sustained appends with truncation |
//! | `baseline` | raw writes and reads, and the baseline WAL |
//! | `records` | record content and verification |
//! | `machine` | CPU time, device counters, background load |
//! | `sample`, `scratch` | the result of a measurement, and its temporary directory |
//! | `rough` | the mark of a percentile that has too few samples |

pub(crate) mod baseline;
pub(crate) mod case;
pub(crate) mod ingest;
pub(crate) mod load;
pub(crate) mod machine;
pub(crate) mod records;
pub(crate) mod rough;
pub(crate) mod sample;
pub(crate) mod scratch;
pub(crate) mod setting;
