//! What the commands read in order to print a part of a log, and how they choose that part.

#[cfg(target_os = "linux")]
mod amounts;
#[cfg(target_os = "linux")]
mod cold;
mod parts;
mod resets;
mod reverse;
mod times;

use std::path::Path;
use std::process::Output;
use std::time::{Duration, SystemTime};

use ringwal::{BackendKind, Log, Seq};

use crate::command::{assert_exit, run};
use crate::operator::stdout;

fn run_line(line: &str, dir: &Path) -> Output {
    run(&Vec::from_iter(line.split(' ')), dir)
}

/// The output of a command that succeeds.
#[track_caller]
fn printed(line: &str, dir: &Path) -> String {
    let output = run_line(line, dir);
    assert_exit(&output, 0);
    stdout(&output)
}

/// Creates the records `<1>` to `<9>`, in three segments and one batch each.
fn nine_records(dir: &Path) {
    let log = Log::builder(dir).backend(BackendKind::Std).open().unwrap();
    for seq in 1..=9 {
        log.append(format!("<{seq}>")).unwrap();
        if seq % 3 == 0 {
            log.rotate().unwrap();
        }
    }
    log.close().unwrap();
}

/// Imports a batch of `records` for each of `seconds`, which count from the Unix epoch. A segment
/// has two small batches.
fn imported(dir: &Path, seconds: &[u64], records: usize) {
    let mut log = Log::builder(dir).segment_bytes(100).rebuild(Seq::FIRST).unwrap();
    for second in seconds {
        log.push(second * 1_000_000_000, vec![second.to_string(); records]).unwrap();
    }
    log.finish().unwrap();
}

fn nanos_of(dir: &Path, seq: u64) -> u64 {
    let mut reader = Log::builder(dir).kind(None).fast_open(true).read_only().unwrap();
    reader.seek(seq.into());
    reader.next().unwrap().unwrap().time_nanos()
}

/// The exact time of a record, as `--since` takes it.
fn time_of(dir: &Path, seq: u64) -> String {
    let time = SystemTime::UNIX_EPOCH + Duration::from_nanos(nanos_of(dir, seq));
    ringwal::cli_support::time::rfc3339(time, 9)
}
