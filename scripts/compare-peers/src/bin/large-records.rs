//! Measures the latency of `try_submit` while another thread appends 64 MiB records.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ringwal::{Error, Log, Seq};

const LARGE_RECORDS: usize = 8;
const ROUNDS: usize = 5;
/// The pause between two small records. A caller that spins would measure the scheduler.
const PAUSE: Duration = Duration::from_micros(100);

fn main() -> Result<()> {
    let dir = std::env::args_os().nth(1).context("usage: large-records DIR")?;
    println!("round   calls  accepted  p50-us  p99.9-us  max-us");
    for round in 1..=ROUNDS {
        let dir = tempfile::tempdir_in(&dir)?;
        let (mut times, accepted) = measure(&Log::open(dir.path())?)?;
        times.sort_unstable();
        let at = |share: f64| times[((times.len() - 1) as f64 * share) as usize].as_micros();
        let (calls, p50, p999, max) = (times.len(), at(0.5), at(0.999), at(1.0));
        println!("{round:>5} {calls:>7} {accepted:>9} {p50:>7} {p999:>9} {max:>7}");
    }
    Ok(())
}

/// Returns the latency of each call, and how many of them the queue accepted.
#[expect(clippy::disallowed_methods, reason = "the pause is part of the load")]
fn measure(log: &Log) -> Result<(Vec<Duration>, usize)> {
    let (small, large) = (vec![1; 100], vec![2; 64 << 20]);
    let (mut times, mut appended) = (Vec::new(), Vec::<(Seq, &[u8])>::new());
    std::thread::scope(|scope| -> Result<()> {
        let append =
            || (0..LARGE_RECORDS).map(|_| log.append(&large)).collect::<Result<Vec<_>, _>>();
        let writer = scope.spawn(append);
        while times.is_empty() || !writer.is_finished() {
            let started = Instant::now();
            let submitted = log.try_submit(&small);
            times.push(started.elapsed());
            match submitted {
                Ok(commit) => appended.push((commit.seq(), &small)),
                Err(Error::QueueFull) => {}
                Err(error) => return Err(error.into()),
            }
            std::thread::sleep(PAUSE);
        }
        let seqs = writer.join().expect("the writer panicked")?;
        appended.extend(seqs.into_iter().map(|seq| (seq, &large[..])));
        Ok(())
    })?;
    log.flush()?;
    appended.sort_unstable_by_key(|&(seq, _)| seq);
    let mut reader = log.reader()?;
    for &(seq, data) in &appended {
        let record = reader.next().with_context(|| format!("record {seq} is missing"))??;
        ensure!(record.seq() == seq && record.data() == data, "record {seq} differs");
    }
    log.close()?;
    Ok((times, appended.len() - LARGE_RECORDS))
}
