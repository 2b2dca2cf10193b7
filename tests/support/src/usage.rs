//! What a process uses, according to Linux's `/proc`.

use std::fs;
use std::path::{Path, PathBuf};

/// The path of each descriptor.
pub fn open_files(pid: u32) -> Vec<PathBuf> {
    let entries = fs::read_dir(format!("/proc/{pid}/fd")).unwrap();
    entries.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok()).collect()
}

/// The number of descriptors of deleted segments below `dir`.
pub fn deleted_segments(pid: u32, dir: &Path) -> usize {
    let dir = dir.canonicalize().unwrap();
    let is_deleted = |path: &PathBuf| path.to_string_lossy().ends_with(".seg (deleted)");
    open_files(pid).iter().filter(|path| path.starts_with(&dir) && is_deleted(path)).count()
}

/// The number after `label` in a file such as `status`.
pub fn proc_number(pid: u32, file: &str, label: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/{file}")).ok()?;
    let rest = text.lines().find_map(|line| line.strip_prefix(label))?;
    rest.split_whitespace().next()?.parse().ok()
}
