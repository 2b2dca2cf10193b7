//! The cost of consumers and retention.

use std::io::Read;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ringwal::{Builder, Log, Retention, TailFrom};

use crate::files::evict;
use crate::process::cpu_seconds;
use crate::records::{RECORD_BYTES, check, checked, fill, numbered};
use crate::rounds::{Bound, Figure, Outcome, Setup, interleave, interleave_for, seconds};

const MIB: u64 = 1 << 20;
/// The consumer commits after this many records.
const COMMIT_EVERY: u64 = 16_384;

/// Durable appends per second, of 100 bytes each.
fn append_rate(log: &Log, threads: usize, time: Duration) -> Outcome<f64> {
    let (start, acknowledged) = (Instant::now(), AtomicU64::new(0));
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while start.elapsed() < time {
                    log.append([7; 100]).expect("the disk works");
                    acknowledged.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
    });
    let (seconds, acknowledged) = (start.elapsed().as_secs_f64(), acknowledged.into_inner());
    assert_eq!(log.reader()?.map_while(Result::ok).count() as u64, acknowledged);
    Ok(acknowledged as f64 / seconds)
}

/// The smallest limit that keeps the default segment size, so that both logs have the same.
fn unattended(builder: Builder) -> Builder {
    let retention = Retention::new().bytes(512 * MIB).age(Duration::from_hours(24));
    let builder = builder.on_stall(Duration::from_secs(1), |_| eprintln!("the disk stalled"));
    builder.retention(retention.beyond_checkpoint(true))
}

/// Throughput with two idle consumers, retention and `on_stall`, relative to a plain log.
pub(crate) fn idle_consumers(setup: &Setup) -> Outcome<Vec<Figure>> {
    let of = |(load, threads): (&str, usize)| {
        let rate = |is_unattended: bool| {
            let dir = setup.new_dir()?;
            let builder = Log::builder(dir.path());
            let log = if is_unattended { unattended(builder) } else { builder }.open()?;
            let names = ["billing", "audit"].into_iter().filter(|_| is_unattended);
            let _idle = names.map(|name| log.consumer(name)).collect::<Result<Vec<_>, _>>()?;
            if threads > 0 {
                return append_rate(&log, threads, Duration::from_millis(300));
            }
            let last = setup.log_bytes >> 10;
            let time = seconds(|| Ok(fill(&log, last).map(drop)?))?;
            log.close()?;
            check(dir.path(), last).map(|()| last as f64 / time)
        };
        let [plain, unattended] = interleave([&|_| rate(false), &|_| rate(true)])?;
        let (name, ratio) = (format!("{load} with idle consumers"), unattended.over(&plain));
        println!("{name}: {ratio} of {:.0} appends/s", plain.median());
        Ok(Figure::new(format!("{name}, of a plain log"), ratio.median(), Bound::Speed(0.99)))
    };
    [("1 thread", 1), ("16 threads", 16), ("ingest", 0)].into_iter().map(of).collect()
}

/// The peak size of a log under full-speed ingest, relative to its limit.
pub(crate) fn retention(setup: &Setup) -> Outcome<Vec<Figure>> {
    let of = |(limit, last): (u64, u64)| {
        let (dir, mut peak) = (setup.new_dir()?, 0);
        let retention = Retention::new().bytes(limit).beyond_checkpoint(true);
        let log = Log::builder(dir.path()).retention(retention).open()?;
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| fill(&log, last));
            support::poll_until(|| {
                peak = peak.max(support::disk_bytes(dir.path()));
                writer.is_finished()
            });
            writer.join().expect("the writer does not panic")
        })?;
        log.close()?;
        check(dir.path(), last)?;
        let name = format!("peak disk use, of a limit of {} MiB", limit / MIB);
        Ok(Figure::new(name, peak as f64 / limit as f64, Bound::AtMost(1.0625)))
    };
    let records = setup.log_bytes >> 10;
    [(MIB, records / 16), (setup.log_bytes / 4, 2 * records)].into_iter().map(of).collect()
}

