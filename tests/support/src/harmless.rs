//! The entries that file systems and tools put in a directory, and beside which a log may begin.

use std::fs;
use std::path::Path;

const FILES: [&str; 6] = [
    ".DS_Store",
    ".gitignore",
    ".gitkeep",
    ".snapshot/hourly/state",
    ".stfolder/marker.txt",
    "lost+found/#12",
];

/// Creates all of them in `dir`, and `dir` itself if it is missing.
pub fn create(dir: &Path) {
    for name in FILES {
        let path = dir.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, name).unwrap();
    }
}

/// Asserts that `dir` still has what [`create`] has put there.
#[track_caller]
pub fn assert_intact(dir: &Path) {
    for name in FILES {
        assert_eq!(fs::read_to_string(dir.join(name)).ok().as_deref(), Some(name), "{dir:?}");
    }
}
