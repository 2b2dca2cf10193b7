//! File system properties that affect a log: copy-on-write, direct I/O, block size, locking, and
//! mount options that make syncs or locks ineffective.
//!
//! Add a quirk to `KNOWN`, by its `statfs` magic number, and a mount option to `mount`.
//! `io/probe/strategies.rs` lists the file systems that honour `RWF_DSYNC`.

pub(crate) mod encryption;
#[cfg(target_os = "linux")]
mod ext4;
#[cfg(target_os = "linux")]
pub(crate) mod mount;

use std::fs::{File, OpenOptions, TryLockError};
use std::io::ErrorKind;
use std::path::Path;

use crate::error::retry::twice;
use crate::sys::{open_file, page_bytes};

/// The properties of a mounted file system.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Filesystem {
    /// The name in messages; `unknown` if it cannot be determined.
    pub(crate) name: String,
    /// Overwrites go to new blocks, so preallocation does not help.
    pub(crate) copy_on_write: bool,
    /// A local journaling file system with a native implementation of direct I/O.
    pub(crate) direct_known: bool,
    /// A buffered write of whole blocks is known to write no other block back.
    pub(crate) writes_back_exactly: bool,
    /// A server stores the data, so other machines may write to the same files.
    pub(crate) is_remote: bool,
    /// A rename is known to replace an open file in one step. NFS, FUSE and SMB take two.
    pub(crate) renames_atomically: bool,
    /// The block size that `statfs` reports.
    pub(crate) block_bytes: u64,
    /// The known reasons why a sync does not make data durable on this mount.
    pub(crate) warnings: Vec<String>,
    /// Why a lock may not keep out every other writer on this mount, if that is known.
    pub(crate) lock_warning: Option<String>,
}

impl Filesystem {
    /// The file system of an open directory.
    pub(crate) fn of(dir: Option<&File>) -> Filesystem {
        let unknown = || Filesystem { name: "unknown".to_owned(), ..Filesystem::default() };
        dir.and_then(platform::filesystem).unwrap_or_else(unknown)
    }

    /// The unit of buffered writes, in bytes. The kernel writes back whole pages and the file
    /// system whole blocks, so a batch aligned to both shares neither with acknowledged data.
    pub(crate) fn cached_unit(&self) -> u64 {
        let overwrites_in_place = !self.copy_on_write && !self.is_remote;
        cached_unit(page_bytes(), if overwrites_in_place { self.block_bytes } else { 0 })
    }
}

/// Why records may be lost on the mount of the directory `dir`, through its syncs or its locks.
pub fn mount_warnings(dir: &Path) -> Vec<String> {
    let open = || open_file(OpenOptions::new().read(true), dir);
    // A passing error must not hide a warning.
    let found = Filesystem::of(twice(open).ok().as_ref());
    found.warnings.into_iter().chain(found.lock_warning).collect()
}

/// Whether a `flock` on a file in `dir` fails I/O through other descriptors, as it does on SMB.
pub(crate) fn has_mandatory_locks(dir: &File) -> bool {
    platform::is_smb(dir)
}

#[cfg(unix)]
pub(crate) fn is_fuse(file: &File) -> bool {
    Filesystem::of(Some(file)).name == "fuse"
}

/// SMB reports another client's lock as `EACCES`. Elsewhere, that comes from a security policy.
pub(crate) fn lock_error(error: TryLockError, is_smb: bool) -> TryLockError {
    match error {
        TryLockError::Error(source) if is_smb && source.kind() == ErrorKind::PermissionDenied => {
            TryLockError::WouldBlock
        }
        error => error,
    }
}

