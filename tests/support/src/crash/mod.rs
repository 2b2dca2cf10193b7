//! A writer that is killed or loses power, and the model that checks what it leaves behind.
//! `tests/kill` and `scripts/power-cuts` share both.

pub mod model;
pub mod record;
pub mod workload;
