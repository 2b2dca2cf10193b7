//! Threads that wait for each of their records. They run the same code on ringwal and on the limit.

use std::time::{Duration, Instant};

use ringwal::Seq;

use crate::records::{RECORD_BYTES, numbered};
use crate::rounds::{Outcome, Samples};

/// The length of one variant in one round.
pub(super) const TIME: Duration = Duration::from_millis(400);
pub(super) const THREADS: u64 = 16;
/// The prepared space for one appender, and for [`THREADS`], which write more batches.
pub(super) const LATENCY_FILE_BYTES: usize = 16 << 20;
pub(super) const THREADS_FILE_BYTES: usize = 32 << 20;

/// Each acknowledged record's sequence number, with the number that it was made from.
pub(super) type Acknowledged = Vec<(Seq, u64)>;

pub(super) fn micros(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1e6
}

/// Appends in a loop, as appender `first` of `count`. Returns each time in microseconds.
fn appender(
    append: impl Fn(&[u8]) -> Outcome<Seq>,
    first: u64,
    count: u64,
) -> Outcome<(Vec<f64>, Acknowledged)> {
    let start = Instant::now();
    let mut times = Vec::new();
    let mut acknowledged = Vec::new();
    while times.is_empty() || start.elapsed() < TIME {
        let number = first + count * times.len() as u64;
        let begun = Instant::now();
        let seq = append(&numbered::<RECORD_BYTES>(number))?;
        times.push(micros(begun));
        acknowledged.push((seq, number));
    }
    Ok((times, acknowledged))
}

pub(super) fn median_of_one(
    append: impl Fn(&[u8]) -> Outcome<Seq>,
) -> Outcome<(f64, Acknowledged)> {
    let (times, acknowledged) = appender(append, 0, 1)?;
    Ok((Samples(times).median(), acknowledged))
}

pub(super) fn mean_of_threads(
    append: impl Fn(&[u8]) -> Outcome<Seq> + Sync,
) -> Outcome<(f64, Acknowledged)> {
    let append = &append;
    std::thread::scope(|scope| {
        let spawn = |first| scope.spawn(move || appender(append, first, THREADS));
        let mut sum = 0.0;
        let mut all = Vec::new();
        for thread in (0..THREADS).map(spawn).collect::<Vec<_>>() {
            let (times, acknowledged) = thread.join().map_err(|_| "a panic")??;
            sum += times.iter().sum::<f64>();
            all.extend(acknowledged);
        }
        Ok((sum / all.len() as f64, all))
    })
}

/// Like [`median_of_one`], while another thread calls `other` in a loop.
pub(super) fn median_beside(
    append: impl Fn(&[u8]) -> Outcome<Seq>,
    other: impl Fn(&[u8]) -> Outcome<Seq> + Send,
) -> Outcome<(f64, Acknowledged)> {
    std::thread::scope(|scope| {
        let other = scope.spawn(|| appender(other, 1, 2));
        let (times, mut acknowledged) = appender(append, 0, 2)?;
        let (_, of_other) = other.join().map_err(|_| "a panic")??;
        acknowledged.extend(of_other);
        Ok((Samples(times).median(), acknowledged))
    })
}
