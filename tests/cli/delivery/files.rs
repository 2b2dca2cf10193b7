//! A file at standard output gets whole records, and a consumer commits only those that it keeps.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use ringwal::{Batch, Log};
use support::poll_until;

use crate::command::{assert_exit, memory_dir, ringwal, stderr};

/// A file-size limit in blocks, which have 512 or 1,024 bytes, depending on the shell.
const LIMIT_BLOCKS: usize = 1201;

fn committed(dir: &Path) -> u64 {
    let consumers = Log::builder(dir).consumers().list().unwrap();
    consumers.first().and_then(|it| it.committed).map_or(0, |it| it.seq().get())
}

fn appending(path: &Path) -> File {
    File::options().append(true).create(true).open(path).unwrap()
}

/// Creates a log of about 2 MiB, and returns its records as lines.
fn log_of_lines(dir: &Path, line_bytes: usize) -> String {
    let mut lines = String::new();
    let mut batch = Batch::new();
    for number in 0..(2 << 20) / line_bytes + 1 {
        let record = format!("{number:08}{}", "x".repeat(line_bytes - 9));
        batch.push(&record).unwrap();
        lines += &(record + "\n");
    }
    Log::open(dir).unwrap().append(&batch).unwrap();
    lines
}

/// Runs the command into `out`, which cannot grow beyond the limit.
fn run_limited(args: &str, dir: &Path, out: File) -> Output {
    let script = format!("ulimit -f {LIMIT_BLOCKS}; exec \"$0\" {args} \"$1\"");
    let mut command = Command::new("sh");
    command.args(["-c", &script, env!("CARGO_BIN_EXE_ringwal")]).arg(dir);
    command.stdout(out).output().unwrap()
}

#[test]
fn a_consumer_commits_into_a_renamed_file_but_not_into_a_deleted_one() {
    let parent = memory_dir();
    let [dir, path, rotated] = ["log", "audit", "audit.1"].map(|it| parent.path().join(it));
    let log = Log::open(&dir).unwrap();
    let mut command =
        ringwal(&["tail", "--consumer", "audit", "--commit-on-read", "--follow"], &dir);
    let redirection = appending(&path);
    command.stdout(redirection.try_clone().unwrap()).stderr(Stdio::piped());
    log.append("one").unwrap();
    let mut child = command.spawn().unwrap();
    poll_until(|| committed(&dir) == 1);

    fs::rename(&path, &rotated).unwrap();
    log.append("two").unwrap();
    poll_until(|| committed(&dir) == 2);
    assert_eq!(fs::read_to_string(&rotated).unwrap(), "one\ntwo\n");

    fs::remove_file(&rotated).unwrap();
    log.append("three").unwrap();
    poll_until(|| child.try_wait().unwrap().is_some() || committed(&dir) == 3);
    child.kill().unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(committed(&dir), 2);
    assert_exit(&output, 1);
    assert!(stderr(&output).contains("has been deleted"), "{}", stderr(&output));

    log.close().unwrap();
    let mut again = ringwal(&["tail", "--consumer", "audit", "--commit-on-read"], &dir);
    // A restart loop passes the same file to the next run.
    assert_exit(&again.stdout(redirection).output().unwrap(), 1);
    assert_eq!(committed(&dir), 2);
    assert_exit(&again.stdout(appending(&path)).output().unwrap(), 0);
    assert_eq!(fs::read_to_string(&path).unwrap(), "three\n");
}

#[test]
fn a_failed_write_leaves_whole_records_for_the_next_run_to_follow() {
    // The longer lines take several writes, and the limit tears the first of the longest.
    for line_bytes in [1001, 400_001, 1_500_001] {
        for args in ["tail --consumer audit --commit-on-read", "tail --from first", "dump"] {
            for appends in [true, false] {
                let context = format!("{args}, {line_bytes} bytes, appending: {appends}");
                let parent = memory_dir();
                let [dir, path] = ["log", "audit"].map(|it| parent.path().join(it));
                let lines = log_of_lines(&dir, line_bytes);
                let mut out = if appends { appending(&path) } else { File::create(&path).unwrap() };
                std::io::Write::write_all(&mut out, b"earlier\n").unwrap();

                let args = format!("{args} --framing lines");
                assert_exit(&run_limited(&args, &dir, out.try_clone().unwrap()), 1);
                let left = fs::read_to_string(&path).unwrap();
                let printed = left.strip_prefix("earlier\n").unwrap();
                assert!(printed.len() % line_bytes == 0 && lines.starts_with(printed), "{context}");
                assert!(left.len() + line_bytes > LIMIT_BLOCKS * 512, "{context}");

                // The next run shares the descriptor's position, as in a loop of a shell.
                let mut again = ringwal(&["tail", "--consumer", "audit", "--commit-on-read"], &dir);
                assert_exit(&again.stdout(out).output().unwrap(), 0);
                assert!(fs::read_to_string(&path).unwrap() == left + &lines, "{context}");
            }
        }
    }
}

#[test]
fn a_torn_record_stays_with_a_warning_if_other_bytes_follow_it() {
    let parent = memory_dir();
    let [dir, path] = ["log", "audit"].map(|it| parent.path().join(it));
    log_of_lines(&dir, 1001);
    let other = "#".repeat(2 << 20);
    fs::write(&path, &other).unwrap();
    let out = File::options().write(true).open(&path).unwrap();

    let output = run_limited("tail --consumer audit --commit-on-read", &dir, out);
    assert_exit(&output, 1);
    assert!(stderr(&output).contains("an incomplete record"), "{}", stderr(&output));
    let left = fs::read_to_string(&path).unwrap();
    assert!(left.len() == other.len() && left.ends_with('#'));
}
