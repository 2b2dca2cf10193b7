//! Directories that fscrypt encrypts with a test key, on a disk of the test's own.

#![allow(unsafe_code)]

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use crate::subprocess;

const SET_POLICY: u32 = 0x800C_6613;
const ADD_KEY: u32 = 0xC050_6617;
const REMOVE_KEY: u32 = 0xC040_6618;
/// The type of a key that is named by its identifier.
const BY_IDENTIFIER: u32 = 2;
const KEY: [u8; 64] = [7; 64];

/// An ext4 that supports encryption, and has the key until it is locked.
pub struct EncryptingDisk {
    pub root: PathBuf,
    key_id: [u8; 16],
}

/// Runs `case` in a process of its own, in the root of such a disk. That needs root.
pub fn on_encrypting_disk(test: &str, case: fn(&EncryptingDisk)) {
    let Some(root) = subprocess::own_dir() else {
        let make = "mkfs.ext4 -q -b 4096 -O encrypt \"$IMAGE\" 1G";
        return subprocess::run(test, &tempfile::tempdir().unwrap(), Some(make), &[]);
    };
    std::env::set_current_dir(&root).unwrap();
    let disk = match add_key(&root) {
        Ok(key_id) => EncryptingDisk { root, key_id },
        Err(error) => return crate::skipped!("{test}: the kernel has no fscrypt: {error}"),
    };
    // A kernel without the cipher accepts the key and the policy.
    if let Err(error) = disk.try_encrypted_dir("trial").and_then(|()| fs::write("trial/file", "1"))
    {
        return crate::skipped!("{test}: the kernel cannot encrypt files: {error}");
    }
    fs::remove_dir_all("trial").unwrap();
    case(&disk);
}

impl EncryptingDisk {
    /// Creates an empty encrypted directory.
    pub fn encrypted_dir(&self, name: &str) {
        self.try_encrypted_dir(name).unwrap();
    }

    fn try_encrypted_dir(&self, name: &str) -> io::Result<()> {
        let dir = self.root.join(name);
        fs::create_dir(&dir)?;
        // Version 2, AES-256-XTS for contents, AES-256-CTS for names, and no flags.
        let mut policy = [&[2, 1, 4, 0, 0, 0, 0, 0][..], &self.key_id].concat();
        control(&dir, SET_POLICY, &mut policy)
    }

    /// Removes the key. No encrypted file may be open.
    pub fn lock(&self) {
        let mut argument = [0; 64];
        argument[..4].copy_from_slice(&BY_IDENTIFIER.to_ne_bytes());
        argument[8..24].copy_from_slice(&self.key_id);
        control(&self.root, REMOVE_KEY, &mut argument).unwrap();
        assert_eq!(argument[40..44], [0; 4], "some files are still unlocked");
    }

    pub fn unlock(&self) {
        add_key(&self.root).unwrap();
    }

    /// The files on the disk in which `secret` can be read now.
    pub fn files_with(&self, secret: &str) -> Vec<PathBuf> {
        let has_secret = |path: &PathBuf| {
            let bytes = fs::read(path).unwrap_or_default();
            bytes.windows(secret.len()).any(|part| part == secret.as_bytes())
        };
        crate::tree(&self.root).into_iter().filter(has_secret).collect()
    }
}

/// Returns the key's identifier.
fn add_key(root: &Path) -> io::Result<[u8; 16]> {
    let mut argument = [0; 80 + KEY.len()];
    argument[..4].copy_from_slice(&BY_IDENTIFIER.to_ne_bytes());
    argument[40..44].copy_from_slice(&(KEY.len() as u32).to_ne_bytes());
    argument[80..].copy_from_slice(&KEY);
    control(root, ADD_KEY, &mut argument)?;
    Ok(argument[8..24].try_into().unwrap())
}

fn control(path: &Path, request: u32, argument: &mut [u8]) -> io::Result<()> {
    let file = File::open(path)?;
    // SAFETY: the descriptor is open, and each caller passes the whole struct of its request.
    match unsafe { libc::ioctl(file.as_raw_fd(), request as _, argument.as_mut_ptr()) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
