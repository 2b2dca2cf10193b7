//! The list of commands, their exit codes, and dispatch.

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

use crate::commands::append::AppendArgs;
use crate::commands::backup::BackupArgs;
use crate::commands::checkpoint::CheckpointArgs;
use crate::commands::consumers::ConsumersArgs;
use crate::commands::demote::DemoteArgs;
use crate::commands::dump::DumpArgs;
use crate::commands::export::ExportArgs;
use crate::commands::follow::FollowArgs;
use crate::commands::history::HistoryArgs;
use crate::commands::import::ImportArgs;
use crate::commands::inspect::InspectArgs;
use crate::commands::promote::PromoteArgs;
use crate::commands::recover::RecoverArgs;
use crate::commands::repair::RepairArgs;
use crate::commands::restore::RestoreArgs;
use crate::commands::salvage::SalvageArgs;
use crate::commands::shell_files::{CompletionsArgs, ManArgs};
use crate::commands::ship::ShipArgs;
use crate::commands::stat::StatArgs;
use crate::commands::tail::TailArgs;
use crate::commands::truncate::TruncateArgs;
use crate::commands::verify::VerifyArgs;
use crate::commands::{
    append, backup, checkpoint, consumers, demote, dump, export, follow, history, import, inspect,
    promote, recover, repair, restore, salvage, shell_files, ship, stat, tail, truncate, verify,
};
use crate::lab::bench::BenchArgs;
use crate::lab::probe::ProbeArgs;
use crate::lab::soak::{SoakArgs, WriterArgs};
use crate::lab::{bench, probe, soak};
use crate::output::exit::Failure;

const AFTER_HELP: &str = "\
Read-only commands take no lock and can run while the log is being written.

Values:
  Sizes      4096, 64KiB, 64MB, 1.5G. All units are powers of 1024: M, MB and MiB are the same.
  Durations  500ms, 20s, 1.5h, \"2h 30m\". A bare number has the unit that its option states.
             m is minutes, and mo is months.
  Times      2026-12-18, \"2026-12-18 03:00\", 2026-12-18T03:00:00+01:00, @1797562800, now, or an
             age such as 15m, in which a capital M is months. A time without an offset is UTC.

The command ignores `SIGXFSZ`. A limit of 32 file descriptors is enough for any number of
segments. `ulimit -v` must allow about 64 MiB plus four times the largest batch.

Exit codes, the same for every command:
  0  Success. This includes a torn tail (an incomplete write with no evidence that it was
     acknowledged), append, soak or tail --acks stopped by a signal, and output closed by its
     reader.
  1  Failure: a damaged log; a failing or full disk; an unavailable backend; a log in use;
     unreadable, malformed or oversized input; a write error on standard output or error; the
     reader of --acks exited; soak found a violated invariant; a signal stopped probe or bench;
     repair refused its copy or left damage; import refused a part of a log;
     salvage lost records, even if it created the new log; a consumer is in use or cannot resume;
     a replica is incomplete or cannot follow its leader; a peer refused or broke the protocol;
     history found that two logs differ; a disk missed a requirement of probe --require; the
     command lost its rights to a directory after it had begun to write; verify or backup found
     that a shard is missing or, with --all-shards, has another count.
  2  Invalid request: an unknown option or a value out of range; not a log; a missing shard that
     was selected; a log of a newer version or, for append, of a kind other than raw; a
     missing or unreadable path; a target directory that is not empty; a bad or unknown consumer
     name; writing to a replica; following into or promoting a log that is not a replica; a leader
     with another log or protocol version. The command has changed no record, checkpoint or role,
     but it can leave a new epoch, or a follower's consumer on its leader.
As PID 1, a command that a signal would have killed exits with 128 plus the signal's number.";

