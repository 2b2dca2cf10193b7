//! The threads and the memory with which recovery reads ahead.

use super::*;

/// A number from the status of this process.
pub(crate) fn status(key: &str) -> u64 {
    let text = fs::read_to_string("/proc/self/status").unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(key)).unwrap();
    line.split_whitespace().next().unwrap().parse().unwrap()
}

/// A log with records of a little less than 1 MiB. All but the first are in one segment.
fn make(dir: &Path, records: u8) {
    let builder = Log::builder(dir).backend(BackendKind::Std);
    let log = builder.preallocate(Some(Blocks::AsTheyCome)).open().unwrap();
    for seq in 1..=records {
        drop(log.submit(vec![seq; 1_000_000]).unwrap());
        if seq == 1 {
            log.rotate().unwrap();
        }
    }
    log.close().unwrap();
}

/// Replays a log, and returns the number of threads that were started for its second segment.
fn readers(dir: &Path, records: u8, threads_max: Option<u64>) -> u64 {
    // A thread is still counted for a moment after it was joined.
    let ids = || fs::read_dir("/proc/self/task").unwrap().map(|it| it.unwrap().file_name());
    let mut before = Vec::new();
    let mut threads = 0;
    let mut shown = 0;
    support::evict(dir);
    let opened = builder(dir, BackendKind::Std).open_replaying(|_, bytes| {
        shown += 1;
        if shown == 1 {
            before.extend(ids());
            Limit::Threads.set(threads_max);
        } else if shown == 2 {
            threads = ids().filter(|id| !before.contains(id)).count() as u64;
            Limit::Threads.set(None);
        }
        assert!(bytes == vec![shown; 1_000_000], "record {shown}");
        Ok(())
    });
    opened.unwrap().close().unwrap();
    assert_eq!(shown, records);
    threads
}

#[test]
fn only_a_large_log_without_limits_is_read_ahead_with_more_memory() {
    let test = "only_a_large_log_without_limits_is_read_ahead_with_more_memory";
    let Some(parent) = subprocess::own_dir() else {
        return subprocess::run(test, &tempfile::tempdir().unwrap(), None, &[]);
    };
    process::enter(&parent);
    become_nobody();
    let [small, large] = ["small", "large"].map(Path::new);
    make(small, 8);
    match readers(small, 8, None) {
        0 => return skip("no direct I/O"),
        threads => assert_eq!(threads, 2),
    }
    make(large, 18);

    // More attempts than a process may have at once, so each must give its turn back.
    for _ in 0..5 {
        assert_eq!(readers(large, 18, Some(1)), 0);
    }
    assert_eq!(readers(large, 18, None), 4);
    Limit::AddressBytes.set(Some((status("VmSize:") << 10) + (32 << 20)));
    assert_eq!(readers(large, 18, None), 2);
}
