//! Tests of the protocol and the format, on simulated disks and a store in memory.

mod cases;
mod faulty;
mod format;
mod released;
mod simulation;
