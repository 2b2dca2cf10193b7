//! The golden directories in `tests/releases`, which `scripts/releases/run.sh` wrote with the
//! earlier releases.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::copy_tree;

/// A golden directory or listing of the release that writes this format.
pub fn golden(format: u8, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../releases/format-{format}/{name}"))
}

/// A copy of a golden directory, and the temporary directory that contains it.
pub fn copy_of(format: u8, name: &str) -> (TempDir, PathBuf) {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("log");
    copy_tree(&golden(format, name), &dir);
    (parent, dir)
}

/// A copy of the logs, replicas and archives of `release` whose names start with one of `names`.
pub fn copies(release: u8, names: &[&str]) -> TempDir {
    let all = golden(2, &format!("../copies-{release}"));
    let root = tempfile::tempdir().unwrap();
    let is_wanted = |file: &String| names.iter().any(|name| file.starts_with(name));
    for file in crate::files(&all).into_iter().filter(is_wanted) {
        copy_tree(&all.join(&file), &root.path().join(file));
    }
    root
}

/// The path of the segment that begins with `first_seq`.
pub fn segment(dir: &Path, first_seq: u64) -> PathBuf {
    dir.join(format!("wal-{first_seq:020}.seg"))
}

/// Changes the bytes of a file.
pub fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    // `fs::write` would empty the file for a moment, which an open log may notice.
    let mut file = fs::File::options().write(true).open(path).unwrap();
    file.write_all(&bytes).unwrap();
    file.set_len(bytes.len() as u64).unwrap();
}
