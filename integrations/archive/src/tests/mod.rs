//! Tests of the protocol and the format, on simulated disks and a store in memory.

mod cases;
mod clocks;
mod faulty;
mod format;
mod released;
mod losses;
mod machine;
mod outages;
mod packing;
mod sample;
mod simulation;
