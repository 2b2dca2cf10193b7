//! `dump --decode`: passes each record through a user-supplied shell command.

use std::io::{self, ErrorKind, Read, Write};
use std::process::{Child, Command, Stdio};
use std::thread;

use ringwal::Record;
use ringwal::cli_support::escape::Escaped;
use ringwal::cli_support::time;

use crate::output::exit::Failure;
use crate::output::stdio::stdout_is_terminal;
use crate::util::text::count;

/// The command may print this many bytes for a record, plus [`OUTPUT_PER_BYTE`] times its size.
const OUTPUT_BYTES: usize = 64 << 20;
const OUTPUT_PER_BYTE: usize = 16;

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
    let body = heading.and_then(|()| match stdout_is_terminal() {
        true => write!(out, "{}", Escaped::lines(&decoded)),
        false => out.write_all(&decoded),
    });
    Ok(body.and_then(|()| out.write_all(ending)))
}

/// Runs `command` on `record` and returns its output.
fn decode(command: &str, record: &Record) -> io::Result<Vec<u8>> {
    let (shell, flag) = if cfg!(windows) { ("cmd", "/C") } else { ("sh", "-c") };
    let mut child = Command::new(shell)
        .args([flag, command])
        .env("RINGWAL_SEQ", record.seq().to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let input = child.stdin.take();
    let limit = record.data().len().saturating_mul(OUTPUT_PER_BYTE).saturating_add(OUTPUT_BYTES);
    // The command may write before it has read all input, so write and read concurrently.
    let (written, output) = thread::scope(|scope| {
        let writer =
            scope.spawn(move || input.map_or(Ok(()), |mut it| it.write_all(record.data())));
        let output = read_output(&mut child, limit);
        (writer.join().unwrap_or_else(|_| Err(io::Error::other("the writer panicked"))), output)
    });
    let (status, output) = (child.wait()?, output?);
    if !status.success() {
        return Err(io::Error::other(format!("the command ended with {status}")));
    }
    match written {
        // The command need not read the whole record.
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error),
        _ => Ok(output),
    }
}

/// Reads the standard output of `child` to its end. Kills the child if it exceeds `limit` bytes.
fn read_output(child: &mut Child, limit: usize) -> io::Result<Vec<u8>> {
    let mut output = Vec::new();
    if let Some(pipe) = child.stdout.take() {
        pipe.take((limit as u64).saturating_add(1)).read_to_end(&mut output)?;
    }
    if output.len() > limit {
        child.kill()?;
        return Err(io::Error::other(format!(
            "the command's output is over the limit of {limit} bytes; pipe `ringwal dump --framing \
             len32` into the decoder instead"
        )));
    }
    Ok(output)
}
