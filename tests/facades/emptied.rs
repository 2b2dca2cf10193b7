//! A writer stops soon after another program empties, shortens or overwrites one of its files.
//!
//! Each test opens its logs first, so that it waits for their checks only once.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use ringwal::{BackendKind, Blocks, Builder, ConsumerOptions, Error, Log, Seq};
use support::poll_until;
use support::releases::segment;

fn builder(dir: &Path) -> Builder {
    Log::builder(dir).segment_bytes(support::sixteen_units())
}

/// A log with record 1 in a sealed segment, and records 2 to 4 in the active one.
fn two_segments(builder: Builder) -> Log {
    let log = builder.open().unwrap();
    log.append("sealed").unwrap();
    log.rotate().unwrap();
    for _ in 0..3 {
        log.append("active").unwrap();
    }
    log
}

fn writable(path: &Path) -> File {
    File::options().write(true).open(path).unwrap()
}

/// Empties the active segment. The next append extends it again, unless the check is faster.
fn empty_and_append(log: &Log) {
    fs::write(segment(log.dir(), 2), "").unwrap();
    let _may_fail = log.append("late");
}

#[track_caller]
fn assert_lost(error: &Error) {
    assert!(error.root_cause().to_string().contains("shortened or overwritten"), "{error}");
    // Where the page cache hides its `state`, only the trim of a segment reveals one.
    assert!(error.root_cause().to_string().contains("second writer"), "{error}");
}

#[test]
fn a_log_fails_once_its_bytes_are_gone() {
    let accidents: [fn(&Log); 5] = [
        empty_and_append,
        // An older copy of the active segment is restored in place.
        |log| {
            let offset = 2 * log.backend().unit_bytes;
            writable(&segment(log.dir(), 2)).write_all_at(&[0; 512], offset).unwrap();
        },
        |log| fs::write(log.dir().join("state"), "").unwrap(),
        |log| writable(&segment(log.dir(), 1)).set_len(70).unwrap(),
        |log| {
            let file = writable(&segment(log.dir(), 1));
            file.write_all_at(&[0; 70], 0).unwrap();
            // The file system's clock may not have advanced since the seal.
            file.set_modified(SystemTime::now() + Duration::from_secs(10)).unwrap();
        },
    ];
    for backend in [BackendKind::Auto, BackendKind::Std] {
        let logs = accidents.map(|accident| {
            let dir = tempfile::tempdir().unwrap();
            let builder = builder(dir.path()).backend(backend).note_after(None);
            let log = two_segments(builder.preallocate(Some(Blocks::AsTheyCome)));
            accident(&log);
            (log, dir)
        });
        for (log, _dir) in logs {
            // This ends when the log fails, and writes nothing.
            assert_lost(&log.wait_durable(Seq::new(9)).unwrap_err());
            assert_lost(&log.append("refused").unwrap_err());
        }
    }
}

#[test]
fn closing_reports_an_emptied_segment_and_so_does_verify() {
    for blocks in [Blocks::Reserved, Blocks::AsTheyCome] {
        let dir = tempfile::tempdir().unwrap();
        let log = two_segments(builder(dir.path()).preallocate(Some(blocks)));
        empty_and_append(&log);
        assert_lost(&log.close().unwrap_err());
        assert!(builder(dir.path()).verify().unwrap().corruption.is_some());
    }
}

#[test]
fn a_replica_fails_once_a_segment_is_emptied() {
    let parent = tempfile::tempdir().unwrap();
    let replicas = [1, 2].map(|emptied| {
        let log = two_segments(builder(&parent.path().join(format!("log-{emptied}"))));
        let dir = parent.path().join(format!("replica-{emptied}"));
        let mut feed = log.consumers().feed("copy", ConsumerOptions::new(), None).unwrap();
        let mut replica = builder(&dir).replica().unwrap();
        replica.create(log.consumers().identity().unwrap(), Seq::FIRST).unwrap();
        let mut catch_up = || {
            poll_until(|| {
                let update = feed.next(Duration::ZERO).unwrap();
                update.batches.iter().for_each(|batches| replica.append(batches).unwrap());
                !replica.sync().is_ok_and(|position| position.seq() < log.durable_seq())
            });
        };
        catch_up();
        fs::write(segment(&dir, emptied), "").unwrap();
        log.append("late").unwrap();
        catch_up();
        replica
    });
    for mut replica in replicas {
        poll_until(|| replica.publish().is_err());
        assert_lost(&replica.sync().unwrap_err());
    }
}
