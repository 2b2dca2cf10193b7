//! The cost of consumers and retention. Prints three results, each from interleaved rounds:
//!
//! 1. append throughput with two idle consumers, retention and `on_stall`, relative to a plain log;
//! 2. the peak size of a log under full-speed ingest, relative to its limit;
//! 3. the rate of a consumer that catches up, relative to reading the log without one.
//!
//! Every log is read back and checked. `RINGWAL_BENCH_MIB` sets the size of the log that the
//! consumer reads, and scales the other runs; the default is 512.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ringwal::{Builder, Durability, Log, Record, Retention, Seq, TailFrom};

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

const ROUNDS: usize = 5;
const MIB: u64 = 1 << 20;
const RECORD_BYTES: usize = 1024;
/// The consumer commits after this many records.
const COMMIT_EVERY: u64 = 16_384;

/// On the disk of the build directory: `/tmp` may be memory.
fn new_dir() -> Outcome<tempfile::TempDir> {
    Ok(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?)
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// A record that starts with its sequence number, for a log with one appender.
fn numbered(seq: u64) -> [u8; RECORD_BYTES] {
    let mut record = [7; RECORD_BYTES];
    record[..8].copy_from_slice(&seq.to_le_bytes());
    record
}

/// Checks a record that was made by [`numbered`].
fn checked(record: ringwal::Result<Record>) -> Outcome<Record> {
    let record = record?;
    assert_eq!(record.data()[..8], record.seq().get().to_le_bytes());
    Ok(record)
}

/// Appends `bytes` of records from one thread, without waiting for each.
fn ingest(log: &Log, bytes: u64) -> ringwal::Result<Seq> {
    for seq in 1..=bytes / RECORD_BYTES as u64 {
        log.at(Durability::Queued).append(numbered(seq))?;
    }
    log.flush()
}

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

fn append_throughput(mib: u64) -> Outcome<()> {
    for threads in [1, 16, 0] {
        let rate = |is_unattended: bool| -> Outcome<f64> {
            let dir = new_dir()?;
            let builder = Log::builder(dir.path());
            let log = if is_unattended { unattended(builder) } else { builder }.open()?;
            let names = ["billing", "audit"].into_iter().filter(|_| is_unattended);
            let _idle = names.map(|name| log.consumer(name)).collect::<Result<Vec<_>, _>>()?;
            if threads > 0 {
                return append_rate(&log, threads, Duration::from_millis(2 * mib));
            }
            let start = Instant::now();
            let last = ingest(&log, mib * MIB)?.get();
            let rate = last as f64 / start.elapsed().as_secs_f64();
            assert_eq!(log.reader()?.map(checked).map_while(Result::ok).count() as u64, last);
            Ok(rate)
        };
        let (mut ratios, mut plain) = (Vec::new(), Vec::new());
        for round in 0..ROUNDS {
            let mut rates = [0.0; 2];
            for variant in [round % 2, 1 - round % 2] {
                rates[variant] = rate(variant == 1)?;
            }
            ratios.push(rates[1] / rates[0]);
            plain.push(rates[0]);
        }
        let load = if threads == 0 { "queued 1 KiB".into() } else { format!("{threads} threads") };
        let (ratio, plain) = (median(ratios.clone()), median(plain));
        println!("appends, {load}: {ratio:.2} of {plain:.0}/s (goal 0.95); rounds {ratios:.2?}");
    }
    Ok(())
}

fn disk_use(mib: u64) -> Outcome<()> {
    for (limit, bytes) in [(MIB, mib * MIB / 16), ((mib / 4).max(1) * MIB, 2 * mib * MIB)] {
        let dir = new_dir()?;
        let retention = Retention::new().bytes(limit).beyond_checkpoint(true);
        let log = Log::builder(dir.path()).retention(retention).open()?;
        let (start, mut peak) = (Instant::now(), 0);
        let last = std::thread::scope(|scope| {
            let writer = scope.spawn(|| ingest(&log, bytes));
            support::poll_until(|| {
                peak = peak.max(support::disk_bytes(dir.path()));
                writer.is_finished()
            });
            writer.join().expect("the writer does not panic")
        })?;
        let rate = (bytes / MIB) as f64 / start.elapsed().as_secs_f64();
        log.close()?;
        let kept = Log::builder(dir.path()).read_only()?.map(checked).last();
        assert_eq!(kept.transpose()?.map(|record| record.seq()), Some(last));
        println!(
            "disk use, limit {} MiB, at {rate:.0} MiB/s: peak {:.3} of the limit (goal 1.062)",
            limit / MIB,
            peak as f64 / limit as f64
        );
    }
    Ok(())
}

fn segment_files(dir: &Path) -> Outcome<Vec<PathBuf>> {
    Ok(ringwal::wal::segment::list_segments(dir)?.into_iter().map(|(_, path)| path).collect())
}

/// Evicts the log from the page cache, where that is possible.
fn evict(dir: &Path) -> Outcome<()> {
    use ringwal::io::{Access, StdStorage, Storage};
    let storage = StdStorage::new(dir);
    for name in storage.list()? {
        storage.open(&name, Access::Read)?.drop_cache();
    }
    Ok(())
}

fn catch_up(mib: u64) -> Outcome<()> {
    let dir = new_dir()?;
    let log = Log::open(dir.path())?;
    let last = ingest(&log, mib * MIB)?;
    log.rotate()?;
    drop(log.consumer("billing")?);
    let read_files = || -> Outcome<()> {
        let mut buffer = vec![0; MIB as usize];
        for path in segment_files(dir.path())? {
            let mut file = std::fs::File::open(path)?;
            while file.read(&mut buffer)? > 0 {}
        }
        Ok(())
    };
    let read_log = || log.reader()?.try_for_each(|record| checked(record).map(drop));
    let consume = || -> Outcome<()> {
        let mut consumer = log.consumer("billing")?;
        while consumer.next_seq() <= last {
            let record = checked(consumer.next().expect("the log is open"))?;
            if record.seq().get().is_multiple_of(COMMIT_EVERY) || record.seq() == last {
                consumer.commit(record.position())?;
            }
        }
        Ok(())
    };
    let variants: [&dyn Fn() -> Outcome<()>; 3] = [&read_files, &read_log, &consume];
    for cache in ["cold", "warm"] {
        let mut rates = [(); 3].map(|()| Vec::new());
        for variant in (0..ROUNDS).flat_map(|round| (round..round + 3).map(|at| at % 3)) {
            log.consumers().reset("billing", TailFrom::First)?;
            if cache == "cold" {
                evict(dir.path())?;
            }
            let start = Instant::now();
            variants[variant]()?;
            rates[variant].push(mib as f64 / start.elapsed().as_secs_f64());
        }
        let [files, reader, consumer] = rates.map(median);
        println!(
            "catching up, {cache} cache: {consumer:.0} MiB/s, {:.2} of a Reader, {:.2} of reading \
             the files without checks (goal 0.7)",
            consumer / reader,
            consumer / files
        );
    }
    Ok(())
}

fn main() -> Outcome<()> {
    let mib = std::env::var("RINGWAL_BENCH_MIB").map_or(Ok(512), |mib| mib.parse())?;
    if !(16..=900).contains(&mib) {
        return Err(
            "RINGWAL_BENCH_MIB must be 16 to 900, to stay within the consumers' limit".into()
        );
    }
    append_throughput(mib)?;
    disk_use(mib)?;
    catch_up(mib)
}
