//! The command line: the commands, their exit codes, and the module that runs each.

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

use crate::commands::append::AppendArgs;
use crate::commands::backup::BackupArgs;
use crate::commands::checkpoint::CheckpointArgs;
use crate::commands::dump::DumpArgs;
use crate::commands::export::ExportArgs;
use crate::commands::import::ImportArgs;
use crate::commands::inspect::InspectArgs;
use crate::commands::recover::RecoverArgs;
use crate::commands::salvage::SalvageArgs;
use crate::commands::shell_files::{CompletionsArgs, ManArgs};
use crate::commands::stat::StatArgs;
use crate::commands::tail::TailArgs;
use crate::commands::truncate::TruncateArgs;
use crate::commands::verify::VerifyArgs;
use crate::commands::{
    append, backup, checkpoint, dump, export, import, inspect, recover, salvage, shell_files, stat,
    tail, truncate, verify,
};
use crate::lab::bench::BenchArgs;
use crate::lab::probe::ProbeArgs;
use crate::lab::soak::{SoakArgs, WriterArgs};
use crate::lab::{bench, probe, soak};
use crate::output::exit::Failure;

const EXIT_CODES: &str = "\
Exit codes, the same for every command:
  0  Done. This includes: a torn tail, which is a write that nothing shows to be acknowledged;
     append or soak ended early by a signal; standard output or error closed by its reader.
  1  Failed. Damaged log; failing or full disk; refused backend; log in use; input that cannot
     be read or does not have the stated framing; standard output or error fails; the reader of
     acknowledgements is gone; soak found a broken invariant; a signal ended probe or bench;
     records are lost in a salvage, also if it made the new log.
  2  The request is wrong, and nothing was changed. Unknown option or value out of range; not a
     log, a missing shard, a log of a newer version or, for append, of a kind other than raw; a
     path that does not exist or cannot be read; a new directory that is not empty.";

/// A write-ahead log from the shell: write it, read it, look into it, save it, measure it.
#[derive(Debug, Parser)]
#[command(name = "ringwal", version, after_help = EXIT_CODES)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Append records from standard input, or generated ones, and acknowledge them once durable.
    Append(AppendArgs),
    /// Print the records of a log in order; works beside a live writer and changes nothing.
    Dump(DumpArgs),
    /// Print the last records of a log and follow it, also beside a live writer.
    Tail(TailArgs),
    /// Open a log of any kind as a service would, recovering it (or creating it), and print the
    /// report.
    Recover(RecoverArgs),
    /// Read everything, change nothing, print the report.
    Verify(VerifyArgs),
    /// Show what a log has and what could be freed, from the headers of its batches.
    Stat(StatArgs),
    /// Take a batch apart, show damage with its likely cause, or the shape of the workload.
    Inspect(InspectArgs),
    /// Copy everything that can be proven good in a damaged log into a new one.
    Salvage(SalvageArgs),
    /// Print records as JSON lines, with numbers and times, for `import` and other programs.
    Export(ExportArgs),
    /// Copy JSON lines, or the records of another crate's log, into a new log.
    Import(ImportArgs),
    /// Show the last checkpoint, or set one.
    Checkpoint(CheckpointArgs),
    /// Free old segments; without --execute only say which.
    Truncate(TruncateArgs),
    /// Copy a log into a new directory that opens as a log; works beside a live writer and does not
    /// change the log.
    Backup(BackupArgs),
    /// Say in about 20 seconds what a disk is good for, and which settings suit it.
    Probe(ProbeArgs),
    /// Measure a log against the raw limits of its file system in one run, and check every
    /// acknowledged record.
    Bench(Box<BenchArgs>),
    /// Use a key-value log for hours, with restarts and kills, and check everything it should hold.
    Soak(SoakArgs),
    /// Print the completions for a shell.
    Completions(CompletionsArgs),
    /// Write the manual pages.
    Man(ManArgs),
    /// The writer that `soak --kill` kills.
    #[command(hide = true)]
    SoakWriter(WriterArgs),
}

impl Command {
    /// Runs the command.
    ///
    /// # Errors
    ///
    /// The failure that ends it; its exit code is [`Failure::code`].
    pub(crate) fn run(&self) -> Result<ExitCode, Failure> {
        match self {
            Command::Append(args) => append::run(args),
            Command::Dump(args) => dump::run(args),
            Command::Tail(args) => tail::run(args),
            Command::Recover(args) => recover::run(args),
            Command::Verify(args) => verify::run(args),
            Command::Stat(args) => stat::run(args),
            Command::Inspect(args) => inspect::run(args),
            Command::Salvage(args) => salvage::run(args),
            Command::Export(args) => export::run(args),
            Command::Import(args) => import::run(args),
            Command::Checkpoint(args) => checkpoint::run(args),
            Command::Truncate(args) => truncate::run(args),
            Command::Backup(args) => backup::run(args),
            Command::Probe(args) => probe::run(args),
            Command::Bench(args) => bench::run(args),
            Command::Soak(args) => soak::run(args),
            Command::Completions(args) => shell_files::completions(args, Args::command()),
            Command::Man(args) => shell_files::man(args, Args::command()),
            Command::SoakWriter(args) => soak::run_writer(args),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_is_consistent() {
        Args::command().debug_assert();
        assert!(Args::try_parse_from(["ringwal", "append", "d", "--generate", "3"]).is_ok());
        assert!(Args::try_parse_from(["ringwal", "append", "d", "--size", "3"]).is_err());
        assert!(Args::try_parse_from(["ringwal", "append", "d", "--threads", "0"]).is_err());
    }
}
