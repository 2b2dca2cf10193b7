//! The bank as its clients and its operator see it: real processes, and TCP on loopback.

#![cfg(unix)]

mod failover;
mod lag;
mod ledger;
mod link;
mod operation;
mod pair;
mod process;
mod records;
mod requests;
