//! The eviction of a recycled segment from the page cache.

use super::*;

/// Frees each segment as soon as it is sealed, so that the later ones are recycled files.
fn recycle(log: &Log, after_each_append: impl Fn()) -> Result<(), Error> {
    for _ in 0..16 {
        let seq = log.append(vec![7; 100_001])?;
        after_each_append();
        log.truncate_before(seq)?;
    }
    assert!(log.metrics().spares_recycled > 0);
    Ok(())
}

#[test]
fn a_recycled_segment_has_no_cached_page() {
    let test = "a_recycled_segment_has_no_cached_page";
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path(), BackendKind::Auto).open().unwrap();
    let cached_pages = || {
        let active = support::files(dir.path()).into_iter().rfind(|it| it.ends_with(".seg"));
        resource::cached_pages(&dir.path().join(active.unwrap()))
    };
    append(&log, 1);
    match cached_pages() {
        Ok(0) if log.backend().direct_io && log.backend().fill => {}
        Ok(_) => return support::skipped!("{test}: no direct I/O or no recycling here"),
        Err(error) => return support::skipped!("{test}: no cachestat: {error}"),
    }
    recycle(&log, || assert_eq!(cached_pages().unwrap(), 0)).unwrap();
}

#[cfg(target_arch = "x86_64")]
#[test]
fn a_failed_writeback_poisons_the_log_and_a_forbidden_one_does_not() {
    let case: Case = |dir, backend| {
        if !preallocates(dir) {
            return;
        }
        // The newest filter decides.
        for errno in [libc::EPERM, libc::EIO] {
            let action = libc::SECCOMP_RET_ERRNO | errno as u32;
            if let Err(error) = resource::filter_call(libc::SYS_sync_file_range, action) {
                return skip(format!("no system call filter: {error}"));
            }
            let result = recycle(&builder(dir, backend).open().unwrap(), || ());
            if errno == libc::EIO {
                assert_names(&result.unwrap_err(), dir, "os error 5");
            } else {
                result.unwrap();
            }
        }
    };
    run_case("a_failed_writeback_poisons_the_log_and_a_forbidden_one_does_not", case, None);
}
