//! The process around a log: closed standard streams, a changed view of paths, and limits on
//! threads and locked memory.

use std::os::unix::fs::PermissionsExt;

use ringwal::{Strategy, TailFrom};

use super::*;
use crate::resource::{ClosedStreams, take_read_lease};

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

/// Makes `dir` a working directory that every user may write to.
pub(crate) fn enter(dir: &Path) {
    fs::create_dir_all(dir).unwrap();
    set_mode(dir, 0o777);
    std::env::set_current_dir(dir).unwrap();
}

/// Appends across a rotation, reads, truncates and writes a checkpoint.
fn exercise(log: &Log) {
    append(log, 30);
    log.truncate_after(log.durable_seq().prev()).unwrap();
    log.checkpoint(Seq::FIRST, b"one").unwrap();
    append(log, 1);
    assert_content(log, log.durable_seq());
}

#[test]
fn no_descriptor_of_a_log_becomes_a_standard_stream() {
    run_case("no_descriptor_of_a_log_becomes_a_standard_stream", streams_closed, None);
}

fn streams_closed(dir: &Path, backend: BackendKind) {
    /// Runs `step` with descriptors 0 to 2 closed, and checks what they are afterwards.
    fn checked<T>(what: &str, step: impl FnOnce() -> T) -> T {
        let closed = ClosedStreams::new();
        let kept = step();
        let streams = [0, 1, 2].map(|fd| fs::read_link(format!("/proc/self/fd/{fd}")).ok());
        drop(closed);
        let is_harmless = |target: &PathBuf| target == Path::new("/dev/null");
        assert!(streams.iter().flatten().all(is_harmless), "{what}: {streams:?}");
        kept
    }
    // Without spares, no background thread opens a file between two steps.
    let builder = || builder(dir, backend).spare_segments(0);
    let log = checked("open", || builder().open()).unwrap();
    checked("rotate", || append(&log, 30));
    checked("read", || support::contents(&log));
    checked("read only", || builder().read_only()).unwrap();
    checked("follow", || builder().tail(TailFrom::First)).unwrap();
    #[cfg(feature = "datawal")]
    checked("lock", || ringwal::datawal::lock::DirLock::acquire(&dir.with_extension("d"))).unwrap();
    log.close().unwrap();
    assert_goes_on(dir, backend, Seq::new(30));
}

#[test]
fn a_relative_path_works_below_a_directory_that_is_closed_to_the_user() {
    let test = "a_relative_path_works_below_a_directory_that_is_closed_to_the_user";
    run_case(test, ancestor_closed, None);
}

fn ancestor_closed(dir: &Path, backend: BackendKind) {
    enter(&dir.join("work"));
    let closed = fs::File::open(dir).unwrap();
    set_mode(dir, 0);
    become_nobody();
    let path = Path::new("data/log");
    let log = builder(path, backend).open().unwrap();
    exercise(&log);
    assert_eq!(Log::builder(path).read_only().unwrap().count(), 30);
    log.backup_to("backup").unwrap();
    std::env::set_current_dir("/").unwrap();
    exercise(&log);
    log.close().unwrap();
    // Lets the owner remove it. Root needs no permission, and `nobody` cannot grant it.
    let _not_the_owner = closed.set_permissions(fs::Permissions::from_mode(0o755));
}

#[test]
fn a_log_survives_losing_access_to_its_path_and_still_detects_a_replacement() {
    let test = "a_log_survives_losing_access_to_its_path_and_still_detects_a_replacement";
    run_case(test, access_lost, None);
}

fn access_lost(dir: &Path, backend: BackendKind) {
    enter(dir);
    become_nobody();
    fs::create_dir_all("outer/inner").unwrap();
    let Ok(path) = fs::canonicalize("outer/inner").map(|inner| inner.join("log")) else {
        return skip(format!("another user cannot reach {}", dir.display()));
    };
    let log = builder(&path, backend).open().unwrap();
    std::env::set_current_dir("outer/inner").unwrap();
    set_mode(&dir.join("outer"), 0);
    exercise(&log);
    fs::rename("log", "away").unwrap();
    fs::create_dir("log").unwrap();
    let error = append_until_refused(&log);
    set_mode(&dir.join("outer"), 0o755);
    assert_names(&error, &path, "another directory is there now");
}

