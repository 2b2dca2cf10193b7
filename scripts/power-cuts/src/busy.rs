//! A busy log, on a disk that another program fills from time to time.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use ringwal::Builder;
use support::crash::workload::Pressure;

/// The space that is left for the log to fill: about eleven segments.
const LEFT_BYTES: u64 = 176 << 10;

pub(crate) struct Busy;

fn filler(dir: &Path) -> PathBuf {
    dir.with_file_name("filler")
}

impl Pressure for Busy {
    fn options(&self, builder: Builder) -> Builder {
        // Without preallocation, a full disk poisons the log.
        builder.always_busy(16_384).preallocate(None)
    }

    fn fill_disk(&self, dir: &Path) -> bool {
        let file = File::create(filler(dir)).expect("the disk has space");
        let len = || file.metadata().expect("the file is open").len();
        // XFS allocates nothing for a request that is too large.
        for step_log2 in (12..29).rev() {
            let mut command = Command::new("fallocate");
            command.arg(format!("-o{}", len())).arg(format!("-l{}", 1 << step_log2));
            command.arg(filler(dir)).output().expect("fallocate is installed");
        }
        file.set_len(len() - LEFT_BYTES).and_then(|()| file.sync_all()).expect("a file can shrink");
        true
    }

    fn free_disk(&self, dir: &Path) {
        if filler(dir).exists() {
            // XFS frees the blocks of a removed file only later, so empty it first.
            File::create(filler(dir)).and_then(|it| it.sync_all()).expect("a file can shrink");
            fs::remove_file(filler(dir)).expect("the file exists");
        }
    }
}