/// Write, read, inspect, repair and benchmark write-ahead logs.
#[derive(Debug, Parser)]
#[command(name = "ringwal", version, after_help = AFTER_HELP)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Append records from standard input, or generated ones, and wait until they are durable.
    Append(AppendArgs),
    /// Print the records of a log in order (read-only).
    Dump(DumpArgs),
    /// Print the last records of a log, and optionally follow it; only --consumer writes.
    Tail(TailArgs),
    /// Open a log of any kind as a service would, and print the recovery report.
    Recover(RecoverArgs),
    /// Check every record of a log and print a report (read-only).
    Verify(VerifyArgs),
    /// Show a log's size, records, checkpoint and reclaimable space (read-only).
    Stat(StatArgs),
    /// Decode one batch, diagnose damage, or summarize the workload (read-only).
    Inspect(InspectArgs),
    /// Refill a damaged log from a backup, a replica or an export, in place.
    Repair(RepairArgs),
    /// Copy the intact records of a damaged log into a new log, which can replace it.
    Salvage(SalvageArgs),
    /// Print records as JSON lines, for `import` and other programs (read-only).
    Export(ExportArgs),
    /// Create a log from JSON lines or from a datawal directory.
    Import(ImportArgs),
    /// Show the last checkpoint, or set one.
    Checkpoint(CheckpointArgs),
    /// List the named consumers of a log with their lag, or create, reset or remove one.
    Consumers(ConsumersArgs),
    /// Delete old segments. This is a dry run unless --execute is given.
    Truncate(TruncateArgs),
    /// Copy a log into a new directory, even while it is being written.
    Backup(BackupArgs),
    /// Replace a log, or some of its shards, with a copy of a backup.
    Restore(RestoreArgs),
    /// Serve a log to `follow` on standard input and output.
    Ship(ShipArgs),
    /// Keep a replica of a log up to date, through a command such as ssh.
    Follow(FollowArgs),
    /// Make a replica an ordinary log that can be written.
    Promote(PromoteArgs),
    /// Make a log a replica, so that it can follow the log that replaced it.
    Demote(DemoteArgs),
    /// Show when a log was opened, cut, restored or promoted, or compare two logs (read-only).
    History(HistoryArgs),
    /// Measure a disk for about 20 seconds, and grade it for three uses.
    Probe(ProbeArgs),
    /// Benchmark a log against file system baselines, and verify every acknowledged record.
    ///
    /// It does not check the free space, and can fill a disk that a service uses. Allow 1 GiB, plus
    /// what the disk can write in eight times --secs: by default, 5 GiB at 500 MiB/s. --grow,
    /// --beside-std, --bytes and --prepare can need more.
    Bench(Box<BenchArgs>),
    /// Stress-test a key-value log for hours, with restarts and kills, and verify its contents.
    Soak(SoakArgs),
    /// Print a shell completion script.
    Completions(CompletionsArgs),
    /// Write the manual pages.
    Man(ManArgs),
    /// The child process that `soak --kill` kills.
    #[command(hide = true)]
    SoakWriter(WriterArgs),
}

impl Command {
    /// Whether the command must keep working when nobody reads its messages.
    pub(crate) fn is_long_running(&self) -> bool {
        match self {
            Command::Follow(args) => args.rewind_to.is_none(),
            Command::Ship(_) => true,
            Command::Tail(args) => args.follow || args.has_acks(),
            _ => false,
        }
    }

    pub(crate) fn run(&self) -> Result<ExitCode, Failure> {
        match self {
            Command::Append(args) => append::run(args),
            Command::Dump(args) => dump::run(args),
            Command::Tail(args) => tail::run(args),
            Command::Recover(args) => recover::run(args),
            Command::Verify(args) => verify::run(args),
            Command::Stat(args) => stat::run(args),
            Command::Inspect(args) => inspect::run(args),
            Command::Repair(args) => repair::run(args),
            Command::Salvage(args) => salvage::run(args),
            Command::Export(args) => export::run(args),
            Command::Import(args) => import::run(args),
            Command::Checkpoint(args) => checkpoint::run(args),
            Command::Consumers(args) => consumers::run(args),
            Command::Truncate(args) => truncate::run(args),
            Command::Backup(args) => backup::run(args),
            Command::Restore(args) => restore::run(args),
            Command::Ship(args) => ship::run(args),
            Command::Follow(args) => follow::run(args),
            Command::Promote(args) => promote::run(args),
            Command::Demote(args) => demote::run(args),
            Command::History(args) => history::run(args),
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