/// Asks the server whether `name` in the directory `at` has another hard link; an empty name means
/// the file `at`. Linux's SMB client reports a single link for any file that it has opened.
#[cfg(target_os = "linux")]
pub(crate) fn is_linked_on_server(at: &File, name: &str) -> bool {
    crate::sys::uncached_links(at, name).is_some_and(|links| links > 1)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn is_linked_on_server(_at: &File, _name: &str) -> bool {
    false
}

#[cfg(target_os = "linux")]
pub(crate) fn is_nfs(file: &File) -> bool {
    matches!(platform::magic_and_block_bytes(file), Some((platform::NFS, _)))
}

/// Whether Linux reports a type of file system that is not known to have a server.
#[cfg(target_os = "linux")]
pub(crate) fn is_local(file: &File) -> bool {
    platform::magic_and_block_bytes(file)
        .is_some_and(|(magic, _)| !platform::describe(magic, 0, "", "").is_remote)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn is_local(_file: &File) -> bool {
    false
}

/// Whether `file` is on a tmpfs or a ramfs.
#[cfg(target_os = "linux")]
pub(crate) fn is_in_memory(file: &File) -> bool {
    platform::magic_and_block_bytes(file).is_some_and(|(magic, _)| {
        matches!(&*platform::describe(magic, 0, "", "").name, "tmpfs" | "ramfs")
    })
}

/// Whether the file system of `dir` is copy-on-write. This is much cheaper than [`Filesystem::of`].
pub(crate) fn copies_on_write(dir: &File) -> bool {
    platform::copies_on_write(dir)
}

/// The free disk space, if the system reports it reliably. On Linux, `statfs` does not show every
/// quota, so only an allocation finds out.
#[cfg(target_os = "macos")]
pub(crate) fn free_bytes(dir: &File) -> Option<u64> {
    let found = crate::sys::statfs(dir)?;
    Some(found.f_bavail.saturating_mul(u64::from(found.f_bsize)))
}

#[cfg(not(target_os = "macos"))]
pub(crate) fn free_bytes(_dir: &File) -> Option<u64> {
    None
}

/// The free disk space that a rename needs if the directory must grow. ext4 adds up to four blocks
/// to the directory; XFS reserves space for the worst case in advance.
#[cfg(target_os = "linux")]
pub(crate) fn rename_bytes(file: &File) -> u64 {
    match platform::magic_and_block_bytes(file) {
        Some((platform::XFS, block_bytes)) => 128 * block_bytes.max(4096),
        _ => 16 << 10,
    }
}

/// The limits of the unit. A larger block size is a preferred transfer size, and is ignored.
const CACHED_UNITS: std::ops::RangeInclusive<u64> = 4096..=64 << 10;

fn cached_unit(page_bytes: u64, block_bytes: u64) -> u64 {
    let (least, most) = CACHED_UNITS.into_inner();
    let block_bytes = if block_bytes > most { 0 } else { block_bytes };
    page_bytes.max(block_bytes).clamp(least, most).next_power_of_two()
}

/// The unit of a file system whose blocks are no larger than a page.
#[cfg(test)]
pub(crate) fn page_unit() -> u64 {
    cached_unit(page_bytes(), 0)
}

#[cfg(target_os = "linux")]
mod platform {
    use std::fs::File;
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::MetadataExt;

    use super::mount::{UNSYNCED_EFFECT, local_lock_option, mount_line, unsynced_option};
    use super::{Filesystem, ext4};
    use crate::sys::statfs;

    pub(super) fn filesystem(dir: &File) -> Option<Filesystem> {
        let (magic, block_bytes) = magic_and_block_bytes(dir)?;
        let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        let mount = mount_line(dir).unwrap_or_default();
        let mut found = describe(magic, block_bytes, &mount, &release);
        if magic == OVERLAY && found.warnings.is_empty() && resembles_tmpfs(dir) {
            found.warnings.push(
                "overlayfs may keep its files in memory here, so all records can vanish with the \
                 container or at a reboot; put the log on a volume or another mount of a disk"
                    .to_owned(),
            );
        }
        if magic == EXT4 {
            found.warnings.extend(ext4::warnings(&mount, version(&release)));
        }
        Some(found)
    }

    /// Whether the upper layer of the overlay of `dir` looks like a tmpfs, of Linux or of gVisor.
    ///
    /// An overlay hides that layer's type, and a container cannot reach its path. A lack of direct
    /// I/O is no sign, because `probe` would then fail an overlay on btrfs. But the layer's sizes
    /// show through: tmpfs reserves no space, and a directory has no blocks and 20 bytes for each
    /// entry. A small directory of XFS can match by chance, so its parents must match too. An empty
    /// one, such as that of `probe`, never does.
    fn resembles_tmpfs(dir: &File) -> bool {
        const ENTRY_BYTES: u64 = 20;
        let Some(space) = statfs(dir) else { return false };
        let Ok(own) = dir.metadata() else { return false };
        let is_like_tmpfs = |found: &std::fs::Metadata| {
            found.blocks() == 0 && found.len() > 0 && found.len().is_multiple_of(ENTRY_BYTES)
        };
        if space.f_bfree != space.f_bavail || !is_like_tmpfs(&own) {
            return false;
        }
        for parent in ["..", "../..", "../../.."] {
            let path = format!("/proc/thread-self/fd/{}/{parent}", dir.as_raw_fd());
            if std::fs::metadata(path).is_ok_and(|it| it.dev() == own.dev() && !is_like_tmpfs(&it))
            {
                return false;
            }
        }
        true
    }

    pub(super) fn copies_on_write(dir: &File) -> bool {
        magic_and_block_bytes(dir)
            .is_some_and(|(magic, _)| describe(magic, 0, "", "").copy_on_write)
    }

    pub(super) fn is_smb(dir: &File) -> bool {
        magic_and_block_bytes(dir).is_some_and(|(magic, _)| [CIFS, SMB2].contains(&magic))
    }

    #[allow(
        clippy::unnecessary_cast,
        clippy::useless_conversion,
        reason = "the types differ between C libraries"
    )]
    pub(super) fn magic_and_block_bytes(dir: &File) -> Option<(u32, u64)> {
        let found = statfs(dir)?;
        Some((found.f_type as u32, u64::try_from(found.f_bsize).unwrap_or(0)))
    }

    /// Combines the result of `statfs` with a line of `mountinfo` and the kernel's release. Both
    /// may be empty.
    pub(super) fn describe(magic: u32, block_bytes: u64, mount: &str, release: &str) -> Filesystem {
        let mut fields = mount.split_once(" - ").unwrap_or_default().1.split(' ');
        let mount_type = fields.next();
        let options = fields.nth(1).unwrap_or_default();
        // 9p reports the magic number of the server's file system.
        let magic = if mount_type == Some("9p") { NINE_P } else { magic };
        let (name, class) = match KNOWN.iter().find(|known| known.0 == magic) {
            Some(&(_, name, class)) => (name.to_owned(), class),
            None => (format!("unknown ({magic:#x})"), Class::Other),
        };
        let warning = match unsynced_option(options) {
            Some(option) => Some(format!(
                "{name} is mounted with `{option}`, so {UNSYNCED_EFFECT}; use a mount without that \
                 option"
            )),
            None if class == Class::Memory => Some(format!(
                "{name} keeps files in memory, so a reboot loses all records; use a directory on \
                 a disk"
            )),
            None => None,
        };
        let lock_warning = lock_warning(magic, &name, options, release);
        Filesystem {
            name,
            copy_on_write: class == Class::CopyOnWrite,
            direct_known: class == Class::Journaling,
            writes_back_exactly: writes_back_exactly(magic, release),
            is_remote: class == Class::Remote,
            renames_atomically: magic == OVERLAY || !matches!(class, Class::Remote | Class::Other),
            block_bytes,
            warnings: Vec::from_iter(warning),
            lock_warning,
        }
    }

    /// From Linux 5.18 to 6.5, XFS writes back all of a large folio in which one block is dirty.
    fn writes_back_exactly(magic: u32, release: &str) -> bool {
        let tracks_blocks = |version| !([5, 18, 0]..[6, 6, 0]).contains(&version);
        magic == EXT4 || magic == XFS && version(release).is_some_and(tracks_blocks)
    }

    /// Why a `flock` may not keep out every other writer.
    fn lock_warning(magic: u32, name: &str, options: &str, release: &str) -> Option<String> {
        const EFFECT: &str =
            "keep out a writer on another machine, and two writers lose acknowledged records";
        if let Some(option) = local_lock_option(options) {
            return Some(format!(
                "{name} is mounted with `{option}`, so locks do not {EFFECT}; use a mount without \
                 that option"
            ));
        }
        match magic {
            // No mount option shows whether the server implements locks.
            FUSE => Some(format!(
                "{name} keeps locks within one mount unless its server implements them, so they \
                 may not {EFFECT}; write to the log only through this mount"
            )),
            FAKEOWNER => Some(format!(
                "{name} is a bind mount of Docker Desktop, whose locks do not reach the host, so \
                 they may not keep out a writer there, and two writers lose acknowledged records; \
                 put the log on a named volume"
            )),
            // gVisor shows every volume as 9p.
            NINE_P => Some(format!(
                "{name} keeps locks within one sandbox under gVisor, and within one machine under \
                 QEMU, so they may not keep out a second writer, and two writers lose acknowledged \
                 records; stop the old container or machine before the new one starts"
            )),
            BEEGFS => Some(format!(
                "{name} keeps locks local unless `tuneUseGlobalFileLocks` is set, so they may not \
                 {EFFECT}; set that on every client, or write to the log only from this machine"
            )),
            CIFS | SMB2 if version(release).is_some_and(|it| it < [5, 5, 0]) => Some(format!(
                "{name} keeps locks local before Linux 5.5, so they may not {EFFECT}; upgrade the \
                 kernel, or write to the log only from this machine"
            )),
            _ => None,
        }
    }

    /// The three numbers of a kernel release, such as `5.4.0-42-generic` or `6.12-amd64`.
    fn version(release: &str) -> Option<[u32; 3]> {
        let dotted = release.split(|it: char| !it.is_ascii_digit() && it != '.').next()?;
        let mut numbers = dotted.split('.').map_while(|number| number.parse().ok());
        Some([numbers.next()?, numbers.next()?, numbers.next().unwrap_or(0)])
    }

    #[derive(Clone, Copy, PartialEq, Eq)]
    enum Class {
        Journaling,
        CopyOnWrite,
        Memory,
        Remote,
        Other,
    }

    const EXT4: u32 = 0xef53;
    const OVERLAY: u32 = 0x794c_7630;
    const FUSE: u32 = 0x6573_5546;
    const FAKEOWNER: u32 = 0x6a65_6a63;
    const NINE_P: u32 = 0x0102_1997;
    const BEEGFS: u32 = 0x1983_0326;
    pub(super) const XFS: u32 = 0x5846_5342;
    pub(super) const NFS: u32 = 0x6969;
    const CIFS: u32 = 0xff53_4d42;
    const SMB2: u32 = 0xfe53_4d42;

    const KNOWN: &[(u32, &str, Class)] = &[
        (EXT4, "ext4", Class::Journaling),
        (XFS, "xfs", Class::Journaling),
        (0xf2f5_2010, "f2fs", Class::Journaling),
        (0x3153_464a, "jfs", Class::Journaling),
        (0x9123_683e, "btrfs", Class::CopyOnWrite),
        (0x2fc1_2fc1, "zfs", Class::CopyOnWrite),
        (0xca45_1a4e, "bcachefs", Class::CopyOnWrite),
        (0x0102_1994, "tmpfs", Class::Memory),
        (0x8584_58f6, "ramfs", Class::Memory),
        (OVERLAY, "overlayfs", Class::Other),
        (FUSE, "fuse", Class::Remote),
        (FAKEOWNER, "fakeowner", Class::Remote),
        (NFS, "nfs", Class::Remote),
        (NINE_P, "9p", Class::Remote),
        (CIFS, "cifs", Class::Remote),
        (SMB2, "smb2", Class::Remote),
        (0x00c3_6400, "ceph", Class::Remote),
        (0x0bd0_0bd0, "lustre", Class::Remote),
        (0x4750_4653, "gpfs", Class::Remote),
        (BEEGFS, "beegfs", Class::Remote),
        (0x2003_0528, "orangefs", Class::Remote),
        (0x5346_414f, "afs", Class::Remote),
        (0x6b41_4653, "afs", Class::Remote),
        (0x786f_4256, "vboxsf", Class::Remote),
    ];
}

