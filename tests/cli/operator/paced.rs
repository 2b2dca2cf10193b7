//! The commands beside a writer. Their system calls show whether they are paced.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, SystemTime};

use ringwal::{Durability, Log};
use tempfile::TempDir;

use crate::command::{assert_exit, memory_dir, new_dir, stderr};
use crate::container::can_run;

const RINGWAL: &str = env!("CARGO_BIN_EXE_ringwal");
const HOUR: Duration = Duration::from_secs(3600);

/// The first piece of a job has 64 KiB. These match the calls that transfer it.
const PREFETCHED: [&str; 2] = ["fadvise64(", ", 65536, POSIX_FADV_WILLNEED"];
const READ_DIRECTLY: [&str; 2] = [".seg>, ", ", 65536, 0)"];
const WRITTEN_BACK: [&str; 2] = ["sync_file_range(", "WAIT_AFTER"];

/// A directory with the open log `log` of 5 MB.
struct Site {
    log: Log,
    newest: PathBuf,
    root: TempDir,
}

impl Site {
    fn new(test: &str) -> Option<Site> {
        if !can_run(test, Command::new("strace").args(["-o", "/dev/null", "true"])) {
            return None;
        }
        let (root, _) = new_dir();
        let log = Log::builder(root.path().join("log")).segment_bytes(4 << 20);
        let log = log.first_segment_bytes(4 << 20).open().unwrap();
        if ["fuse", "nfs", "smb", "cifs", "9p"].contains(&&*log.backend().filesystem) {
            support::skipped!("{test}: nothing is paced on a file server");
            return None;
        }
        for _ in 0..64 {
            log.at(Durability::Written).append([b'x'; 80_000]).unwrap();
        }
        log.rotate().unwrap();
        let last = log.append("last").unwrap();
        // This shows other processes that every record is durable.
        log.checkpoint(last, "").unwrap();
        let newest = log.dir().join(format!("wal-{:020}.seg", last.get()));
        Some(Site { log, newest, root })
    }

    /// Sets the time of the last append, so that the speed of this machine does not matter.
    fn appended_at(&self, time: SystemTime) {
        File::open(&self.newest).unwrap().set_modified(time).unwrap();
    }

    /// Runs the command into a file, with these options of strace. Returns its result and calls.
    fn trace(&self, options: &[&str], command: &str) -> (Output, String) {
        let calls = self.root.path().join("calls");
        let mut strace = Command::new("strace");
        strace.args(["-fy", "-s0", "-e", "trace=fadvise64,pread64,sync_file_range", "-o"]);
        strace.arg(&calls).args(options).arg(RINGWAL).current_dir(self.root.path());
        strace.args(command.split(' ').map(|word| if word == "ringwal" { RINGWAL } else { word }));
        strace.stdout(File::create(self.root.path().join("out")).unwrap());
        (strace.output().unwrap(), fs::read_to_string(calls).unwrap())
    }

    fn copy(&self) -> PathBuf {
        self.root.path().join("copy")
    }
}

fn remove(dir: &Path) {
    if dir.try_exists().unwrap() {
        fs::remove_dir_all(dir).unwrap();
    }
}

#[test]
fn each_command_is_paced_beside_appends_and_none_without_them() {
    let Some(site) = Site::new("each_command_is_paced") else { return };
    // Usually another file system, which may be on the same disk for all that a copy knows.
    let other = memory_dir();
    let backup_to_other = format!("backup log {}", other.path().join("copy").display());
    let commands: [(&str, &[[&str; 2]]); 14] = [
        ("verify log", &[READ_DIRECTLY]),
        ("verify log --rate 10GiB", &[READ_DIRECTLY]),
        ("inspect log --damage", &[READ_DIRECTLY]),
        ("repair log --from log --dry-run", &[READ_DIRECTLY]),
        ("inspect log --stats", &[PREFETCHED]),
        ("dump log", &[PREFETCHED, WRITTEN_BACK]),
        ("dump log --reverse", &[WRITTEN_BACK]),
        ("export log", &[PREFETCHED, WRITTEN_BACK]),
        ("tail log --from first", &[PREFETCHED, WRITTEN_BACK]),
        ("tail log --consumer copy --output audit", &[PREFETCHED, WRITTEN_BACK]),
        (&backup_to_other, &[PREFETCHED, WRITTEN_BACK]),
        ("follow copy --name copy --once -- ringwal ship log", &[PREFETCHED]),
        ("backup log copy", &[PREFETCHED, WRITTEN_BACK]),
        ("salvage log --to copy", &[PREFETCHED, READ_DIRECTLY, WRITTEN_BACK]),
    ];
    let check = |is_paced: bool| {
        for (command, pieces) in commands {
            let (output, calls) = site.trace(&[], command);
            assert_exit(&output, 0);
            for piece in pieces {
                let is_piece = |call: &str| piece.iter().all(|part| call.contains(part));
                assert_eq!(calls.lines().any(is_piece), is_paced, "{command}: {piece:?}");
            }
            if *pieces == [READ_DIRECTLY] {
                assert!(!calls.contains(PREFETCHED[1]), "{command} has prefetched");
            }
            remove(&site.copy());
            remove(&other.path().join("copy"));
            if command.starts_with("follow") || command.contains("--consumer") {
                site.log.consumers().remove("copy").unwrap();
            }
        }
    };
    site.appended_at(SystemTime::now() + HOUR);
    check(true);
    site.appended_at(SystemTime::now() - HOUR);
    check(false);
}

