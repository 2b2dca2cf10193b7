//! The parent's handle on the process that owns a log.

use std::fmt;
use std::io::{self, BufRead, Write};
use std::path::Path;
use std::process::Command;
use std::str::FromStr;

use crate::lab::bench::aged::protocol::{Appended, Opened, Request, Usage, answered};
use crate::lab::process::{Piped, own_program};
use crate::output::exit::Failure;

/// The child process, which is killed on drop.
pub(crate) struct Child(Piped);

impl Child {
    /// Starts the process with a new log in `dir`.
    pub(crate) fn start(dir: &Path, run: u64, size: usize) -> Result<Child, Failure> {
        let mut command = Command::new(own_program().map_err(failed)?);
        // Forward the whole command line, so that the child gets every option.
        command.args(["bench", "--life"]).arg(dir).args(std::env::args_os().skip(2));
        let mut child = Child(Piped::start(command).map_err(failed)?);
        child.ask(Request::Begin { run, size }).map(|_| child)
    }

    pub(crate) fn append(&mut self, records: u64) -> Result<Appended, Failure> {
        self.figures(Request::Append(records))
    }

    pub(crate) fn usage(&mut self) -> Result<Usage, Failure> {
        self.figures(Request::Usage)
    }

    /// Truncates to the last `records`.
    pub(crate) fn keep(&mut self, records: u64) -> Result<(), Failure> {
        self.ask(Request::Keep(records)).map(drop)
    }

    /// Closes the log, reopens it and verifies its records.
    pub(crate) fn reopen(&mut self) -> Result<Opened, Failure> {
        self.figures(Request::Reopen)
    }

    /// Asks the child to close the log and exit.
    pub(crate) fn finish(&mut self) -> Result<(), Failure> {
        let status = self.0.wait().map_err(failed)?;
        status.success().ok_or_else(|| ended(status))
    }

    fn figures<T: FromStr<Err = Failure>>(&mut self, ask: Request) -> Result<T, Failure> {
        self.ask(ask)?.parse()
    }

    fn ask(&mut self, ask: Request) -> Result<String, Failure> {
        let mut line = String::new();
        let Piped { input, output, .. } = &mut self.0;
        let answer_line = match input {
            Some(input) => writeln!(input, "{ask}").and_then(|()| output.read_line(&mut line)),
            None => Ok(0),
        };
        match answer_line {
            Ok(bytes) if bytes > 0 => answered(&line).map(str::to_owned),
            // The child reports a failure before it exits, so it must have crashed.
            _ => Err(self.0.wait().map_or_else(failed, ended)),
        }
    }
}

fn failed(error: io::Error) -> Failure {
    Failure::Setup("child process", error)
}

fn ended(status: impl fmt::Display) -> Failure {
    Failure::Invariant(format!("the child process ended unexpectedly, {status}"))
}
