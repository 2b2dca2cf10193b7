//! A disk spool in front of an unreliable downstream.
//!
//! ```sh
//! seq 1000 | cargo run --example spool -- produce /tmp/spool
//! cargo run --example spool -- forward /tmp/spool /tmp/delivered.txt
//! ```
//!
//! The producer stores each line of its input, and prints it once it is durable. The forwarder
//! sends the lines downstream, and commits them once they have arrived. Either process may be
//! killed at any time: every line that the producer printed arrives at least once. While the
//! spool is full, the producer waits and reads no more input.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use ringwal::{Error, Log, Record, Retention};

type Outcome = Result<(), Box<dyn std::error::Error>>;

const CONSUMER: &str = "downstream";
/// The most disk space that the spool uses. A line that is appended by itself takes a whole block.
const SPOOL_BYTES: u64 = if cfg!(test) { Retention::BYTES_MIN } else { 1 << 30 };

fn produce(dir: &Path) -> Outcome {
    let retention = Retention::new()
        .bytes(SPOOL_BYTES)
        .age(Duration::from_mins(1)) // for delivered lines only
        .beyond_checkpoint(true)
        .refuse_when_full(true);
    let log = Log::builder(dir).retention(retention).open()?;
    for line in io::stdin().lines() {
        let line = line?;
        append(&log, &line)?;
        writeln!(io::stdout(), "{line}")?;
    }
    Ok(log.close()?)
}

/// Appends a line, and waits for the forwarder if the spool is full.
#[allow(clippy::disallowed_methods, reason = "it pauses before it retries")]
fn append(log: &Log, line: &str) -> Outcome {
    let mut pause = Duration::from_millis(1);
    loop {
        match log.append(line) {
            Ok(_) => return Ok(()),
            Err(full @ Error::LogFull { .. }) => eprintln!("{full}; trying again in {pause:?}"),
            Err(error) => return Err(error.into()),
        }
        std::thread::sleep(pause);
        pause = (2 * pause).min(Duration::from_secs(5));
    }
}

#[allow(clippy::disallowed_methods, reason = "it pauses before it retries")]
fn forward(dir: &Path, target: &Path) -> Outcome {
    let mut consumer = Log::builder(dir).consumer(CONSUMER)?;
    while let Some(mut records) = consumer.next_batch()? {
        // Add what is already waiting, so that one request and one commit cover many lines.
        while records.len() < 100
            && let Some(batch) = consumer.next_batch_timeout(Duration::ZERO)?
        {
            records.extend(batch);
        }
        let mut pause = Duration::from_millis(1);
        while let Err(error) = send(target, &records) {
            eprintln!("downstream: {error}; trying again in {pause:?}");
            std::thread::sleep(pause);
            pause = (2 * pause).min(Duration::from_secs(5));
        }
        consumer.commit(records[records.len() - 1].position())?;
    }
    Ok(())
}

/// Stands for a network service: appends the lines to a file, and fails one request in four.
fn send(target: &Path, records: &[Record]) -> io::Result<()> {
    if getrandom::u32().unwrap_or(1).is_multiple_of(4) {
        return Err(io::ErrorKind::ConnectionReset.into());
    }
    // The newline comes first, so that a request that was cut short cannot spoil the next one.
    let request: Vec<u8> = records.iter().flat_map(|it| [b"\n", it.data()].concat()).collect();
    let mut file = OpenOptions::new().create(true).append(true).open(target)?;
    file.write_all(&request)?;
    file.sync_data()
}

fn main() -> Outcome {
    match &std::env::args_os().skip(1).collect::<Vec<_>>()[..] {
        [role, dir] if role == "produce" => produce(dir.as_ref()),
        [role, dir, target] if role == "forward" => forward(dir.as_ref(), target.as_ref()),
        _ => Err("usage: spool produce DIR | spool forward DIR TARGET".into()),
    }
}

#[cfg(test)]
#[path = "spool/tests.rs"]
mod tests;
