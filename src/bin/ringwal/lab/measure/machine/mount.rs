//! Finds the mount of a directory in the kernel's mount table.

use std::fs;
use std::path::{Path, PathBuf};

/// A mounted file system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mount {
    pub(crate) point: PathBuf,
    /// Its type, as `mount` shows it.
    pub(crate) filesystem: String,
    /// The device or other source.
    pub(crate) source: String,
    /// The options of the mount and of the file system.
    pub(crate) options: Vec<String>,
}

impl Mount {
    /// The mount that `dir` is on, or why it is not known.
    pub(crate) fn of(dir: &Path) -> Result<Mount, String> {
        const TABLE: &str = "/proc/self/mountinfo";
        let dir = fs::canonicalize(dir).map_err(|error| error.to_string())?;
        let table = fs::read_to_string(TABLE).map_err(|error| format!("{TABLE}: {error}"))?;
        find(&table, &dir).ok_or_else(|| format!("{TABLE} does not list it"))
    }
}

/// The deepest mount that contains `dir`. Of two at the same mount point, the later one wins.
fn find(table: &str, dir: &Path) -> Option<Mount> {
    let above = table.lines().filter_map(parse).filter(|mount| dir.starts_with(&mount.point));
    above.max_by_key(|mount| mount.point.components().count())
}

/// A line of `/proc/self/mountinfo`: `id parent major:minor root point options [tags] - type source
/// options`.
fn parse(line: &str) -> Option<Mount> {
    let (own, filesystem) = line.split_once(" - ")?;
    let mut own = own.split(' ').skip(4);
    let mut filesystem = filesystem.split(' ');
    let point = PathBuf::from(unescaped(own.next()?));
    let mut options: Vec<String> = own.next()?.split(',').map(str::to_owned).collect();
    let (kind, source) = (filesystem.next()?.to_owned(), unescaped(filesystem.next()?));
    for option in filesystem.next().unwrap_or_default().split(',') {
        if !option.is_empty() && !options.iter().any(|known| known == option) {
            options.push(option.to_owned());
        }
    }
    Some(Mount { point, filesystem: kind, source, options })
}

/// The kernel writes spaces, tabs, newlines and backslashes as `\` and three octal digits.
fn unescaped(text: &str) -> String {
    let mut parts = text.split('\\');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let code = part.get(..3).and_then(|digits| u8::from_str_radix(digits, 8).ok());
        match code {
            Some(code) if code.is_ascii() => {
                plain.push(char::from(code));
                plain.push_str(&part[3..]);
            }
            _ => {
                plain.push('\\');
                plain.push_str(part);
            }
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "\
28 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda1 rw,discard
30 28 0:40 / /data rw - tmpfs tmpfs rw,size=4k
31 28 0:41 / /data rw,noatime - nfs4 host:/export rw,vers=4.2
32 28 8:1 /sub /my\\040disk rw - xfs /dev/sda1 rw
not a line
";

    #[test]
    fn the_nearest_mount_counts_and_the_last_one_at_a_place() {
        let at = |dir: &str| find(TABLE, Path::new(dir)).unwrap();
        let root = at("/database/log");
        assert_eq!((&*root.filesystem, &*root.source), ("ext4", "/dev/vda1"));
        assert_eq!(root.options, ["rw", "relatime", "discard"]);
        assert_eq!(at("/data").filesystem, "nfs4");
        assert_eq!(at("/my disk/log").point, Path::new("/my disk"));
        assert_eq!(find("", Path::new("/")), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_directory_here_is_on_some_mount_and_a_missing_one_is_not() {
        assert!(Mount::of(Path::new(".")).is_ok_and(|mount| !mount.filesystem.is_empty()));
        assert!(Mount::of(Path::new("/no/such/place")).is_err());
    }
}