#[cfg(target_os = "macos")]
mod platform {
    use std::fs::File;

    use super::Filesystem;
    use crate::sys::statfs;

    pub(super) fn filesystem(dir: &File) -> Option<Filesystem> {
        let found = statfs(dir)?;
        let name: Vec<u8> =
            found.f_fstypename.iter().map(|&c| c as u8).take_while(|&c| c != 0).collect();
        let name = String::from_utf8_lossy(&name).into_owned();
        Some(Filesystem {
            copy_on_write: name == "apfs",
            renames_atomically: name == "apfs",
            is_remote: found.f_flags & libc::MNT_LOCAL as u32 == 0,
            block_bytes: u64::from(found.f_bsize),
            name,
            ..Filesystem::default()
        })
    }

    pub(super) fn copies_on_write(dir: &File) -> bool {
        filesystem(dir).is_some_and(|found| found.copy_on_write)
    }

    pub(super) fn is_smb(dir: &File) -> bool {
        filesystem(dir).is_some_and(|found| found.name == "smbfs")
    }
}

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
mod platform {
    use std::fs::File;

    use super::Filesystem;

    pub(super) fn filesystem(_dir: &File) -> Option<Filesystem> {
        None
    }

    pub(super) fn copies_on_write(_dir: &File) -> bool {
        false
    }

