//! Shows a record as a command of the user's decodes it.

use std::io::{self, ErrorKind, Write};
use std::process::{Command, Stdio};
use std::thread;

use ringwal::Record;

use crate::output::exit::Failure;
use crate::util::text::count;
use crate::util::time;

/// Runs the command with the record on its standard input, and writes its output below a heading.
pub(super) fn show(
    command: &str,
    out: &mut dyn Write,
    record: &Record,
) -> Result<io::Result<()>, Failure> {
    let seq = record.seq();
    let decoded = decode(command, record).map_err(|error| {
        Failure::Setup("--decode", io::Error::new(error.kind(), format!("record {seq}: {error}")))
    })?;
    let (time, bytes) =
        (time::show(record.time_nanos()), count(record.data().len() as u64, "byte"));
    let ending: &[u8] = if decoded.ends_with(b"\n") { b"" } else { b"\n" };
    let heading = writeln!(out, "record {seq}, {time}, {bytes}");
    Ok(heading.and_then(|()| out.write_all(&decoded)).and_then(|()| out.write_all(ending)))
}

/// The output of the command.
fn decode(command: &str, record: &Record) -> io::Result<Vec<u8>> {
    let (shell, flag) = if cfg!(windows) { ("cmd", "/C") } else { ("sh", "-c") };
    let mut child = Command::new(shell)
        .args([flag, command])
        .env("RINGWAL_SEQ", record.seq().to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let input = child.stdin.take();
    // It may write before it has read everything, so both have to go on at the same time.
    let (written, output) = thread::scope(|scope| {
        let writer =
            scope.spawn(move || input.map_or(Ok(()), |mut it| it.write_all(record.data())));
        let output = child.wait_with_output();
        (writer.join().unwrap_or_else(|_| Err(io::Error::other("the writer panicked"))), output)
    });
    let output = output?;
    if !output.status.success() {
        return Err(io::Error::other(format!("the command ended with {}", output.status)));
    }
    match written {
        // It need not read all of it.
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error),
        _ => Ok(output.stdout),
    }
}
