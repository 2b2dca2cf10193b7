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

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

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
use output::stdio::{flush_messages, say_also, say_in_background};
use output::{advice, shards, usage};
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
    let matches = Args::command().try_get_matches();
    let parsed = matches.and_then(|matches| Ok((Args::from_arg_matches(&matches)?, matches)));
    let (args, matches) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return usage::report(&error, Args::command()).map(ExitCode::from),
    };
    // This comes before the first message, because standard error may already be blocked.
    if args.command.is_long_running() {
        signal::without_signals(say_in_background);
    }
    ringwal::cli_support::on_warning(|text| say_also(format_args!("warning: {text}")));
    advice::remember_shard(&matches);
    shards::check_default_shard(&matches)?;
    args.command.run()
}
