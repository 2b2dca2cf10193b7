//! A full log is unhealthy, and recovers although no append comes.

use std::assert_matches;

use ringwal::kv::DataWal;
use ringwal::{Error, Log, Retention, SimDisk};
use support::executor::run_all;
use support::rng::Rng;

use super::kinds::{AnyLog, KINDS, Kind, Place};

const RECORD_BYTES: usize = 20_000;

/// A log with one record, after which another program has taken all free space.
fn on_full_disk(kind: Kind, disk: &SimDisk) -> AnyLog {
    let log = kind.open(Place::Simulated(disk));
    log.write(RECORD_BYTES).unwrap();
    log.settle();
    disk.set_capacity(Some(disk.used_bytes()));
    log
}

/// Lets a simulated log look for space as often as a real one does in a few seconds.
fn health_after_looks(log: &AnyLog) -> ringwal::Result<()> {
    (0..3).for_each(|_| log.settle());
    log.health()
}

#[test]
fn every_kind_of_log_is_unhealthy_from_a_refusal_until_there_is_space() {
    for kind in KINDS {
        // The larger records leave space for small ones in the last segment.
        for bytes in [RECORD_BYTES, 200_000] {
            let disk = SimDisk::new(1);
            let log = on_full_disk(kind, &disk);
            for _ in 0..2 {
                log.fill(bytes);
                let calls = disk.calls();
                assert_matches!(log.health(), Err(Error::NoSpace { .. }), "{kind:?}, {bytes}");
                assert_eq!(disk.calls(), calls);
                assert_matches!(health_after_looks(&log), Err(Error::NoSpace { .. }), "{kind:?}");

                disk.set_capacity(None);
                assert_matches!(health_after_looks(&log), Ok(()), "{kind:?}, {bytes}");
                disk.set_capacity(Some(disk.used_bytes()));
                log.write(bytes).unwrap();
            }
        }
    }
}

#[test]
fn after_any_amount_of_space_is_freed_the_health_predicts_the_next_write() {
    for seed in 0..u64::from(support::cases(20)) {
        let mut rng = Rng::new(seed);
        let kind = KINDS[seed as usize % KINDS.len()];
        let bytes = rng.pick(&[3000, RECORD_BYTES, 300_000]);
        let disk = SimDisk::new(seed);
        let log = kind.open(Place::Simulated(&disk));
        log.write(bytes).unwrap();
        disk.set_capacity(Some(disk.used_bytes()));
        for _ in 0..4 {
            log.fill(bytes);
            let free_bytes = rng.below(1 << 20) << rng.below(3);
            disk.set_capacity(Some(disk.used_bytes() + free_bytes));
            let health = health_after_looks(&log);
            let written = log.write(bytes);
            assert_eq!(health.is_ok(), written.is_ok(), "seed {seed}: {health:?}, {written:?}");
            if written.is_err() {
                break;
            }
        }
    }
}

#[test]
fn a_refusal_counts_whichever_call_has_got_it() {
    type Append = fn(&Log) -> ringwal::Result<()>;
    let appends: [Append; 2] = [
        |log| log.try_submit([7; RECORD_BYTES]).map(drop),
        |log| {
            let task = async |_| log.reserve(RECORD_BYTES).await?.submit([7; RECORD_BYTES])?.await;
            run_all((0..20).map(task)).into_iter().try_for_each(|appended| appended.map(drop))
        },
    ];
    for append in appends {
        let disk = SimDisk::new(1);
        let log = on_full_disk(Kind::Raw, &disk);
        let AnyLog::Raw(raw) = &log else { unreachable!() };
        support::repeat_while(|| {
            log.settle();
            !append(raw).is_err_and(|error| error.is_out_of_space())
        });
        assert_matches!(log.health(), Err(Error::NoSpace { .. }));
    }
}

#[test]
fn one_oversize_record_leaves_a_log_healthy_while_ordinary_ones_fit() {
    for kind in KINDS {
        let oversize_bytes = if kind == Kind::Events { 1 << 20 } else { 4 << 20 };
        for is_reopened in [false, true] {
            let disk = SimDisk::new(1);
            let mut log = on_full_disk(kind, &disk);
            if is_reopened || kind == Kind::Events {
                // A store then has no segment until its first write, and no log has a large spare.
                drop(log);
                disk.set_capacity(Some(disk.used_bytes() + oversize_bytes as u64 / 2));
                log = kind.open(Place::Simulated(&disk));
            }
            for _ in 0..2 {
                assert_matches!(log.write(oversize_bytes), Err(Error::NoSpace { .. }), "{kind:?}");
                assert_matches!(log.health(), Ok(()), "{kind:?}");
                assert_matches!(health_after_looks(&log), Ok(()), "{kind:?}");
            }
            log.write(RECORD_BYTES).unwrap();
            log.fill(RECORD_BYTES);
            log.write(oversize_bytes).unwrap_err();
            assert_matches!(log.health(), Err(Error::NoSpace { .. }), "{kind:?}");
        }
    }
}

