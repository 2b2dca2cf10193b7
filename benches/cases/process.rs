//! Child processes, and the memory and CPU time of a process. The measurements need Linux.

#[allow(dead_code, unsafe_code, reason = "only the command's clock of the process is needed here")]
#[path = "../../src/bin/ringwal/util/system/cpu_clock.rs"]
mod cpu_clock;

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::rounds::Outcome;

use cpu_clock::CpuClock;

/// Runs a step in a child process, and returns the numbers that it prints. Then kills it. `child`
/// is one of the names in `CHILDREN`.
pub(crate) fn in_child(child: &str, step: &str, dir: &Path, amount: u64) -> Outcome<Vec<f64>> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args([child, step, &amount.to_string()]).arg(dir).stdout(Stdio::piped());
    let mut child = command.spawn()?;
    let line = BufReader::new(child.stdout.take().expect("it is piped")).lines().next();
    child.kill()?;
    child.wait()?;
    line.ok_or("the child has failed")??.split(' ').map(|word| Ok(word.parse()?)).collect()
}

/// A field of `/proc/self/status`.
pub(crate) fn memory_mib(field: &str) -> Outcome<f64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let value = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = value.and_then(|it| it.trim().strip_suffix(" kB")).ok_or("this case needs Linux")?;
    Ok(kib.parse::<f64>()? / 1024.0)
}

/// The CPU time of this process, including the kernel's io_uring workers, in seconds.
pub(crate) fn cpu_seconds() -> Outcome<f64> {
    let time = CpuClock::of_process().and_then(CpuClock::read);
    Ok(time.ok_or("this case needs Linux")?.as_secs_f64())
}
