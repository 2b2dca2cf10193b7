//! Child processes, and the memory and CPU time of a process. The measurements need Linux.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::rounds::Outcome;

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

/// The CPU time of this process, including the kernel's io_uring workers, in hundredths of a
/// second.
pub(crate) fn cpu_ticks() -> Outcome<u64> {
    let stat = std::fs::read_to_string("/proc/self/stat");
    let stat = stat.map_err(|error| format!("this case needs Linux's /proc: {error}"))?;
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(2).map(|ticks| Ok(ticks.parse::<u64>()?)).sum()
}
