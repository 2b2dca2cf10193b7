use super::*;

#[test]
fn a_process_may_open_more_descriptors_than_the_standard_streams() {
    assert!(descriptors_max().is_none_or(|most| most > 3));
}

#[cfg(target_os = "linux")]
#[test]
fn direct_alignments_are_powers_of_two_or_unknown() {
    let file = tempfile::tempfile().unwrap();
    if let Some(known) = direct_alignment(&file) {
        assert!(known.mem == 0 || known.mem.is_power_of_two());
        assert!(known.offset == 0 || known.offset.is_power_of_two());
    }
    drop_cache(&file);
}

#[cfg(target_os = "linux")]
#[test]
fn a_durable_write_is_there_and_refused_where_the_file_is_read_only() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    let file = std::fs::File::create(&path).unwrap();
    match write_durably(&file, b"here", 3) {
        Err(error) if error.kind() == std::io::ErrorKind::Unsupported => {
            return skipped!("a_durable_write_is_there: {error}");
        }
        written => written.unwrap(),
    }
    assert_eq!(std::fs::read(&path).unwrap(), b"\0\0\0here");
    let read_only = std::fs::File::open(&path).unwrap();
    assert_eq!(write_durably(&read_only, b"x", 0).unwrap_err().raw_os_error(), Some(9));
}

#[cfg(target_os = "linux")]
#[test]
fn preallocation_keeps_the_content_and_reads_as_zeros() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    std::fs::write(&path, b"here").unwrap();
    let file = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
    if preallocate(&file, 10_000).unwrap() {
        let bytes = std::fs::read(&path).unwrap();
        assert_eq!((bytes.len(), &bytes[..4]), (10_000, &b"here"[..]));
        assert!(bytes[4..].iter().all(|&byte| byte == 0));
    }
    let error = preallocate(&std::fs::File::open(&path).unwrap(), 20_000).unwrap_err();
    assert_eq!(error.raw_os_error(), Some(libc::EBADF));
}

#[cfg(target_os = "linux")]
#[test]
fn files_may_be_larger_than_memory_has_addresses_on_32_bits() {
    let dir = tempfile::tempdir().unwrap();
    let file = std::fs::File::create_new(dir.path().join("file")).unwrap();
    let at = 5 << 30;
    std::os::unix::fs::FileExt::write_all_at(&file, b"here", at).unwrap();
    assert_eq!(next_data(&file, at).unwrap(), Some(at));
    assert_eq!(next_data(&file, at + 4096).unwrap(), None);
    // No disk is this large; the error must come from the kernel.
    assert!(preallocate(&file, 1 << 60).unwrap_err().raw_os_error().is_some());
}

#[cfg(target_os = "linux")]
#[test]
fn a_watched_directory_tells_which_entry_changed_until_the_watch_ends() {
    use inotify::{WatchEvent, new_inotify, watch_dir, watch_events};
    let dir = tempfile::tempdir().unwrap();
    let events = new_inotify().unwrap();
    let watch = watch_dir(&events, dir.path()).unwrap();
    std::fs::write(dir.path().join("one"), "x").unwrap();
    let found = watch_events(&events, 30_000).unwrap();
    assert_eq!(found, [WatchEvent::Entry { watch, name: "one".into() }]);
    events.rm_watch(watch).unwrap();
    assert_eq!(watch_events(&events, 30_000).unwrap(), [WatchEvent::Changed { watch }]);
    assert!(watch_dir(&events, &dir.path().join("absent")).is_err());
}

#[cfg(all(target_os = "linux", ringwal_uring))]
#[test]
fn an_eventfd_counts() {
    use std::io::{Read, Write};
    let mut event = eventfd().unwrap();
    event.write_all(&1u64.to_le_bytes()).unwrap();
    event.write_all(&1u64.to_le_bytes()).unwrap();
    let mut bytes = [0; 8];
    event.read_exact(&mut bytes).unwrap();
    assert_ne!(bytes, [0; 8]);
}

#[cfg(target_os = "linux")]
#[test]
fn a_futex_wait_ends_on_a_changed_word_a_timeout_and_a_wake() {
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::{Duration, Instant};
    let word = AtomicU32::new(1);
    futex_wait(&word, 0, None);
    // A wait may end early, but not every time. Load only makes it longer.
    let timeout = Duration::from_millis(20);
    let lasts = |_| {
        let started = Instant::now();
        futex_wait(&word, 1, Some(timeout));
        started.elapsed() >= timeout
    };
    assert!((0..10).any(lasts), "the thread never slept until the timeout");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while word.load(Ordering::Acquire) == 1 {
                futex_wait(&word, 1, None);
            }
        });
        word.store(2, Ordering::Release);
        futex_wake(&word, u32::MAX);
    });
}

#[cfg(target_os = "linux")]
#[test]
fn a_listing_has_every_name_of_a_directory_that_needs_several_reads() {
    let dir = tempfile::tempdir().unwrap();
    let expected: Vec<String> =
        (0..400).map(|n| format!("{n:03}{}", "x".repeat(n % 250))).collect();
    for name in &expected {
        File::create(dir.path().join(name)).unwrap();
    }
    let open = File::open(dir.path()).unwrap();
    let mut names = at::list(&open).unwrap();
    names.sort();
    assert_eq!(names, expected);
    dir.close().unwrap();
    assert!(at::list(&open).unwrap().is_empty());
}
