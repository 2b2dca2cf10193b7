//! The measurement commands `bench`, `probe` and `soak`, and the code that only they use.
//!
//! | module | content |
//! |---|---|
//! | `bench`, `probe`, `soak` | one command each; none imports another |
//! | `measure` | load generators, baselines, verification of records, machine statistics |
//! | `html` | self-contained HTML reports with charts |
//! | `report` | number formats, table rows, options and result files |
//! | `process` | child processes, and their memory and descriptor counts |
//!
//! The lab is feature-complete: it takes bug fixes and simplifications.

pub(crate) mod bench;
mod html;
mod measure;
pub(crate) mod probe;
mod process;
mod report;
pub(crate) mod soak;
