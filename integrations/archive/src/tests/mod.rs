//! Tests of the protocol and the format, on simulated disks and a store in memory.

mod cases;
mod clocks;
mod consumers;
mod excerpts;
mod failovers;
mod faulty;
mod format;
mod listings;
mod long_running;
mod losses;
mod outages;
mod owners;
mod packing;
mod released;
mod sample;
mod schedules;
mod simulation;
mod standbys;
mod unordered;
mod waits;