    pub(super) fn is_smb(_dir: &File) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(any(target_os = "linux", target_os = "macos"))]
    #[test]
    fn the_file_system_of_a_directory_has_a_name() {
        let dir = tempfile::tempdir().unwrap();
        assert_ne!(Filesystem::of(File::open(dir.path()).ok().as_ref()).name, "unknown");
        assert_eq!(Filesystem::of(None).name, "unknown");
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn mountinfo_reveals_9p_and_options_that_disable_syncs() {
        let ext4 = |mount: &str| platform::describe(0xef53, 4096, mount, "");
        let share = ext4("36 25 0:31 / /mnt/a\\040-\\040b rw shared:1 - 9p share rw,trans=virtio");
        assert_eq!((&*share.name, share.is_remote), ("9p", true));
        assert_eq!(ext4("").name, "ext4");
        for (options, warns) in [
            ("rw,volatile", true),
            ("rw,fsync=volatile", true),
            ("nobarrier,data=ordered", true),
            ("rw,nostrictsync", true),
            ("rw,barrier,upperdir=/volatile", false),
        ] {
            let found = ext4(&format!("36 25 0:31 / /volatile rw - type volatile {options}"));
            assert_eq!(!found.warnings.is_empty(), warns, "{options}");
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn only_the_blocks_of_a_local_file_system_that_overwrites_enlarge_the_unit() {
        let page = page_unit();
        for (magic, block_bytes, unit) in [
            (0x5846_5342, 64 << 10, 64 << 10), // xfs
            (0x2fc1_2fc1, 64 << 10, page),     // zfs
            (0x6969, 64 << 10, page),          // nfs
            (0x00c3_6400, 4 << 20, page),      // ceph
            (0x2003_0528, 64 << 10, page),     // orangefs
            (0x1234, 1 << 20, page),
        ] {
            assert_eq!(
                platform::describe(magic, block_bytes, "", "").cached_unit(),
                unit,
                "{magic:x}"
            );
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn mountinfo_reveals_options_that_keep_locks_local() {
        for (options, warns) in [
            ("rw,vers=3,hard,nolock,proto=tcp,local_lock=all", true),
            ("rw,vers=3,local_lock=flock", true),
            ("rw,cache=strict,nobrl", true),
            ("rw,vers=3,local_lock=posix", false),
            ("rw,vers=4.2,local_lock=none", false),
        ] {
            let mount = format!("36 25 0:31 / /nolock rw - nfs server:/ {options}");
            let found = platform::describe(platform::NFS, 4096, &mount, "");
            assert_eq!(found.lock_warning.is_some(), warns, "{options}");
            assert!(found.warnings.is_empty(), "syncs work there");
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn some_file_systems_may_keep_locks_local_without_an_option() {
        for (magic, release, warns) in [
            (0x6573_5546, "6.1.0", true),              // fuse
            (0x0102_1997, "6.1.0", true),              // 9p
            (0x1983_0326, "6.1.0", true),              // beegfs
            (0xff53_4d42, "4.19.0", true),             // cifs
            (0xfe53_4d42, "5.4.0-42-generic\n", true), // smb2
            (0xfe53_4d42, "5.5.0", false),
            (0xfe53_4d42, "5.10.0", false),
            (0xfe53_4d42, "", false),
            (platform::NFS, "4.19.0", false),
        ] {
            let found = platform::describe(magic, 4096, "", release);
            assert_eq!(found.lock_warning.is_some(), warns, "{} on {release}", found.name);
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_warning_for_a_volume_of_gvisor_covers_containers_on_one_machine() {
        let warning = platform::describe(0x0102_1997, 4096, "", "4.4.0").lock_warning.unwrap();
        assert!(warning.contains("gVisor") && warning.contains("stop the old container"));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_bind_mount_of_docker_desktop_is_like_fuse_with_its_own_warning() {
        let [found, fuse] =
            [0x6a65_6a63, 0x6573_5546].map(|it| platform::describe(it, 1 << 20, "", ""));
        let warning = found.lock_warning.clone().unwrap();
        assert!(warning.contains("Docker Desktop") && warning.contains("named volume"));
        let name = "fakeowner".to_owned();
        assert_eq!(found, Filesystem { name, lock_warning: Some(warning), ..fuse });
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn only_known_local_file_systems_rename_atomically() {
        // ext4, xfs, btrfs, tmpfs and overlayfs
        for magic in [0xef53, platform::XFS, 0x9123_683e, 0x0102_1994, 0x794c_7630] {
            assert!(platform::describe(magic, 4096, "", "").renames_atomically, "{magic:x}");
        }
        // NFS, FUSE, SMB, 9p and an unknown one
        for magic in [platform::NFS, 0x6573_5546, 0xfe53_4d42, 0x0102_1997, 0x1234] {
            assert!(!platform::describe(magic, 4096, "", "").renames_atomically, "{magic:x}");
        }
        assert!(!Filesystem::of(None).renames_atomically);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn only_ext4_and_some_versions_of_xfs_write_back_exactly() {
        for (magic, release, is_exact) in [
            (0xef53, "", true), // ext4
            (platform::XFS, "5.15.0-91-generic", true),
            (platform::XFS, "5.18.0", false),
            (platform::XFS, "6.5.13", false),
            (platform::XFS, "6.6", true),
            (platform::XFS, "", false),
            (0xf2f5_2010, "6.12.0", false), // f2fs
            (0x794c_7630, "6.12.0", false), // overlayfs
        ] {
            let found = platform::describe(magic, 4096, "", release);
            assert_eq!(found.writes_back_exactly, is_exact, "{} on {release}", found.name);
        }
    }

    #[test]
    fn a_denied_lock_is_another_writers_only_on_smb() {
        for (kind, is_smb, is_taken) in [
            (ErrorKind::PermissionDenied, true, true),
            (ErrorKind::PermissionDenied, false, false),
            (ErrorKind::TimedOut, true, false),
        ] {
            let error = lock_error(TryLockError::Error(kind.into()), is_smb);
            assert_eq!(matches!(error, TryLockError::WouldBlock), is_taken, "{kind}, {is_smb}");
        }
    }

    #[test]
    fn the_unit_of_buffered_writes_is_the_larger_of_page_and_block() {
        for (page, block, unit) in [
            (0, 0, 4096),
            (4096, 1024, 4096),
            (16 << 10, 4096, 16 << 10),
            (4096, 64 << 10, 64 << 10),
            (64 << 10, 4096, 64 << 10),
            (4096, 5000, 8192),
            (4096, 1 << 20, 4096),
            (4096, u64::MAX, 4096),
        ] {
            assert_eq!(cached_unit(page, block), unit, "page {page}, block {block}");
        }
    }
}
