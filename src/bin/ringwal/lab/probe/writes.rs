//! Measures durable writes by method, on prepared and growing files, at two queue depths.
//!
//! A disk's speed drifts within a second, so the rows of one size and depth alternate in short time
//! slices, in a new random order on each pass. Other sizes and depths do not join them: a disk that
//! throttles would let a heavy row spend the allowance that a light one has saved.
//!
//! Every write counts. A warm-up before each slice could hide a stall.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ringwal::io::Strategy;
use ringwal::splitmix64;

use crate::lab::measure::baseline::raw::{Baseline, RawFiles};
use crate::lab::measure::baseline::ring::Ring;
use crate::lab::measure::sample::{Figure, Sample, median};
use crate::lab::measure::scratch::remove_dir;
use crate::lab::measure::setting::Setting;
use crate::lab::probe::findings::{DurableWrites, Files, Job, Method, Times, figure, late_share};
use crate::output::exit::Failure;
use crate::output::progress::Progress;

/// A typical small batch, and a batch from many appenders.
pub(crate) const SIZES: [usize; 2] = [4 << 10, 64 << 10];
/// Writes in flight.
pub(crate) const DEPTHS: [usize; 2] = [1, 8];
/// The size limit of a growing file.
const GROWTH_BYTES: u64 = 64 << 20;

/// The shortest time slice, which is also that of `bench`.
const SLICE_MIN: Duration = Duration::from_millis(20);
/// On a slow disk, a slice lasts for this many writes in a row. In a shorter one, filling and
/// draining the queue would lower the rate.
const SLICE_WRITES: f64 = 10.0;

#[derive(Default)]
pub(crate) struct Writes {
    pub(crate) measured: Vec<DurableWrites>,
    pub(crate) left_out: Vec<(String, String)>,
}

/// Measures every combination at these depths, in a temporary directory under `dir`.
pub(crate) fn measure(
    setting: &Setting<'_>,
    depths: &[usize],
    dir: &Path,
    progress: &Progress,
) -> Result<Writes, Failure> {
    let dir = dir.join("writes");
    let mut writes = Writes::default();
    let mut prepared = Target::new(&dir, Files::Prepared, &mut writes.left_out)?;
    let mut growing = Target::new(&dir, Files::Growing, &mut writes.left_out)?;
    for size in SIZES {
        for &depth in depths {
            let jobs = [prepared.jobs(size, depth), growing.jobs(size, depth)].concat();
            let samples = alternate(setting.duration, &jobs, |job, duration| {
                let target =
                    if job.files == Files::Prepared { &mut prepared } else { &mut growing };
                target.measure(&Setting { duration, ..*setting }, job)
            })?;
            for (job, sample) in jobs.into_iter().zip(samples) {
                writes.measured.push(row(setting, job, &sample));
            }
            progress.add(1);
        }
    }
    writes.measured.sort_by_key(|it| it.job.files);
    drop((prepared, growing));
    remove_dir(&dir)?;
    Ok(writes)
}

/// Runs each job for `duration` in all, in alternating time slices.
fn alternate(
    duration: Duration,
    jobs: &[Job],
    mut run_slice: impl FnMut(Job, Duration) -> Result<Sample, Failure>,
) -> Result<Vec<Sample>, Failure> {
    let mut samples: Vec<Sample> = jobs.iter().map(|_| Sample::empty()).collect();
    let mut order = Vec::from_iter(0..jobs.len());
    let mut seed = 0;
    // This counts the planned time, so that a job that has stalled keeps its later slices.
    let mut left = duration;
    while !left.is_zero() {
        let write_micros = median(samples.iter().map(|it| it.figure(Figure::P50))).unwrap_or(0.0);
        let slice = Duration::from_secs_f64(SLICE_WRITES * write_micros / 1e6);
        let slice = slice.max(SLICE_MIN).min(left);
        order.sort_by_cached_key(|_| splitmix64(&mut seed));
        for &at in &order {
            samples[at].add(run_slice(jobs[at], slice)?);
        }
        left -= slice;
    }
    Ok(samples)
}

/// The files of one kind, and the rings that write to them.
struct Target {
    files: Files,
    raw: RawFiles,
    rings: Vec<(Method, Ring)>,
}

impl Target {
    /// Creates the files under `parent`, and adds the methods that are refused to `left_out`.
    fn new(
        parent: &Path,
        files: Files,
        left_out: &mut Vec<(String, String)>,
    ) -> Result<Target, Failure> {
        let dir = parent.join(files.name());
        fs::create_dir_all(&dir).map_err(|error| Failure::Raw(dir.clone(), error))?;
        let raw = if files == Files::Prepared {
            RawFiles::new(&dir, SIZES[SIZES.len() - 1])?
        } else {
            RawFiles::growing(&dir, GROWTH_BYTES)?
        };
        if let (Some(reason), Files::Prepared) = (&raw.not_direct, files) {
            left_out.push((Method::Direct.name().to_owned(), reason.clone()));
        }
        let mut rings = Vec::new();
        for (method, strategy) in
            [(Method::Dsync, Strategy::Dsync), (Method::Linked, Strategy::LinkedFsync)]
        {
            match Ring::new(&raw.direct, strategy, DEPTHS[DEPTHS.len() - 1])? {
                Ok(ring) => rings.push((method, ring)),
                Err(reason) => {
                    left_out.push((format!("{} on {} files", method.name(), files.name()), reason));
                }
            }
        }
        Ok(Target { files, raw, rings })
    }

