//! The reasons that the help gives for each exit code, where no other test here has them.

use super::codes::{run_limited, run_plain, run_script, small};
use super::*;

use crate::command::{damage_most, segments, signal, stop_with_segments};
use ringwal::{BackendKind, Log};

const PLAIN: &str = "exec \"$@\"";

/// Waits until something exists that a running process makes.
fn wait_for(path: &Path) {
    support::poll_until(|| path.exists());
}

fn open_log(dir: &Path) -> Log {
    let log = Log::builder(dir).backend(BackendKind::Std).note_after(None).open().unwrap();
    log.append("one").unwrap();
    log
}

#[test]
fn code_0_of_a_torn_tail() {
    let torn = |parent: &Path| {
        let log = open_log(&parent.join("live"));
        let unit = log.backend().unit_bytes as usize;
        support::copy_tree(&parent.join("live"), &parent.join("log"));
        log.close().unwrap();
        let segment = segments(&parent.join("log")).remove(0);
        let mut bytes = fs::read(&segment).unwrap();
        bytes.resize(bytes.len().max(2 * unit), 0);
        bytes[unit..][..40].fill(0x5a);
        fs::write(&segment, bytes).unwrap();
    };
    run_plain(&Case::new(&["verify", "log"], 0, "torn tail"), torn);
    run_plain(&Case::new(&["dump", "log"], 0, "one\n"), torn);
    run_plain(&Case::new(&["recover", "log"], 0, "").says("torn tail"), torn);
}

#[test]
fn code_0_of_what_a_signal_ends_early() {
    let append = &["append", "log", "--generate", "1000000000", "--backend", "std"];
    run_script(&Case::new(append, 0, "").says("SIGTERM"), PLAIN, nothing, |pid, parent| {
        wait_for(&parent.join("log/state"));
        signal(pid, "-TERM");
    });
    let soak = &["soak", "--duration", "5m", "--backend", "std"];
    let soak = Case::new(soak, 0, "ended early by SIGTERM");
    run_script(&soak, PLAIN, nothing, |pid, parent| {
        wait_for(&parent.join("ringwal-soak/store/state"));
        signal(pid, "-TERM");
    });
}

#[test]
fn code_1_of_a_disk_that_fails_and_of_a_log_in_use() {
    let args = &["append", "log", "--generate", "1", "--backend", "std"];
    run_limited(&Case::new(args, 1, "").says("the file-size limit"), nothing);
    let held = |parent: &Path| open_log(&parent.join("log"));
    run_plain(&Case::new(args, 1, "").says("is in use"), held);
    run_plain(&Case::new(&["recover", "log"], 1, "").says("is in use"), held);
}

#[test]
fn code_1_of_input_that_cannot_be_read_or_is_cut() {
    let args = &["append", "log", "--backend", "std"];
    let case = Case::new(args, 1, "").says("standard input: Is a directory");
    run_script(&case, "exec \"$@\" <.", nothing, |_, _| ());
    let args = &["append", "log", "--backend", "std", "--framing", "len32"];
    let case = Case::new(args, 1, "").says("ends inside a record");
    let cut = |parent: &Path| fs::write(parent.join("input"), b"\x09\0\0\0b").unwrap();
    run_script(&case, "exec \"$@\" <input", cut, |_, _| ());
}

#[test]
fn code_1_of_a_broken_invariant_of_a_soak() {
    let args = &[
        "soak",
        "--duration",
        "5m",
        "--backend",
        "std",
        "--segment-bytes",
        "64KiB",
        "--compact-every",
        "100000000",
        "--restart-every",
        "100000000",
    ];
    let case = Case::new(args, 1, "soak of ").says("an invariant failed: ");
    run_script(&case, PLAIN, nothing, |pid, parent| {
        let store = parent.join("ringwal-soak/store");
        wait_for(&store.join("state"));
        // Not stopped before: it may be waiting for its output to be read.
        support::poll_until(|| segments(&store).len() >= 3);
        stop_with_segments(pid, &store);
        damage_most(&store, 512);
        // The comparison at the end finds it at once.
        signal(pid, "-TERM");
        signal(pid, "-CONT");
    });
}

#[test]
fn code_1_of_a_bench_that_a_signal_ends() {
    let case = Case::new(&["bench", "--secs", "600", "--threads", "1", "--size", "100"], 1, "")
        .says("stopped by SIGINT");
    run_script(&case, PLAIN, nothing, |pid, parent| {
        wait_for(&parent.join(format!("ringwal-bench-{pid}/raw/raw-direct")));
        signal(pid, "-INT");
    });
}

#[test]
fn code_2_of_a_log_that_is_another_one() {
    let missing = &["dump", "log", "--shard", "3"];
    run_plain(&Case::new(missing, 2, "").says("it has no shard 3"), small);
    let newer = |parent: &Path| {
        small(parent);
        let segment = segments(&parent.join("log")).remove(0);
        let mut bytes = fs::read(&segment).unwrap();
        bytes[4] = 9;
        bytes[48] ^= 1; // a newer version need not keep our digest
        fs::write(&segment, &bytes).unwrap();
    };
    run_plain(&Case::new(&["dump", "log"], 2, "").says("version 9"), newer);
    let store = |parent: &Path| ringwal::kv::DataWal::open(parent.join("log")).unwrap().close();
    let append = &["append", "log", "--generate", "1", "--backend", "std"];
    run_plain(&Case::new(append, 2, "").says("a key-value log"), store);
}
