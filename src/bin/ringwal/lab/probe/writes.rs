//! Measures durable writes by method, on prepared and growing files, at two queue depths.

use std::fs;
use std::path::Path;

use ringwal::io::Strategy;

use crate::lab::measure::baseline::raw::{Baseline, RawFiles};
use crate::lab::measure::baseline::ring::Ring;
use crate::lab::measure::sample::{Figure, Sample};
use crate::lab::measure::scratch::remove_dir;
use crate::lab::measure::setting::Setting;
use crate::lab::probe::findings::{DurableWrites, Files, Method, Times, figure, late_share};
use crate::output::exit::Failure;
use crate::output::progress::Progress;

/// A typical small batch, and a batch from many appenders.
pub(crate) const SIZES: [usize; 2] = [4 << 10, 64 << 10];
/// The size of a write in the usual fio test of a disk for etcd.
pub(crate) const RAFT_BYTES: usize = 2300;
/// Writes in flight.
pub(crate) const DEPTHS: [usize; 2] = [1, 8];
/// The size limit of a growing file.
const GROWTH_BYTES: u64 = 64 << 20;

/// The number of measurements: two blocking methods, and two io_uring methods at each depth. One
/// more is for Raft.
pub(crate) const COUNT: u32 = 2 * SIZES.len() as u32 * (2 + 2 * DEPTHS.len() as u32) + 1;

#[derive(Default)]
pub(crate) struct Writes {
    pub(crate) measured: Vec<DurableWrites>,
    pub(crate) left_out: Vec<(String, String)>,
}

/// Measures every combination in temporary directories under `dir`.
pub(crate) fn measure(
    setting: &Setting<'_>,
    dir: &Path,
    progress: &Progress,
) -> Result<Writes, Failure> {
    let mut writes = Writes::default();
    for files in [Files::Prepared, Files::Growing] {
        let dir = dir.join(files.name());
        fs::create_dir(&dir).map_err(|error| Failure::Raw(dir.clone(), error))?;
        writes.measure_blocking(setting, &dir, files, progress)?;
        for (method, strategy) in
            [(Method::Dsync, Strategy::Dsync), (Method::Linked, Strategy::LinkedFsync)]
        {
            writes.measure_in_flight(setting, &dir, (files, method, strategy), progress)?;
        }
        remove_dir(&dir)?;
    }
    Ok(writes)
}

impl Writes {
    /// Measures what etcd's limit refers to: buffered writes to new blocks, each with a sync. Such
    /// a sync also commits the file system's journal, so it is slower than one of a prepared log.
    pub(crate) fn measure_for_raft(
        &mut self,
        setting: &Setting<'_>,
        dir: &Path,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let dir = dir.join("raft");
        fs::create_dir(&dir).map_err(|error| Failure::Raw(dir.clone(), error))?;
        let baseline = Baseline::Pwrite { size: RAFT_BYTES };
        let sample = RawFiles::growing(&dir, GROWTH_BYTES)?.measure(setting, &baseline)?;
        self.add(setting, (Files::Growing, Method::Cached, RAFT_BYTES, 1), &sample);
        progress.add(1);
        remove_dir(&dir)
    }

    fn measure_blocking(
        &mut self,
        setting: &Setting<'_>,
        dir: &Path,
        files: Files,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let raw = match files {
            Files::Prepared => RawFiles::new(dir, SIZES[SIZES.len() - 1])?,
            Files::Growing => RawFiles::growing(dir, GROWTH_BYTES)?,
        };
        if let (Some(reason), Files::Prepared) = (&raw.not_direct, files) {
            self.left_out.push((Method::Direct.name().to_owned(), reason.clone()));
        }
        for size in SIZES {
            let cached = (Method::Cached, Baseline::Pwrite { size });
            let direct = (Method::Direct, Baseline::BatchBound { records: 1, size });
            for (method, baseline) in [cached, direct] {
                if method == Method::Cached || raw.not_direct.is_none() {
                    let sample = raw.measure(setting, &baseline)?;
                    self.add(setting, (files, method, size, 1), &sample);
                }
                progress.add(1);
            }
        }
        Ok(())
    }

    fn measure_in_flight(
        &mut self,
        setting: &Setting<'_>,
        dir: &Path,
        (files, method, strategy): (Files, Method, Strategy),
        progress: &Progress,
    ) -> Result<(), Failure> {
        let depth = DEPTHS[DEPTHS.len() - 1];
        for size in SIZES {
            let ring = match files {
                Files::Prepared => Ring::new(dir, strategy, depth, size)?,
                Files::Growing => Ring::growing(dir, strategy, depth, GROWTH_BYTES)?,
            };
            match ring {
                Ok(mut ring) => {
                    for depth in DEPTHS {
                        let sample = ring.measure(setting, depth, size)?;
                        self.add(setting, (files, method, size, depth), &sample);
                    }
                }
                Err(reason) => {
                    let what = format!("{} on {} files", method.name(), files.name());
                    if !self.left_out.iter().any(|(known, _)| *known == what) {
                        self.left_out.push((what, reason));
                    }
                }
            }
            progress.add(DEPTHS.len() as u64);
        }
        Ok(())
    }

    fn add(
        &mut self,
        setting: &Setting<'_>,
        (files, method, size, depth): (Files, Method, usize, usize),
        sample: &Sample,
    ) {
        let Some(times) = Times::of(&sample.latencies) else { return };
        let judged = setting.device.counts_every_flush();
        self.measured.push(DurableWrites {
            files,
            method,
            size,
            depth,
            times,
            per_second: figure(sample, Figure::PerSecond),
            late_share: late_share(sample, depth),
            unexplained: judged.then(|| sample.is_unexplained(depth)).flatten(),
            merged_share: merged_share(sample, files, depth),
        });
    }
}

/// Estimates the share of merged writes from the counters of the whole device.
fn merged_share(sample: &Sample, files: Files, depth: usize) -> Option<f64> {
    let merged = match files {
        Files::Prepared => sample.spent.merges?,
        // The journal's blocks are merged too, so only a lack of requests proves anything here.
        Files::Growing => sample.writes.saturating_sub(sample.spent.device_writes?),
    };
    // At best, all writes in flight become one. Further merges are those of other programs.
    let share_max = 1.0 - 1.0 / depth as f64;
    Some((merged as f64 / sample.writes as f64).min(share_max))
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::lab::measure::sample::tests::sample;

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