#[test]
fn a_history_without_permissions_stops_a_writer_and_keeps_its_epochs() {
    let test = "a_history_without_permissions_stops_a_writer_and_keeps_its_epochs";
    run_case(test, history_closed, None);
}

fn history_closed(dir: &Path, backend: BackendKind) {
    enter(dir);
    become_nobody();
    let builder = || builder(Path::new("log"), backend);
    let history = Path::new("log/history");
    builder().open().unwrap().append("one").unwrap();
    for (opens, mode) in [(2, 0), (3, 0o400)] {
        set_mode(history, mode);
        let refused = builder().open().unwrap_err().to_string();
        assert!(refused.contains("history") && refused.contains("of `state`"), "{refused}");
        assert_eq!(builder().verify().unwrap().records, opens as u64 - 1);
        set_mode(history, 0o600);
        let log = builder().open().unwrap();
        assert_eq!(log.consumers().history().unwrap().epochs().len(), opens);
        log.append("more").unwrap();
    }

    let log = builder().open().unwrap();
    log.append("last").unwrap();
    set_mode(history, 0);
    log.truncate_after(Seq::new(3)).unwrap_err();
    set_mode(history, 0o600);
    log.truncate_after(Seq::new(3)).unwrap();
    assert_eq!(log.consumers().history().unwrap().epochs().len(), 5);
}

#[test]
fn a_log_survives_a_chroot_and_still_detects_a_rename() {
    run_case("a_log_survives_a_chroot_and_still_detects_a_rename", root_changed, None);
}

fn root_changed(dir: &Path, backend: BackendKind) {
    enter(dir);
    let [outside, inside] = ["outside", "inside"].map(|name| dir.join(name));
    let logs = [&outside, &inside].map(|path| builder(path, backend).open().unwrap());
    if let Err(error) = std::os::unix::fs::chroot(&inside) {
        return skip(format!("chroot needs root: {error}"));
    }
    logs.iter().for_each(exercise);
    // The working directory is still outside of the new root.
    fs::rename("outside", "away").unwrap();
    assert_names(&append_until_refused(&logs[0]), &outside, "No such file or directory");
    logs[1].close().unwrap();
}

#[test]
fn a_relative_path_survives_a_rename_of_the_working_directory() {
    let test = "a_relative_path_survives_a_rename_of_the_working_directory";
    run_case(test, working_directory_renamed, None);
}

fn working_directory_renamed(dir: &Path, backend: BackendKind) {
    enter(dir);
    let log = builder(Path::new("log"), backend).open().unwrap();
    fs::rename(dir, dir.with_extension("new")).unwrap();
    exercise(&log);
    log.close().unwrap();
}

#[cfg(feature = "datawal")]
#[test]
fn a_datawal_log_scans_its_own_directory_after_a_chdir() {
    run_case("a_datawal_log_scans_its_own_directory_after_a_chdir", datawal_after_chdir, None);
}

#[cfg(feature = "datawal")]
fn datawal_after_chdir(dir: &Path, _backend: BackendKind) {
    enter(dir);
    let mut log = ringwal::datawal::RecordLog::open(Path::new("log")).unwrap();
    log.append(b"one").unwrap();
    log.fsync().unwrap();
    enter(&dir.join("elsewhere"));
    // A poisoned log scans its files instead of using its own reader.
    ignore_file_size_signal();
    Limit::FileBytes.set(Some(1));
    assert!(log.append(b"two").is_err());
    assert_eq!(log.scan_iter().unwrap().map(Result::unwrap).count(), 1);
}

#[test]
fn at_the_thread_limit_commits_succeed() {
    run_case("at_the_thread_limit_commits_succeed", no_threads, None);
}

