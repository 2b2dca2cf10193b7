//! The kernel's workers for the calling thread.
//!
//! `IORING_REGISTER_IOWQ_AFF` places only future workers, and a busy ring keeps its worker for
//! ever. So that call could not free a worker from a CPU that has become busy. Since Linux 6.3, a
//! worker's mask can be set like that of any thread.

use std::fs;
use std::io;

use nix::unistd::{Pid, gettid};

/// The workers that exist. Their names have the thread's id in the first PID namespace, so none is
/// found in another.
pub(super) fn list() -> io::Result<Vec<Pid>> {
    let name = format!("iou-wrk-{}\n", gettid());
    let worker = |task: fs::DirEntry| {
        let id = task.file_name().to_str()?.parse().ok()?;
        (fs::read_to_string(task.path().join("comm")).ok()? == name).then(|| Pid::from_raw(id))
    };
    Ok(fs::read_dir("/proc/self/task")?.flatten().filter_map(worker).collect())
}