#[test]
fn an_oversize_record_makes_a_log_unhealthy_if_no_other_would_fit() {
    let disk = SimDisk::new(1);
    drop(Kind::Raw.open(Place::Simulated(&disk)));
    disk.set_capacity(Some(disk.used_bytes()));
    let log = Kind::Raw.open(Place::Simulated(&disk));
    log.write(4 << 20).unwrap_err();
    assert_matches!(health_after_looks(&log), Err(Error::NoSpace { .. }));
    disk.set_capacity(Some(disk.used_bytes() + (1 << 20)));
    health_after_looks(&log).unwrap();
}

#[test]
fn a_log_that_opens_on_a_full_disk_is_healthy_until_it_refuses_a_caller() {
    for kind in KINDS {
        let disk = SimDisk::new(1);
        drop(on_full_disk(kind, &disk));
        disk.set_capacity(Some(disk.used_bytes()));
        let log = kind.open(Place::Simulated(&disk));
        assert_matches!(health_after_looks(&log), Ok(()), "{kind:?}");
        log.fill(RECORD_BYTES);
        assert_matches!(log.health(), Err(Error::NoSpace { .. }), "{kind:?}");
    }
}

#[test]
fn a_truncation_makes_a_full_log_healthy() {
    let disk = SimDisk::new(1);
    let log = on_full_disk(Kind::Raw, &disk);
    log.fill(RECORD_BYTES);
    let AnyLog::Raw(raw) = &log else { unreachable!() };
    raw.checkpoint_and_truncate(raw.durable_seq(), "").unwrap();
    health_after_looks(&log).unwrap();
}

#[test]
fn a_state_machine_is_unhealthy_while_a_full_disk_has_stopped_its_snapshot() {
    let disk = SimDisk::new(1);
    let log = on_full_disk(Kind::Machine, &disk);
    let AnyLog::Machine(machine) = &log else { unreachable!() };
    disk.set_capacity(Some(disk.used_bytes() + (4 << 20)));
    log.fill(RECORD_BYTES);
    assert_matches!(machine.snapshot(), Err(Error::NoSpace { .. }));

    disk.set_capacity(None);
    assert_matches!(health_after_looks(&log), Err(Error::NoSpace { .. }));
    log.write(1).unwrap_err();
    machine.snapshot().unwrap();
    health_after_looks(&log).unwrap();
}

#[test]
fn a_store_that_copies_on_write_recovers_while_it_deletes_in_an_emergency_segment() {
    let disk = SimDisk::copying_on_write(1);
    let store = DataWal::builder("sim").compact_above_percent(None).disk(&disk).open().unwrap();
    store.put("first", "value").unwrap();
    let log = AnyLog::Store(store);
    let AnyLog::Store(store) = &log else { unreachable!() };
    disk.set_capacity(Some(disk.used_bytes() + (1 << 20)));
    log.fill(RECORD_BYTES);
    // This is too long for the rest of the segment, so it takes an emergency segment.
    let key = [7; RECORD_BYTES + 4096];
    let mut batch = ringwal::kv::WriteBatch::new();
    batch.delete(key).unwrap();
    let emergency_segments = store.stats().reserve_segments;
    store.write(&batch).unwrap();
    assert!(store.stats().reserve_segments < emergency_segments);

    for _ in 0..3 {
        assert_matches!(health_after_looks(&log), Err(Error::NoSpace { .. }));
        store.delete("first").unwrap();
    }
    disk.set_capacity(None);
    health_after_looks(&log).unwrap();
    log.write(RECORD_BYTES).unwrap();
}

#[test]
fn a_spool_is_unhealthy_at_its_limit_until_its_sink_has_committed() {
    let dir = tempfile::tempdir().unwrap();
    let limit = 4 * Retention::BYTES_MIN;
    let spool = Log::builder(dir.path()).retention(Retention::spool(limit)).open().unwrap();
    let mut sink = spool.consumer("sink").unwrap();
    let log = AnyLog::Raw(spool.clone());
    (0..20).for_each(|_| log.write(100_000).unwrap());
    // The first of these may fit later, and the second never will.
    assert_matches!(log.write(limit as usize / 2), Err(Error::LogFull { .. }));
    assert_matches!(log.write(limit as usize), Err(Error::RecordTooLarge { .. }));
    log.fill(100_000);
    assert_matches!(log.health(), Err(Error::LogFull { .. }));

    let last = sink.find(|record| record.as_ref().unwrap().seq() == spool.durable_seq());
    sink.commit(last.unwrap().unwrap().position()).unwrap();
    support::poll_until(|| log.health().is_ok());
    log.write(100_000).unwrap();
}

