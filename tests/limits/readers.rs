//! Readers give back disk space and memory. Those from a `Builder` use only the log's files, as in
//! another process.

use std::assert_matches;

use ringwal::{ConsumerOptions, Durability, Retention, TailFrom};
use support::poll_until;
use support::usage::{deleted_segments, proc_number};

use super::*;

const MIB: u64 = 1 << 20;

/// Does not recycle, so that each freed segment is a deleted file.
fn open(dir: &Path) -> Log {
    let builder = builder(dir, BackendKind::Auto).recycle_segments(0);
    builder.note_after(Some(Duration::from_millis(10))).open().unwrap()
}

fn add_segments(log: &Log, count: usize) {
    for _ in 0..count {
        append(log, 2);
        log.rotate().unwrap();
    }
    log.checkpoint(log.durable_seq(), "").unwrap();
}

fn free_all(log: &Log) {
    assert_eq!(log.truncate_before(log.durable_seq().next()).unwrap().held_segments, 0);
}

fn held(dir: &Path) -> usize {
    deleted_segments(std::process::id(), dir)
}

#[test]
fn a_reader_that_is_not_called_keeps_at_most_one_freed_segment() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path());
    add_segments(&log, 4);
    let mut outliving = log.tail(TailFrom::First).unwrap();
    log.close().unwrap();
    let mut elsewhere = Log::builder(dir.path()).tail(TailFrom::First).unwrap();
    outliving.nth(4).unwrap().unwrap();
    elsewhere.nth(4).unwrap().unwrap();
    let log = open(dir.path());
    let mut own = log.consumer("own").unwrap();
    let last = own.nth(7).unwrap().unwrap();
    own.commit(last.position()).unwrap();
    free_all(&log);
    assert!(held(dir.path()) <= 2, "one for each tail");
    for mut tail in [outliving, elsewhere] {
        assert_eq!(tail.next().unwrap().unwrap().data(), record(6));
        assert!(matches!(tail.next(), Some(Err(Error::Truncated { .. }))));
    }
}

#[test]
fn waiting_readers_close_freed_segments_and_continue() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path());
    add_segments(&log, 3);
    let elsewhere = || Log::builder(dir.path());
    let mut waiting = Vec::new();
    for tail in [log.tail(TailFrom::First), elsewhere().tail(TailFrom::First)] {
        let mut tail = tail.unwrap();
        tail.nth(5).unwrap().unwrap();
        waiting.push(std::thread::spawn(move || tail.next()));
    }
    for sink in [log.consumer("own"), elsewhere().consumer("other")] {
        let mut sink = sink.unwrap();
        let last = sink.nth(5).unwrap().unwrap();
        sink.commit(last.position()).unwrap();
        waiting.push(std::thread::spawn(move || sink.next()));
    }
    free_all(&log);
    poll_until(|| held(dir.path()) == 0);
    append(&log, 1);
    for reader in waiting {
        assert_eq!(reader.join().unwrap().unwrap().unwrap().data(), record(7));
    }
}

#[test]
fn a_tail_closes_a_freed_segment_that_was_removed_after_its_last_listing() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path());
    add_segments(&log, 1);
    let path = segments(dir.path()).remove(0);
    let bytes = fs::read(&path).unwrap();
    free_all(&log);
    log.close().unwrap();
    fs::write(&path, bytes).unwrap();
    let mut tail = Log::builder(dir.path()).tail(TailFrom::First).unwrap();
    fs::remove_file(&path).unwrap();
    assert_eq!(tail.next_timeout(Duration::ZERO).unwrap(), None);
    assert_eq!(held(dir.path()), 0);
}

/// Shippers and archivers read from a feed, and do not call it while their copy is unreachable.
#[test]
fn a_feed_that_is_not_called_keeps_no_freed_segment_and_then_reports_the_gap() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path());
    add_segments(&log, 3);
    let limits = ConsumerOptions::new().lag_bytes_max(Some(1));
    let mut feeds = Vec::new();
    for consumers in [log.consumers(), Log::builder(dir.path()).consumers()] {
        for updates in 0..2 {
            let mut feed = consumers.feed(&feeds.len().to_string(), limits, None).unwrap();
            for _ in 0..updates {
                assert!(feed.next(Duration::ZERO).unwrap().batches.is_some());
            }
            feeds.push(feed);
        }
    }
    free_all(&log);
    assert_eq!(held(dir.path()), 0);
    for mut feed in feeds {
        let error = (0..3).find_map(|_| feed.next(Duration::ZERO).err()).unwrap();
        assert_matches!(error, Error::Replication(ringwal::ReplicationError::Gap { .. }));
    }
}

