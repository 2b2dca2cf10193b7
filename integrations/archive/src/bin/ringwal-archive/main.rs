//! The `ringwal-archive` command: archives a log to object storage, and checks and restores it.
//!
//! 1. Standard output carries results and standard error carries messages. Both go through
//!    `output`, which removes secrets and escapes control characters.
//! 2. `credentials` alone decides where a client gets its credentials.
//! 3. The command uses only the public API of `ringwal` and `ringwal_archive`, and
//!    `ringwal::cli_support`.

mod cli;
mod credentials;
mod exit;
mod follow;
mod maintain;
mod metrics;
mod output;
mod restore;
mod run;
#[path = "../../runtime.rs"]
mod runtime;
mod signals;
mod status;
mod store;

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use ringwal_archive::Error;

use cli::{Args, Command};
use exit::Failure;
use signals::Signals;

/// How long a cancelled operation may take to remove its files.
const CLEANUP_MAX: Duration = Duration::from_secs(30);
/// The memory for the threads of any command, and for their small allocations.
const START_BYTES: usize = 64 << 20;
/// The descriptors with which any command can finish, although slowly.
#[cfg(unix)]
const START_DESCRIPTORS: usize = 32;

fn main() -> ExitCode {
    let code = match Args::try_parse() {
        Ok(args) => execute(&args).unwrap_or_else(|failure| report(Err(failure))),
        Err(error) if error.use_stderr() => {
            output::say_plain(error.to_string().trim_end());
            ExitCode::from(exit::USAGE)
        }
        Err(help) => report(output::print(help.to_string().trim_end())),
    };
    output::flush_messages();
    code
}

/// Prints a failure, and returns the exit code.
fn report(result: Result<(), Failure>) -> ExitCode {
    match result.and(output::flush_results()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            output::say(&failure.message);
            ExitCode::from(failure.code)
        }
    }
}

/// Fails now if a command could run out of descriptors halfway.
#[cfg(unix)]
fn require_descriptors() -> Result<(), Failure> {
    use std::os::fd::AsFd;
    let opened = (0..START_DESCRIPTORS).map(|_| std::io::stderr().as_fd().try_clone_to_owned());
    opened.collect::<Result<Vec<_>, _>>().map(drop).map_err(|error| {
        Failure::failed(format!(
            "cannot open {START_DESCRIPTORS} files: {error}; raise the limit on open files, as \
             with `ulimit -n`"
        ))
    })
}

/// Prints nothing for the panic that [`runtime::start`] turns into an error.
fn hide_caught_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.payload_as_str().is_some_and(|text| text.starts_with("OS can't spawn")) {
            print(panic);
        }
    }));
}

/// Runs a command and reports its result. Fails if it cannot start.
fn execute(args: &Args) -> Result<ExitCode, Failure> {
    // A thread that lacks memory aborts the process. Later allocations are checked as they come.
    let mut probe = Vec::<u8>::new();
    if probe.try_reserve_exact(START_BYTES).is_err() {
        return Err(Error::Memory { bytes: START_BYTES as u64 }.into());
    }
    drop(std::hint::black_box(probe));
    #[cfg(unix)]
    require_descriptors()?;
    hide_caught_panic();
    let no_thread = |error| ringwal::Error::io("start a thread", "ringwal-archive", error);
    let runtime = runtime::start().map_err(no_thread)?;
    ringwal::cli_support::on_warning(|text| output::say(&format!("warning: {text}")));
    let result = runtime.block_on(async {
        let mut signals = Signals::new()?;
        match &args.command {
            Command::Run(run) => run::run(args, run, &mut signals).await,
            Command::Restore(it) if it.is_excerpt() && (it.follow || it.replace) => {
                Err(restore::only_for_reading(it))
            }
            Command::Restore(it) if it.follow => follow::follow(args, it, &mut signals).await,
            Command::Restore(it) => signals.cancel(restore::restore(args, it)).await,
            Command::Status(it) => signals.cancel(status::status(args, it)).await,
            Command::Verify { url } => signals.cancel(maintain::verify(args, url)).await,
            Command::Fence { url } => signals.cancel(maintain::fence(args, url)).await,
            Command::Prune(it) => signals.cancel(maintain::prune(args, it)).await,
        }
    });
    // First, because the message may block, and only a live runtime receives signals.
    let code = report(result);
    runtime.shutdown_timeout(CLEANUP_MAX);
    Ok(code)
}
