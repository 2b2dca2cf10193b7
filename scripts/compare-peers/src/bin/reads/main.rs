//! Compares pages of a log with raft-engine, the two directions of a reader with each other, and
//! scans of a store with fjall.
//!
//! Every log and store has its default options, without compression, and is reopened before it is
//! read. The contenders alternate in each round, and every record that they return is checked.

mod directions;
mod pages;
mod rounds;
mod scans;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Parser, value_parser};

#[derive(Parser)]
#[command(about = "Compares pages of a log with raft-engine, and scans of a store with fjall")]
struct Options {
    /// An existing directory on the disk to measure.
    dir: PathBuf,
    /// The records of each log, and the keys of each store.
    #[arg(long, default_value_t = 200_000, value_parser = value_parser!(u64).range(1000..=1 << 30))]
    records: u64,
    /// The bytes of a record or a value.
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u32).range(16..=1 << 20))]
    size: u32,
    /// The records that are appended together.
    #[arg(long, default_value_t = 32, value_parser = value_parser!(u16).range(1..))]
    batch: u16,
    /// Evict the files from the page cache before each page or scan, and fill no index in advance.
    #[arg(long)]
    cold: bool,
    /// Leave out the scans of a store.
    #[arg(long)]
    logs_only: bool,
}

impl Options {
    fn record(&self, number: u64) -> Vec<u8> {
        let mut record = vec![number as u8; self.size as usize];
        record[..8].copy_from_slice(&number.to_le_bytes());
        record
    }

    fn is_record(&self, number: u64, record: &[u8]) -> bool {
        record.len() == self.size as usize
            && number_of(record) == number
            && record.last() == Some(&(number as u8))
    }
}

fn number_of(record: &[u8]) -> u64 {
    u64::from_le_bytes(*record.first_chunk().expect("a record begins with its number"))
}

/// Maps consecutive numbers to distinct ones in no order.
fn scattered(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15).swap_bytes()
}

fn main() -> Result<()> {
    let options = Options::parse();
    pages::compare(&options)?;
    println!();
    directions::compare(&options)?;
    if options.logs_only {
        return Ok(());
    }
    println!();
    scans::compare(&options)
}
