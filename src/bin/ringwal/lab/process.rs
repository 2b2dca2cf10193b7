//! Child processes of this program, and their memory and descriptor counts.
//!
//! A figure that the system does not report is `None`, never 0.

use std::fs;
use std::io::{self, BufReader};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};

/// A child process with piped standard input and output. Dropping this kills it.
pub(crate) struct Piped {
    pub(crate) child: Child,
    /// `None` once it is closed.
    pub(crate) input: Option<ChildStdin>,
    pub(crate) output: BufReader<ChildStdout>,
}

impl Piped {
    /// Starts a command in its own process group: signals from the terminal reach this process
    /// only.
    pub(crate) fn start(mut command: Command) -> io::Result<Piped> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let mut child = command.spawn()?;
        let missing = || io::Error::other("it has no pipe");
        let output = BufReader::new(child.stdout.take().ok_or_else(missing)?);
        Ok(Piped { input: child.stdin.take(), output, child })
    }

    /// Closes the input and waits for the process to exit.
    pub(crate) fn wait(&mut self) -> io::Result<ExitStatus> {
        self.input = None;
        self.child.wait()
    }
}

impl Drop for Piped {
    fn drop(&mut self) {
        // After a failure, the child's remaining work is not needed. Killing a process that has
        // exited has no effect.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The path of this program. It stays valid if the file is replaced during a long run.
pub(crate) fn own_program() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") {
        return Ok(PathBuf::from("/proc/self/exe"));
    }
    std::env::current_exe()
}

/// The arguments of this process. Unlike `std::env::args`, it does not panic on invalid UTF-8.
pub(crate) fn command_line() -> Vec<String> {
    std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()).collect()
}

/// The resident memory of a process; `process` is a number or `self`.
pub(crate) fn resident_kib(process: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    line.trim().trim_end_matches("kB").trim().parse().ok()
}

/// The number of open descriptors of a process.
pub(crate) fn descriptors(process: &str) -> Option<u64> {
    let listed = fs::read_dir(format!("/proc/{process}/fd")).ok()?.count() as u64;
    // One of our own descriptors belongs to the listing itself.
    Some(listed - u64::from(process == "self" && listed > 0))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn memory_and_descriptors_are_known_here_and_of_no_process_that_is_not_there() {
        let own = std::process::id().to_string();
        assert!(resident_kib("self").is_some_and(|kib| kib > 0));
        assert!(descriptors(&own).is_some_and(|open| open > 0));
        assert_eq!((resident_kib("0"), descriptors("0")), (None, None));
    }
}
