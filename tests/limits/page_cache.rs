//! The page cache: what an open or a tail may take from it, and the eviction of a recycled segment.

use ringwal::Durability;
use support::usage::proc_number;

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

/// A thin volume: its image is in a tmpfs, which stands for the pool.
const THIN_EXT4: &str = "mkdir \"$IMAGE.pool\" && mount -t tmpfs -o size=41m pool \"$IMAGE.pool\" \
    && ln -s \"$IMAGE.pool/image\" \"$IMAGE\" && truncate -s 40M \"$IMAGE\" \
    && mkfs.ext4 -q -b 4096 \"$IMAGE\" && fallocate -l 40M \"$IMAGE\"";

pub(crate) fn shell(script: &str) {
    assert!(Command::new("sh").args(["-c", script]).status().unwrap().success(), "{script}");
}

pub(crate) fn remount(options: &str) {
    shell(&format!("umount \"$DISK\" && mount -o {options} \"$IMAGE\" \"$DISK\""));
}

/// Makes the writes to the next blocks of the log's only segment fail, until the returned file is
/// removed. A loop device may report a write as complete if its first block succeeds.
fn exhaust_pool(log: &Log) -> PathBuf {
    let image = fs::canonicalize(std::env::var_os("IMAGE").unwrap()).unwrap();
    let header = &fs::read(&segments(log.dir())[0]).unwrap()[..64];
    let block = fs::read(&image).unwrap().chunks(4096).position(|it| it.starts_with(header));
    let used_bytes = log.segments()[0].bytes.next_multiple_of(log.backend().unit_bytes);
    let offset = block.unwrap() as u64 * 4096 + used_bytes;
    shell(&format!("fallocate -p -o {offset} -l 128K \"$IMAGE\""));
    fill(&image)
}

// Checks promise 5.
#[test]
fn an_open_takes_no_record_from_the_mapped_pages_of_a_failed_writeback() {
    let case: Case = |dir, backend| {
        // The larger segment is read ahead.
        for (level, bytes) in [(Durability::Written, 8 << 20), (Durability::Synced, 1 << 20)] {
            let builder = builder(dir, backend).durability(level).direct_io(false);
            let builder = builder.segment_bytes(bytes).first_segment_bytes(bytes);
            let builder = builder.spare_segments(0).preallocate(Some(Blocks::Written));
            let log = builder.clone().open().unwrap();
            log.at(Durability::Synced).append(record(1)).unwrap();
            let filler = exhaust_pool(&log);
            let appended = (2..30).try_for_each(|seq| log.append(record(seq)).map(drop));
            if appended.and_then(|()| log.flush()).is_ok() {
                return skip("no writeback has failed");
            }
            let mapping = resource::Mapping::new(&segments(dir)[0], 512 << 10);
            log.close().unwrap_err();
            fs::remove_file(filler).unwrap();

            let again = builder.clone().open().unwrap();
            again.at(Durability::Synced).append("later").unwrap();
            let records = support::contents(&again);
            drop((log, again, mapping));
            remount("loop");
            assert!(support::contents(&builder.open().unwrap()) == records, "{level:?}");
            fs::remove_dir_all(dir).unwrap();
        }
    };
    let test = "an_open_takes_no_record_from_the_mapped_pages_of_a_failed_writeback";
    run_case(test, case, Some(THIN_EXT4));
}

#[test]
fn a_log_opens_after_a_failed_writeback_at_the_latest_with_the_advised_mount() {
    let case: Case = |dir, backend| {
        let builder = builder(dir, backend).durability(Durability::Written).spare_segments(0);
        let builder = builder.segment_bytes(2 << 20).first_segment_bytes(2 << 20);
        let log = builder.clone().preallocate(Some(Blocks::Reserved)).open().unwrap();
        // A small batch would write zeros to the following blocks.
        log.at(Durability::Synced).append(vec![1; 200_000]).unwrap();
        let filler = exhaust_pool(&log);
        if log.at(Durability::Synced).append(vec![2; 400_000]).is_ok() {
            return skip("no writeback has failed");
        }
        log.close().unwrap_err();
        drop(log);
        fs::remove_file(filler).unwrap();
        // Only some kernels fail this open.
        if let Err(error) = builder.clone().open() {
            assert_names(&error, dir, "mount the file system again or reboot");
            remount("loop");
        }
        assert!(support::contents(&builder.open().unwrap()) == [vec![1; 200_000]]);
    };
    let test = "a_log_opens_after_a_failed_writeback_at_the_latest_with_the_advised_mount";
    run_case(test, case, Some(THIN_EXT4));
}

