//! A restart with a cold cache: the open and replay of a log, relative to the best raw read of its
//! files, and a fast open, relative to that of a log of a quarter of the size.

use std::fs::File;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

use ringwal::io::AlignedBuf;
use ringwal::wal::segment::list_segments;
use ringwal::{Log, Restore};

use crate::files::evict;
use crate::records::{check, fill};
use crate::rounds::{Bound, Figure, Outcome, Setup, interleave, seconds};

const MIB: usize = 1 << 20;

pub(crate) fn replay(setup: &Setup) -> Outcome<Vec<Figure>> {
    if setup.skips_without_direct_io("replay")? {
        return Ok(Vec::new());
    }
    let logs =
        [(setup.new_dir()?, setup.log_bytes >> 10), (setup.new_dir()?, setup.log_bytes >> 8)];
    for (dir, last) in &logs {
        // A fast open reads the last segment, so that of both logs gets the same 8 MiB.
        for last in [last - 8192, *last] {
            fill(&Log::builder(dir.path()).first_segment_bytes(32 << 20).open()?, last)?;
        }
    }
    let [(small, _), (large, last)] = &logs;
    let [replayed, raw, fast, fast_small] = interleave([
        &|_| replay_seconds(large.path(), *last),
        &|_| Ok(raw_seconds(large.path(), 8, MIB)?.min(raw_seconds(large.path(), 4, 4 * MIB)?)),
        &|_| fast_open_seconds(large.path()),
        &|_| fast_open_seconds(small.path()),
    ])?;
    logs.iter().try_for_each(|(dir, last)| check(dir.path(), *last))?;

    let name = "time of a fast open, of a log of a quarter of the size";
    let ratio = fast.over(&fast_small);
    println!("{name}: {ratio}; {:.3} s", fast.median());
    let mut figures = vec![Figure::new(name, ratio.median(), Bound::AtMost(1.5))];

    let name = format!("time to open and replay {} MiB, of a raw read", last >> 10);
    let ratio = replayed.over(&raw);
    println!("{name}: {ratio}; {:.3} and {:.3} s", replayed.median(), raw.median());
    if setup.disk == "local" {
        figures.push(Figure::new(name, ratio.median(), Bound::Cost(2.0)));
    }
    Ok(figures)
}

fn replay_seconds(dir: &Path, last: u64) -> Outcome<f64> {
    evict(dir)?;
    let mut records = 0_u64;
    let start = Instant::now();
    let log = Log::builder(dir).open_restoring(|step| {
        if let Restore::Record(record) = step {
            records += 1;
            assert_eq!(record.data()[..8], records.to_le_bytes());
        }
        Ok(())
    })?;
    let time = start.elapsed();
    assert_eq!(records, last);
    log.close()?;
    Ok(time.as_secs_f64())
}

fn fast_open_seconds(dir: &Path) -> Outcome<f64> {
    evict(dir)?;
    seconds(|| Ok(Log::builder(dir).fast_open(true).open()?.close()?))
}

/// Reads the segments with direct I/O into huge pages, and looks at none of their bytes.
fn raw_seconds(dir: &Path, threads: usize, chunk_bytes: usize) -> Outcome<f64> {
    let open = |(_, path)| File::options().read(true).custom_flags(libc::O_DIRECT).open(path);
    let files = list_segments(dir)?.into_iter().map(open).collect::<Result<Vec<_>, _>>()?;
    let mut chunks = Vec::new();
    for file in &files {
        chunks.extend((0..file.metadata()?.len()).step_by(chunk_bytes).map(|at| (file, at)));
    }
    let next = AtomicUsize::new(0);
    let read = |buffer: &mut [u8]| {
        while let Some((file, at)) = chunks.get(next.fetch_add(1, Ordering::Relaxed)) {
            file.read_at(buffer, *at)?;
        }
        Outcome::Ok(())
    };
    let mut memory = AlignedBuf::zeroed_huge(threads * chunk_bytes);
    // Takes the page faults before the measurement.
    memory.fill(1);
    seconds(|| {
        thread::scope(|scope| {
            let spawn = |buffer| scope.spawn(move || read(buffer));
            let readers: Vec<_> = memory.chunks_mut(chunk_bytes).map(spawn).collect();
            readers.into_iter().try_for_each(|reader| reader.join().expect("no reader panics"))
        })
    })
}
