//! The command in the namespaces of a container. `scripts/container-runtimes.sh` uses real ones.

mod orphans;
mod overlays;
mod sidecar;
mod signals;

use std::path::Path;
use std::process::{Command, Stdio};

const RINGWAL: &str = env!("CARGO_BIN_EXE_ringwal");

/// Runs the program that is added to it as PID 1 of a new namespace, in `dir`.
fn as_pid_1(dir: &Path) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--pid", "--kill-child"]);
    command.current_dir(dir).stdin(Stdio::null());
    command
}

/// Whether `trial` succeeds. If not, reports `test` as skipped.
pub(crate) fn can_run(test: &str, trial: &mut Command) -> bool {
    let reason = match trial.output() {
        Ok(output) if output.status.success() => return true,
        Ok(output) => crate::command::stderr(&output),
        Err(error) => format!("unshare: {error}"),
    };
    support::skipped!("{test}: {}", reason.trim_end());
    false
}
