//! Finds the holder of a file lock without taking the lock, which could stop a service from opening
//! its log. Only Linux reports the holder, and not if it is outside the caller's container.
//!
//! `/proc/locks` names a file by an inode number and a device. Neither settles which file it is:
//! `state` has the same inode number on every fresh volume, and all subvolumes and snapshots of a
//! btrfs have one device there. So the holder's descriptors decide if they are visible.

use std::cell::OnceCell;
use std::fs::{self, File, Metadata};
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::util::mount::Mount;
use crate::util::system::process_exists;

/// The size of a read of `/proc/locks`. The kernel returns at most a page.
const READ_BYTES: usize = 64 << 10;

/// Returns the id of the process that has each file locked, if it is known. The files must be in
/// one directory.
pub(crate) fn holders(paths: &[PathBuf]) -> Vec<Option<u32>> {
    let mut pids = vec![None; paths.len()];
    // The lookup reads the whole mount table, and thousands of locks can have one inode number.
    let mount = OnceCell::new();
    // Each read resumes at a line number, so it skips a line if an earlier lock has been released
    // since the last read. Large reads make that rare, and a second pass much rarer.
    for _ in 0..2 {
        if pids.contains(&None)
            && let Ok(locks) = granted_locks()
        {
            for (pid, path) in pids.iter_mut().zip(paths) {
                *pid = pid.or_else(|| holder_among(&locks, path, &mount));
            }
        }
    }
    pids
}

/// A granted, exclusive `flock`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lock {
    /// The process that took it.
    pid: u32,
    /// The major and minor number of the file system's device.
    device: (u32, u32),
    inode: u64,
}

impl Lock {
    /// Parses a line such as `1: FLOCK  ADVISORY  WRITE 4711 fe:00:1234 0 EOF`. A waiter has `->`
    /// after the line's number, and a process that is elsewhere has no positive id.
    fn parse(line: &str) -> Option<Lock> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [_, "FLOCK", _, "WRITE", pid, file, ..] = words[..] else { return None };
        let pid = pid.parse().ok().filter(|pid| *pid > 0)?;
        let mut numbers = file.split(':');
        let major = u32::from_str_radix(numbers.next()?, 16).ok()?;
        let minor = u32::from_str_radix(numbers.next()?, 16).ok()?;
        let inode = numbers.next()?.parse().ok()?;
        Some(Lock { pid, device: (major, minor), inode })
    }
}

fn granted_locks() -> io::Result<Vec<Lock>> {
    let mut locks = Vec::new();
    for line in BufReader::with_capacity(READ_BYTES, File::open("/proc/locks")?).lines() {
        locks.extend(Lock::parse(&line?));
    }
    Ok(locks)
}

fn holder_among(locks: &[Lock], path: &Path, mount: &OnceCell<Option<Mount>>) -> Option<u32> {
    let file = fs::metadata(path).ok()?;
    let own_device = (libc::major(file.dev()), libc::minor(file.dev()));
    for lock in locks.iter().filter(|lock| lock.inode == file.ino()) {
        // On btrfs and on overlays, a lock has the mount's device, and `stat` reports another.
        let mount_device = mount.get_or_init(|| Mount::of(path).ok()).as_ref().map(|it| it.device);
        let is_on_device = lock.device == own_device || Some(lock.device) == mount_device;
        if !is_on_device && mount_device.is_some() {
            // It is on another file system, where a `stat` of its descriptor could hang.
            continue;
        }
        let is_holder = match is_held_on(lock, &file) {
            Some(is_held) => is_held,
            None => is_on_device && !has_ended(lock.pid),
        };
        if is_holder {
            return Some(lock.pid);
        }
    }
    None
}

/// Whether a descriptor of the lock's process holds it on `file`. `None` if the descriptors cannot
/// be seen: the process is another user's or needs `CAP_SYS_PTRACE`, or its main thread has ended.
fn is_held_on(lock: &Lock, file: &Metadata) -> Option<bool> {
    let process = PathBuf::from(format!("/proc/{}", lock.pid));
    let mut has_descriptors = false;
    for entry in fs::read_dir(process.join("fdinfo")).ok()? {
        has_descriptors = true;
        match locked_file(&process, &entry.ok()?, lock) {
            Ok(Some(found)) if (found.dev(), found.ino()) == (file.dev(), file.ino()) => {
                return Some(true);
            }
            Ok(_) => {}
            // It was closed after the listing.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(_) => return None,
        }
    }
    has_descriptors.then_some(false)
}

/// The file of a descriptor, if that holds `lock`.
fn locked_file(process: &Path, fdinfo: &fs::DirEntry, lock: &Lock) -> io::Result<Option<Metadata>> {
    let link = process.join("fd").join(fdinfo.file_name());
    // A read of the `fdinfo` of an epoll stops the process's event loop while the kernel lists its
    // entries. Only a file's link is a path; the others are such as `anon_inode:[eventpoll]`.
    if !fs::read_link(&link)?.is_absolute() {
        return Ok(None);
    }
    // `fdinfo` comes before the `stat`, which can hang for an unrelated file.
    let info = fs::read(fdinfo.path())?;
    let info = String::from_utf8_lossy(&info);
    let mut locks = info.lines().filter_map(|line| Lock::parse(line.strip_prefix("lock:")?));
    if !locks.any(|held| held == *lock) {
        return Ok(None);
    }
    fs::metadata(link).map(Some)
}

/// A lock outlives the process that took it if another has inherited the descriptor.
fn has_ended(pid: u32) -> bool {
    let Ok(status) = fs::read(format!("/proc/{pid}/status")) else {
        // With `hidepid`, the directory of a running process is missing too.
        return !process_exists(pid);
    };
    // A process whose main thread has ended also appears as a zombie, but has more threads.
    let status = String::from_utf8_lossy(&status);
    status.contains("\nState:\tZ") && status.contains("\nThreads:\t1\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_holder_of_a_lock_is_found_while_it_has_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let paths = [file.path().to_path_buf()];
        assert_eq!(holders(&paths), [None]);
        file.as_file().lock().unwrap();
        if std::fs::read_to_string("/proc/locks").is_ok_and(|locks| !locks.is_empty()) {
            assert_eq!(holders(&paths), [Some(std::process::id())]);
        } else {
            crate::output::stdio::say_also(format_args!(
                "SKIPPED the_holder_of_a_lock_is_found: /proc/locks shows none here"
            ));
        }
        file.as_file().unlock().unwrap();
        assert_eq!(holders(&paths), [None]);
    }

    #[test]
    fn only_a_granted_exclusive_flock_of_a_known_process_counts() {
        let line = "12: FLOCK  ADVISORY  WRITE 4711 103:1a:1234 0 EOF";
        assert_eq!(Lock::parse(line), Some(Lock { pid: 4711, device: (259, 26), inode: 1234 }));
        for (text, other) in [
            ("FLOCK", "-> FLOCK"),
            ("FLOCK", "POSIX"),
            ("FLOCK", "OFDLCK"),
            ("FLOCK", "LEASE"),
            ("WRITE", "READ"),
            ("4711", "0"),
            ("4711", "-4711"),
            ("103:1a:1234", "<none>:0"),
        ] {
            assert_eq!(Lock::parse(&line.replace(text, other)), None, "{other}");
        }
    }
}