#[test]
fn a_copy_fails_with_the_error_of_a_writeback_that_its_sync_would_not_repeat() {
    let Some(site) = Site::new("a_copy_fails_with_the_error_of_a_writeback") else { return };
    site.appended_at(SystemTime::now() + HOUR);
    for command in ["backup log copy", "salvage log --to copy"] {
        let (output, _) = site.trace(&["-e", "inject=sync_file_range:error=EIO:when=2"], command);
        assert_exit(&output, 1);
        assert!(String::from_utf8_lossy(&output.stderr).contains("Input/output error"));
        assert!(!site.copy().try_exists().unwrap(), "{command}");
    }
}

#[test]
fn an_output_fails_with_the_error_of_a_writeback_and_commits_nothing() {
    let Some(site) = Site::new("an_output_fails_with_the_error_of_a_writeback") else { return };
    let fails = |command: &str| {
        site.appended_at(SystemTime::now() + HOUR);
        let (output, _) = site.trace(&["-e", "inject=sync_file_range:error=EIO:when=1"], command);
        assert_exit(&output, 1);
        assert!(stderr(&output).contains("Input/output error"), "{command}: {}", stderr(&output));
    };
    for command in ["dump log", "export log", "tail log --from first"] {
        fails(command);
    }
    // The second time, the write is that of the records before one that stops the command.
    for first in [1, 64] {
        if first == 64 {
            let last = site.log.append("two\nlines").unwrap();
            site.log.checkpoint(last, "").unwrap();
        }
        for option in ["--commit-on-read", "--output audit"] {
            let set = format!("consumers log --set audit --from {first}");
            assert_exit(&site.trace(&[], &set).0, 0);
            fails(&format!("tail log --consumer audit {option}"));
            let committed = site.log.consumers().list().unwrap()[0].committed.unwrap();
            assert_eq!(committed.seq().get(), first - 1, "{option}");
            site.log.consumers().remove("audit").unwrap();
        }
        assert_eq!(fs::metadata(site.root.path().join("audit")).unwrap().len(), 0);
    }
}

#[test]
fn a_reader_that_goes_backwards_waits_only_for_pieces_that_it_has_not_read() {
    let Some(site) = Site::new("a_reader_that_goes_backwards") else { return };
    site.appended_at(SystemTime::now() + HOUR);
    let (_, calls) = site.trace(&[], "dump log --reverse");
    let mut reads = Vec::new();
    let mut pieces = 0;
    for call in calls.lines().filter(|call| call.contains("wal-00000000000000000001.seg")) {
        let numbers = call.split([',', ')']).filter_map(|word| word.trim().parse::<u64>().ok());
        // Shorter transfers are those of headers and of a search.
        match Vec::from_iter(numbers)[..] {
            [bytes @ (32_768..), offset] if call.contains("pread64") => {
                reads.push(offset..offset + bytes);
            }
            [offset, bytes @ (32_768..)] if call.contains("WILLNEED") => {
                let is_read = reads.iter().any(|read| read.contains(&(offset + bytes - 1)));
                assert!(!is_read, "{call}\n{calls}");
                pieces += 1;
            }
            _ => {}
        }
    }
    assert!(pieces > 1 && reads.len() > 1, "{calls}");
}
