//! Finds the holder of a file lock without taking the lock, which could stop a service from opening
//! its log.

use std::path::Path;

/// Returns the id of the process that has the file locked, if it is known. Only Linux reports it,
/// and not for processes outside the caller's container.
#[cfg(target_os = "linux")]
pub(crate) fn holder(path: &Path) -> Option<u32> {
    use std::os::unix::fs::MetadataExt;

    let inode = std::fs::metadata(path).ok()?.ino();
    let locks = std::fs::read_to_string("/proc/locks").ok()?;
    locks.lines().find_map(|line| of_line(line, inode))
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn holder(_path: &Path) -> Option<u32> {
    None
}

/// Parses the process id from a line such as `1: FLOCK  ADVISORY  WRITE 4711 fe:00:1234 0 EOF`. The
/// device is not compared, because some file systems report a different one in `stat`.
#[cfg(target_os = "linux")]
fn of_line(line: &str, inode: u64) -> Option<u32> {
    let mut words = line.split_whitespace().skip_while(|word| *word != "WRITE").skip(1);
    let process = words.next()?.parse().ok()?;
    let found: u64 = words.next()?.rsplit(':').next()?.parse().ok()?;
    (found == inode).then_some(process)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn the_holder_of_a_lock_is_found_while_it_has_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(holder(file.path()), None);
        file.as_file().lock().unwrap();
        if std::fs::read_to_string("/proc/locks").is_ok_and(|locks| !locks.is_empty()) {
            assert_eq!(holder(file.path()), Some(std::process::id()));
        } else {
            crate::output::stdio::say_also(format_args!(
                "SKIPPED the_holder_of_a_lock_is_found: /proc/locks shows none here"
            ));
        }
        file.as_file().unlock().unwrap();
        assert_eq!(holder(file.path()), None);
    }

    #[test]
    fn a_line_names_the_process_and_the_inode() {
        let line = "12: FLOCK  ADVISORY  WRITE 4711 fe:00:1234 0 EOF";
        assert_eq!((of_line(line, 1234), of_line(line, 123)), (Some(4711), None));
        assert_eq!(of_line("12: -> FLOCK ADVISORY READ 4711 fe:00:1234 0 EOF", 1234), None);
    }
}
