//! `ringwal`: append to a log, read it, recover it, check it and measure it, from a shell.
//!
//! ```text
//! stdin | --generate ─► input ─► chunks ─► N workers ─► Log ─► acks on stdout, summary on stderr
//!                                (append)
//! DIR ─► Reader ─► records on stdout          (dump, export, recover)
//! DIR ─► Tail ─► durable records on stdout    (tail)
//! DIR ─► report on stdout, or as JSON         (verify, stat, inspect)
//! JSON lines | DIR of another crate ─► NEWDIR (import)
//! DIR ─► NEWDIR, a copy of it or of what is good in it   (backup, salvage)
//! DIR ─► its checkpoint, or without its oldest segments  (checkpoint, truncate)
//! a log and raw files, interleaved ─► a table on stdout, JSON, a page  (bench)
//! a disk ─► what it is good for, on stdout or as a page  (probe)
//! generated records | FILES ─► DataWal, restarted and killed ─► lines on stdout, CSV, SVG  (soak)
//! ```
//!
//! 1. An acknowledgement is printed only after the log has reported the record durable.
//! 2. Commands that only read do not modify the log and take no lock, so they can run beside a live
//!    writer. The others refuse a log that is in use.
//! 3. Standard output carries data; standard error carries messages for people.
//! 4. All access to the standard streams goes through `output::stdio`, which also documents how
//!    their errors are handled.
//!
//! The command uses only the public API of the crate.
//!
//! `cli` names every command. `commands` has those that work on a log, and `lab` those that
//! measure. Both use `output`, `options` and `util`. `tests/repo` checks these layers.

mod cli;
mod commands;
mod lab;
mod options;
mod output;
mod util;

use std::process::ExitCode;

use clap::{CommandFactory, Parser};

use cli::Args;
use output::stdio::say_also;
use output::usage;
use util::system;

fn main() -> ExitCode {
    system::ignore_file_size_signal();
    let result = match Args::try_parse() {
        Ok(args) => args.command.run(),
        Err(error) => usage::tell(&error, Args::command()).map(ExitCode::from),
    };
    result.unwrap_or_else(|failure| {
        say_also(format_args!("ringwal: {failure}"));
        ExitCode::from(failure.code())
    })
}