#[cfg(target_os = "linux")]
mod real_disk {
    use std::fs::{self, File};
    use std::path::{Path, PathBuf};
    use std::time::Instant;

    use support::{poll_until, subprocess};

    use super::*;

    /// Runs `case` in a process that has a small ext4 of its own.
    fn on_ext4(test: &str, case: fn(&Path)) {
        match subprocess::own_dir() {
            Some(disk) => case(&disk),
            None => {
                let make = Some("mkfs.ext4 -q \"$IMAGE\" 100M");
                subprocess::run(test, &tempfile::tempdir().unwrap(), make, &[]);
            }
        }
    }

    fn take_free_space(disk: &Path) -> PathBuf {
        let path = disk.join("filler");
        let mut file = File::options().create(true).append(true).open(&path).unwrap();
        let full = std::io::copy(&mut std::io::repeat(1), &mut file).unwrap_err();
        assert_eq!(full.kind(), std::io::ErrorKind::StorageFull, "{full}");
        path
    }

    #[test]
    fn every_kind_of_log_and_a_spool_recover_without_an_append() {
        on_ext4("every_kind_of_log_and_a_spool_recover_without_an_append", |disk| {
            let open = |kind: Kind| kind.open(Place::Real(&disk.join(format!("{kind:?}"))));
            let mut logs = Vec::from(KINDS.map(open));
            let spool = Log::builder(disk.join("spool")).retention(Retention::spool(1 << 30));
            logs.push(AnyLog::Raw(spool.open().unwrap()));
            logs.iter().for_each(|log| log.write(RECORD_BYTES).unwrap());
            let filler = take_free_space(disk);
            for log in &logs {
                log.fill(RECORD_BYTES);
            }

            let refused = || logs[0].metrics().spares_refused;
            let (started, before) = (Instant::now(), refused());
            poll_until(|| logs[0].health().is_err() && refused() >= before + 2);
            // One attempt may still be that of the refused append.
            assert!(refused() - before <= started.elapsed().as_secs() + 2, "it looks too often");

            fs::remove_file(filler).unwrap();
            // ext4 frees the blocks when the removal is committed.
            File::open(disk).unwrap().sync_all().unwrap();
            for log in &logs {
                poll_until(|| log.health().is_ok());
                log.write(RECORD_BYTES).unwrap();
            }
        });
    }

    #[test]
    fn a_state_machine_recovers_through_its_own_snapshot() {
        on_ext4("a_state_machine_recovers_through_its_own_snapshot", |disk| {
            let log = Kind::Machine.open(Place::Real(&disk.join("log")));
            log.write(1).unwrap();
            take_free_space(disk);
            // Each command takes a block, but adds only a byte to the state.
            log.fill(1);
            poll_until(|| log.health().is_ok());
            log.write(1).unwrap();
        });
    }

    #[test]
    fn a_store_and_streams_recover_through_deletes_alone() {
        on_ext4("a_store_and_streams_recover_through_deletes_alone", |disk| {
            let store = DataWal::open(disk.join("store")).unwrap();
            let streams = ringwal::streams::Streams::open(disk.join("streams")).unwrap();
            let stream = streams.stream(1).unwrap();
            let put = |key: u32| store.put(key.to_le_bytes(), [7; 100_000]);
            put(0).unwrap();
            stream.append("first").unwrap();
            fs::write(disk.join("other"), vec![1; 50 << 20]).unwrap();
            let keys = (1..1000).find(|&key| put(key).and(stream.append([7; 100_000])).is_err());
            take_free_space(disk);
            let keys = (keys.unwrap()..1000).find(|&key| put(key).is_err()).unwrap();
            support::repeat_while(|| stream.append([7; 100_000]).is_ok());
            assert_matches!(store.health(), Err(Error::NoSpace { .. }));
            assert_matches!(streams.health(), Err(Error::NoSpace { .. }));

            (0..keys).for_each(|key| assert_matches!(store.delete(key.to_le_bytes()), Ok(_)));
            stream.delete().unwrap();
            poll_until(|| store.health().is_ok() && streams.health().is_ok());
        });
    }
}