/// A write that extends a file needs a kernel worker thread, and so does every sync in a ring.
fn no_threads(dir: &Path, backend: BackendKind) {
    enter(dir);
    become_nobody();
    let path = Path::new("log");
    let builder = builder(path, backend).preallocate(Some(Blocks::AsTheyCome)).inline(false);
    let log = builder.strategy(Some(Strategy::WriteThenSync)).open().unwrap();
    Limit::Threads.set(Some(1));
    append(&log, 5);
    log.close().unwrap();
    Limit::Threads.set(None);
    assert_goes_on(path, backend, Seq::new(5));
}

#[test]
fn a_log_runs_at_the_limit_of_locked_memory() {
    let test = "a_log_runs_at_the_limit_of_locked_memory";
    run_case(test, little_locked_memory, None);
}

fn little_locked_memory(dir: &Path, backend: BackendKind) {
    if backend == BackendKind::Std {
        return; // Only the process that is started for io_uring has something to check.
    }
    enter(dir);
    become_nobody();
    Limit::LockedBytes.set(Some(4096));
    let log = builder(Path::new("log"), BackendKind::Auto).open().unwrap();
    append(&log, 1);
    // Only some kernel versions count rings as locked memory.
    let report = log.backend().to_string();
    assert!(log.backend().kind == backend || report.contains("LimitMEMLOCK"), "{report}");
}

#[test]
fn a_lease_on_a_segment_only_delays_a_truncation() {
    run_case("a_lease_on_a_segment_only_delays_a_truncation", segment_leased, None);
}

/// Samba and the NFS server take such leases for their clients.
fn segment_leased(dir: &Path, backend: BackendKind) {
    append(&builder(dir, backend).open().unwrap(), 10);
    let log = builder(dir, backend).open().unwrap();
    let holder = match take_read_lease(&segments(dir)[0]) {
        Ok(holder) => holder,
        Err(error) => return skip(format!("no lease: {error}")),
    };
    log.truncate_after(Seq::new(2)).unwrap();
    holder.join().unwrap();
    append(&log, 1);
    assert_content(&log, Seq::new(3));
}

#[test]
fn a_read_only_segment_refuses_a_cut_and_the_log_goes_on() {
    run_case("a_read_only_segment_refuses_a_cut_and_the_log_goes_on", segment_read_only, None);
}

fn segment_read_only(dir: &Path, backend: BackendKind) {
    enter(dir);
    become_nobody();
    let path = Path::new("log");
    append(&builder(path, backend).open().unwrap(), 10);
    let log = builder(path, backend).open().unwrap();
    set_mode(&segments(path)[0], 0o444);
    assert_names(&log.truncate_after(Seq::new(2)).unwrap_err(), path, "Permission denied");
    append(&log, 1);
    assert_content(&log, Seq::new(11));
}

#[test]
fn an_idle_log_is_not_counted_as_io_wait() {
    run_case("an_idle_log_is_not_counted_as_io_wait", idle, None);
}

/// The kernel has no I/O wait flag per thread to read, so this checks the call that it sleeps in.
fn idle(dir: &Path, backend: BackendKind) {
    const NO_IOWAIT: u64 = 1 << 7;
    let log = builder(dir, backend).inline(false).open().unwrap();
    append(&log, 1);
    let tasks = fs::read_dir("/proc/self/task").unwrap().map(|task| task.unwrap().path());
    let is_ring =
        |task: &PathBuf| fs::read(task.join("comm")).is_ok_and(|n| n == b"ringwal-ring\n");
    let ring = tasks.into_iter().find(is_ring).unwrap();
    let start = Instant::now();
    loop {
        let call = match fs::read_to_string(ring.join("syscall")) {
            Ok(call) => call,
            Err(error) => return skip(format!("/proc shows no system call: {error}")),
        };
        let words: Vec<&str> = call.split(' ').collect();
        let flags = || u64::from_str_radix(words[4].trim_start_matches("0x"), 16).unwrap();
        match words[0].parse() {
            Ok(libc::SYS_futex) => return,
            Ok(libc::SYS_io_uring_enter) if flags() & NO_IOWAIT != 0 => return,
            _ => assert!(start.elapsed() < Duration::from_secs(20), "it sleeps in {call}"),
        }
        std::thread::yield_now();
    }
}