fn spool(dir: &Path, backend: BackendKind, bytes: u64) -> Builder {
    let retention = Retention::new().bytes(bytes).beyond_checkpoint(true).refuse_when_full(true);
    Log::builder(dir).backend(backend).retention(retention)
}

#[test]
fn a_spool_on_a_full_disk_reuses_the_space_of_what_its_forwarder_has_delivered() {
    let case: Case = |dir, backend| {
        let open = || spool(dir, backend, 256 * MIB).open().unwrap();
        let log = open();
        let mut sink = Log::builder(dir).consumer("sink").unwrap();
        log.append(vec![7; 4 << 20]).unwrap();
        log.close().unwrap();
        let mut other = fs::File::create(dir.with_file_name("other")).unwrap();
        support::repeat_while(|| std::io::Write::write_all(&mut other, &[1; 4096]).is_ok());
        let log = open();
        assert!(matches!(log.append(vec![7; 1 << 20]), Err(Error::NoSpace { .. })));
        let delivered = sink.next().unwrap().unwrap();
        sink.commit(delivered.position()).unwrap();
        std::thread::spawn(move || sink.next());
        poll_until(|| log.append(vec![7; 1 << 20]).is_ok());
    };
    run_case("a_spool_on_a_full_disk_reuses_the_space_of_what", case, Some(EXT4));
}

#[test]
fn the_memory_for_a_stalled_tail_returns_to_the_system_while_appends_continue() {
    let test = "the_memory_for_a_stalled_tail_returns_to_the_system_while_appends_continue";
    let Some(dir) = subprocess::own_dir() else {
        return subprocess::run(test, &tempfile::tempdir().unwrap(), None, &[]);
    };
    let log = Log::builder(dir).open().unwrap();
    if !log.backend().direct_io {
        return skip("no direct I/O here");
    }
    let append = |record: &[u8]| log.at(Durability::Written).append(record).unwrap();
    let resident = || proc_number(std::process::id(), "status", "RssAnon:").unwrap() << 10;
    let mut tail = log.tail(TailFrom::First).unwrap();
    assert_eq!(tail.next_timeout(Duration::ZERO).unwrap(), None);
    let before = resident();
    // Each thread leaves small allocations between the frames, as a service does.
    let appends = || (0..500).map(|_| Box::new(append(&[7; 3000]))).collect::<Vec<_>>();
    let _results = [(); 8].map(|()| std::thread::scope(|it| it.spawn(appends).join().unwrap()));
    support::repeat_while(|| {
        append(b"small");
        std::thread::park_timeout(Duration::from_millis(5));
        resident() > before + 4 * MIB
    });
    assert_eq!(tail.next().unwrap().unwrap().data(), [7; 3000]);
}

#[test]
fn a_truncation_does_not_read_the_record_of_a_current_cursor() {
    let case: Case = |dir, backend| {
        if !Path::new("/proc/self/io").exists() {
            return skip("no I/O accounting here");
        }
        let log = spool(dir, backend, 256 * MIB).open().unwrap();
        let mut sink = log.consumer("sink").unwrap();
        add_segments(&log, 1);
        let seq = log.append(vec![7; 2 << 20]).unwrap();
        let delivered = sink.nth(2).unwrap().unwrap();
        sink.commit(delivered.position()).unwrap();
        let read_bytes = || proc_number(std::process::id(), "io", "rchar:").unwrap();
        let before = read_bytes();
        assert_eq!(log.truncate_before(seq).unwrap().first_seq, seq);
        assert!(read_bytes() - before < 2 * MIB);
    };
    run_case("a_truncation_does_not_read_the_record_of_a_current_cursor", case, None);
}
