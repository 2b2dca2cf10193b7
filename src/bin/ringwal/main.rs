//! The `ringwal` command: writes, reads, checks, repairs and benchmarks logs.
//!
//! 1. An acknowledgement is printed only after the log has acknowledged the record.
//! 2. Read-only commands take no lock, so they can run while the log is being written. The other
//!    commands reject a log that is in use.
//! 3. Standard output carries data, and standard error carries messages.
//! 4. All access to the standard streams goes through `output::stdio`, which documents how their
//!    errors are handled.
//!
//! The command uses only the crate's public API, and its module `cli_support`.
//!
//! `cli` lists the commands. `commands` implements those that operate on a log, and `lab`
//! implements `bench`, `probe` and `soak`. Both use `output`, `options` and `util`. `tests/repo`
//! enforces this layering.

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod cli;
mod commands;
mod lab;
mod options;
mod output;
mod util;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};

use cli::Args;
use output::exit::Failure;
use output::stdio::{flush_messages, say_also};
use output::{advice, usage};
use util::{signal, system};

fn main() -> ExitCode {
    system::ignore_file_size_signal();
    system::share_heap_if_limited();
    let code = run().unwrap_or_else(|failure| {
        say_also(format_args!("ringwal: {failure}"));
        ExitCode::from(failure.code())
    });
    flush_messages();
    code
}

fn run() -> Result<ExitCode, Failure> {
    signal::end_on_signals().map_err(|error| Failure::Setup("signal handlers", error))?;
    let parsed = Args::command().try_get_matches().and_then(|matches| {
        advice::remember_shard(&matches);
        Args::from_arg_matches(&matches)
    });
    match parsed {
        Ok(args) => args.command.run(),
        Err(error) => usage::report(&error, Args::command()).map(ExitCode::from),
    }
}