/// The speed of a consumer that catches up, relative to reading the files.
pub(crate) fn consumer(setup: &Setup) -> Outcome<Vec<Figure>> {
    let dir = setup.new_dir()?;
    let log = Log::open(dir.path())?;
    let last = fill(&log, setup.log_bytes >> 10)?;
    log.rotate()?;
    drop(log.consumer("billing")?);
    let read_files = || -> Outcome<()> {
        let mut buffer = vec![0; MIB as usize];
        for (_, path) in ringwal::wal::segment::list_segments(dir.path())? {
            let mut file = std::fs::File::open(path)?;
            while file.read(&mut buffer)? > 0 {}
        }
        Ok(())
    };
    let consume = || -> Outcome<()> {
        let mut consumer = log.consumer("billing")?;
        while consumer.next_seq() <= last {
            let record = checked(consumer.next().expect("the log is open")?);
            if record.seq().get().is_multiple_of(COMMIT_EVERY) || record.seq() == last {
                consumer.commit(record.position())?;
            }
        }
        Ok(())
    };
    let of = |(cache, published)| {
        let time = |read: &dyn Fn() -> Outcome<()>| {
            log.consumers().reset("billing", TailFrom::First)?;
            if cache == "cold" {
                evict(dir.path())?;
            }
            seconds(read)
        };
        let [files, consumer] = interleave([&|_| time(&read_files), &|_| time(&consume)])?;
        let name = format!("a consumer with a {cache} cache, of a raw read");
        let (ratio, mib) = (files.over(&consumer), (setup.log_bytes / MIB) as f64);
        println!("{name}: {ratio}, at {:.0} MiB/s", mib / consumer.median());
        Ok(Figure::new(name, ratio.median(), Bound::Speed(published)))
    };
    // Cold rounds vary by a factor of six, so that figure is the worst published one.
    [("cold", 0.38), ("warm", 0.26)].into_iter().map(of).collect()
}

/// The CPU time per append in microseconds. It includes reading the records back, which must
/// happen before retention frees them.
fn cpu_per_append(log: &Log) -> Outcome<f64> {
    const GROUPS: u32 = 80;
    const GROUP_RECORDS: u32 = 50;
    let cpu_before = cpu_seconds()?;
    for _ in 0..GROUPS {
        let first = log.appended_seq().next();
        for seq in (first.get()..).take(GROUP_RECORDS as usize) {
            log.append(numbered::<RECORD_BYTES>(seq))?;
        }
        let found = log.reader_from(first)?.map_while(Result::ok).map(checked);
        assert_eq!(found.count(), GROUP_RECORDS as usize);
    }
    Ok((cpu_seconds()? - cpu_before) * 1e6 / f64::from(GROUPS * GROUP_RECORDS))
}

/// The CPU time per append while a stopped consumer holds at least 4,000 segments beyond the limit
/// of retention, relative to a log without a consumer.
pub(crate) fn held_segments(setup: &Setup) -> Outcome<Vec<Figure>> {
    let dirs = [setup.new_dir()?, setup.new_dir()?];
    let retention = || Retention::new().bytes(MIB).beyond_checkpoint(true);
    let open = |dir| Log::builder(dir).retention(retention()).open();
    let (plain, holding) = (open(dirs[0].path())?, open(dirs[1].path())?);
    drop(holding.consumer("stopped")?);
    while holding.segments().len() < 4000 {
        cpu_per_append(&holding)?;
    }
    let [none, held] =
        interleave_for(5, [&|_| cpu_per_append(&plain), &|_| cpu_per_append(&holding)])?;
    let (segments, last) = (holding.segments().len(), holding.durable_seq().get());
    holding.close()?;
    check(dirs[1].path(), last)?;
    let name = "CPU time per append with 4,000 held segments, of that with none";
    println!("{name}: {held} us with up to {segments} segments; {none} us");
    Ok(vec![Figure::new(name, held.over(&none).median(), Bound::AtMost(1.5))])
}