    /// A job for each method that can keep `depth` writes in flight.
    fn jobs(&self, size: usize, depth: usize) -> Vec<Job> {
        let mut methods = Vec::new();
        if depth == 1 {
            methods.push(Method::Cached);
            if self.raw.not_direct.is_none() {
                methods.push(Method::Direct);
            }
        }
        methods.extend(self.rings.iter().map(|(method, _)| *method));
        methods.into_iter().map(|method| Job { files: self.files, method, size, depth }).collect()
    }

    fn measure(&mut self, setting: &Setting<'_>, job: Job) -> Result<Sample, Failure> {
        let Job { method, size, depth, .. } = job;
        match method {
            Method::Cached => self.raw.measure(setting, &Baseline::Pwrite { size }),
            Method::Direct => self.raw.measure(setting, &Baseline::BatchBound { records: 1, size }),
            Method::Dsync | Method::Linked => {
                let ring = self.rings.iter_mut().find(|(known, _)| *known == method);
                let (_, ring) = ring.expect("only the methods that have a ring get jobs");
                ring.measure(setting, &self.raw.direct, depth, size)
            }
        }
    }
}

/// Summarizes the sample of a job.
pub(crate) fn row(setting: &Setting<'_>, job: Job, sample: &Sample) -> DurableWrites {
    let judged = setting.device.counts_every_flush();
    DurableWrites {
        job,
        times: Times::of(&sample.latencies).expect("every measurement has a write"),
        sync: None,
        per_second: figure(sample, Figure::PerSecond),
        late_share: late_share(sample, job.depth),
        unexplained: judged.then(|| sample.is_unexplained(job.depth)).flatten(),
        merged_share: merged_share(sample, job.files, job.depth),
    }
}

/// Estimates the share of merged writes from the counters of the whole device.
fn merged_share(sample: &Sample, files: Files, depth: usize) -> Option<f64> {
    let merged = match files {
        Files::Prepared => sample.spent.merges?,
        // The journal's blocks are merged too, so only a lack of requests proves anything here.
        Files::Growing | Files::Preallocated => {
            sample.writes.saturating_sub(sample.spent.device_writes?)
        }
    };
    // At best, all writes in flight become one. Further merges are those of other programs.
    let share_max = 1.0 - 1.0 / depth as f64;
    Some((merged as f64 / sample.writes as f64).min(share_max))
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::lab::measure::sample::tests::sample;

    /// The slices of four jobs of 250 ms, as pairs of a method and milliseconds. `latency` gives
    /// the time of a write from the number of slices so far.
    fn slices(latency: impl Fn(usize) -> Duration) -> Vec<(Method, u128)> {
        let methods = [Method::Cached, Method::Direct, Method::Dsync, Method::Linked];
        let jobs = methods.map(|method| Job { files: Files::Prepared, method, size: 1, depth: 1 });
        let mut slices = Vec::new();
        let samples = alternate(Duration::from_millis(250), &jobs, |job, duration| {
            let mut slice = sample(job.method as u64, None);
            slice.latencies.record(latency(slices.len()));
            slices.push((job.method, duration.as_millis()));
            Ok(slice)
        });
        for (method, sample) in methods.into_iter().zip(samples.unwrap()) {
            assert_eq!(sample.records, method as u64 * sample.spent.slices, "{method:?}");
        }
        for pass in slices.chunks(methods.len()) {
            assert!(methods.iter().all(|&method| pass.contains(&(method, pass[0].1))), "{pass:?}");
        }
        slices
    }

    #[test]
    fn methods_alternate_in_a_changing_order_even_after_a_stall() {
        let slices =
            slices(|so_far| Duration::from_micros(if so_far == 0 { 1_500_000 } else { 100 }));
        assert_eq!(slices.len(), 4 * 13);
        assert!(slices.chunks(4).any(|pass| pass[0].0 != slices[0].0), "{slices:?}");
    }

    #[test]
    fn a_slow_disk_gets_longer_slices_for_the_same_total_time() {
        let slices = slices(|_| Duration::from_millis(10));
        let millis: Vec<u128> = slices.iter().step_by(4).map(|slice| slice.1).collect();
        assert_eq!(millis, [20, 100, 100, 29]);
    }

    #[test]
    fn merges_count_only_where_they_can_be_of_the_measured_writes() {
        let mut sample = Sample { writes: 100, ..sample(100, None) };
        sample.spent.merges = Some(50);
        sample.spent.device_writes = Some(300);
        assert_eq!(merged_share(&sample, Files::Prepared, 8), Some(0.5));
        assert_eq!(merged_share(&sample, Files::Prepared, 1), Some(0.0));
        assert_eq!(merged_share(&sample, Files::Growing, 8), Some(0.0));
        sample.spent.device_writes = Some(75);
        assert_eq!(merged_share(&sample, Files::Growing, 8), Some(0.25));
        sample.spent.merges = None;
        assert_eq!(merged_share(&sample, Files::Prepared, 8), None);
    }
}
