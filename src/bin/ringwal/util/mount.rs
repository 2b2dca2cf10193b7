//! Describes the mount that a file is on.

use std::path::{Path, PathBuf};

/// A mounted file system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mount {
    pub(crate) point: PathBuf,
    /// The major and minor number of the file system's device.
    pub(crate) device: (u32, u32),
    /// Its type, as `mount` shows it.
    pub(crate) filesystem: String,
    /// The device or other source.
    pub(crate) source: String,
    /// The options of the mount and of the file system.
    pub(crate) options: Vec<String>,
}

impl Mount {
    /// The mount that `path` is on, or why it is not known.
    pub(crate) fn of(path: &Path) -> Result<Mount, String> {
        let line = mount_line(path)?;
        parse(&line).ok_or_else(|| format!("mountinfo has an unknown format: {line}"))
    }
}

#[cfg(target_os = "linux")]
fn mount_line(path: &Path) -> Result<String, String> {
    use std::os::unix::fs::OpenOptionsExt;

    // `O_PATH` needs no permission on the file, and does not ask its file system to open it.
    let file = std::fs::File::options().read(true).custom_flags(libc::O_PATH).open(path);
    let file = file.map_err(|error| error.to_string())?;
    ringwal::mount_line(&file).ok_or_else(|| "/proc does not show its mount".to_owned())
}

#[cfg(not(target_os = "linux"))]
fn mount_line(_path: &Path) -> Result<String, String> {
    Err("it is known on Linux only".to_owned())
}

/// A line of `/proc/self/mountinfo`: `id parent major:minor root point options [tags] - type source
/// options`.
fn parse(line: &str) -> Option<Mount> {
    let (own, filesystem) = line.split_once(" - ")?;
    let mut own = own.split(' ').skip(2);
    let mut filesystem = filesystem.split(' ');
    let (major, minor) = own.next()?.split_once(':')?;
    let device = (major.parse().ok()?, minor.parse().ok()?);
    let point = PathBuf::from(unescaped(own.nth(1)?));
    let mut options: Vec<String> = own.next()?.split(',').map(str::to_owned).collect();
    let (kind, source) = (filesystem.next()?.to_owned(), unescaped(filesystem.next()?));
    for option in filesystem.next().unwrap_or_default().split(',') {
        if !option.is_empty() && !options.iter().any(|known| known == option) {
            options.push(option.to_owned());
        }
    }
    Some(Mount { point, device, filesystem: kind, source, options })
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

    #[test]
    fn a_line_gives_the_place_the_device_and_the_options_of_both_lists() {
        let line = "28 1 254:16 /sub /my\\040disk rw,relatime shared:1 - ext4 /dev/vdb rw,discard";
        let mount = parse(line).unwrap();
        assert_eq!((&*mount.filesystem, &*mount.source), ("ext4", "/dev/vdb"));
        assert_eq!((&*mount.point, mount.device), (Path::new("/my disk"), (254, 16)));
        assert_eq!(mount.options, ["rw", "relatime", "discard"]);
        assert_eq!(parse("not a line"), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_directory_here_is_on_some_mount_and_a_missing_one_is_not() {
        assert!(Mount::of(Path::new(".")).is_ok_and(|mount| !mount.filesystem.is_empty()));
        assert!(Mount::of(Path::new("/no/such/place")).is_err());
    }
}
