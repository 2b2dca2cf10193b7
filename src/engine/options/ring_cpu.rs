//! Checks and applies the option `ring_cpu`.

use crate::error::{Error, Result};
use crate::io::Backend;
use crate::sys::cpus;

/// Fails unless the process may use `cpu`.
pub(super) fn validate(cpu: Option<usize>) -> Result<()> {
    let Some(cpu) = cpu else { return Ok(()) };
    // The kernel would also accept a CPU that the operator has excluded with `taskset`.
    let allowed = cpus::allowed().map_err(|error| refused(cpu, &error))?;
    if allowed.contains(&cpu) {
        return Ok(());
    }
    Err(invalid(cpu, format!("one of the CPUs that this process may use: {allowed:?}")))
}

/// Pins the calling thread, and says so in `backend`.
pub(crate) fn apply(cpu: Option<usize>, backend: &mut Backend) -> Result<()> {
    let Some(cpu) = cpu else { return Ok(()) };
    backend.cpu = Some(cpu);
    backend.pinning = format!("CPU {cpu}, as ring_cpu requests");
    cpus::Mask::only(cpu).apply().map_err(|error| refused(cpu, &error))
}

fn refused(cpu: usize, error: &std::io::Error) -> Error {
    invalid(cpu, format!("none, because this process cannot pin a thread: {error}"))
}

fn invalid(cpu: usize, expected: String) -> Error {
    Error::Option { name: "ring_cpu", value: cpu.to_string(), expected }
}