#[test]
fn an_open_reads_only_the_last_segment_from_the_disk_if_all_are_cached() {
    let case: Case = |dir, backend| {
        // Each background sync pads a block, so the segments would differ in length.
        let builder = builder(dir, backend).durability(Durability::Written).sync_after(None);
        let builder = builder.segment_bytes(6 << 20).first_segment_bytes(6 << 20).spare_segments(0);
        let log = builder.clone().open().unwrap();
        for _ in 0..4 {
            append(&log, 500);
            log.rotate().unwrap();
        }
        log.close().unwrap();
        let lengths: Vec<_> = segments(dir).iter().map(|it| it.metadata().unwrap().len()).collect();
        let segment_bytes = lengths[0];
        assert_eq!(lengths, [segment_bytes; 4]);
        let read_bytes = || proc_number(std::process::id(), "io", "read_bytes:");
        let segments_read = || {
            let before = read_bytes()?;
            builder.clone().open().unwrap().close().unwrap();
            Some((read_bytes()? - before) / segment_bytes)
        };
        let Some(mut warm) = segments_read() else { return skip("no I/O counters") };
        // The kernel may evict a page at any time, and some hosts do so after a few idle seconds.
        for _ in 0..10 {
            if warm <= 1 {
                break;
            }
            for segment in segments(dir) {
                fs::read(segment).unwrap();
            }
            warm = segments_read().unwrap();
        }
        assert_eq!(warm, 1);
        support::evict(dir);
        // The first cold open leaves the cache cold.
        assert_eq!([segments_read(), segments_read()], [Some(4); 2]);
    };
    let test = "an_open_reads_only_the_last_segment_from_the_disk_if_all_are_cached";
    run_case(test, case, Some("mkfs.ext4 -q -b 4096 \"$IMAGE\" 64M"));
}

#[test]
fn a_tail_on_fuse_reads_its_backlog_from_the_server_once() {
    let case: Case = |dir, backend| {
        let below = dir.with_extension("below");
        fs::create_dir(&below).and_then(|()| fs::create_dir(dir)).unwrap();
        let Ok(mut server) = Command::new("bindfs").arg("-f").args([&below, dir]).spawn() else {
            return skip("no bindfs");
        };
        fs::write(below.join("mounted"), "").unwrap();
        let is_mounted = || dir.join("mounted").exists();
        support::poll_until(|| is_mounted() || server.try_wait().unwrap().is_some());
        if !is_mounted() {
            return skip("no FUSE");
        }
        let backlog_bytes = 600 * RECORD_BYTES as u64;
        let read_bytes = || proc_number(server.id(), "io", "rchar:");
        let measured = std::panic::catch_unwind(|| {
            let builder = builder(&dir.join("log"), backend).spare_segments(0);
            let builder = builder.segment_bytes(7 << 20).first_segment_bytes(7 << 20);
            let log = builder.durability(Durability::Written).open().unwrap();
            append(&log, 600);
            log.rotate().unwrap();
            log.append("small").and_then(|_| log.flush()).unwrap();
            let before = read_bytes()?;
            for record in log.tail(ringwal::TailFrom::First).unwrap().take(600) {
                // Pacing lasts only while appends run.
                log.append(record.unwrap().seq().to_string()).unwrap();
            }
            Some(read_bytes()? - before)
        });
        server.kill().and_then(|()| server.wait()).unwrap();
        let Some(bytes) = measured.unwrap() else { return skip("no I/O counters") };
        assert!(bytes < backlog_bytes * 3 / 2, "{bytes} of {backlog_bytes}");
    };
    run_case("a_tail_on_fuse_reads_its_backlog_from_the_server_once", case, Some(EXT4));
}
