//! Runs the measurements of `bench`, round by round.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringwal::io::{QueueOptions, StdStorage, Strategy, open_queue};
use ringwal::{Backend, BackendKind};

use crate::lab::bench::aged::{AgedResult, AgedRow, Plan, measure as measure_aged};
use crate::lab::bench::recovery::Recoverable;
use crate::lab::bench::report::results::{
    CaseResult, CaseRound, IngestResult, RecoveryResult, Results, WalRound, interleaved_baselines,
    ring_baselines,
};
use crate::lab::measure::baseline::files::RawFile;
use crate::lab::measure::baseline::raw::{Baseline, RawFiles};
use crate::lab::measure::baseline::ring::Ring;
use crate::lab::measure::case::Case;
use crate::lab::measure::ingest::{IngestCase, measure as measure_ingest};
use crate::lab::measure::load::{Engine, Kind, LoadResult, Raw, Variant, measure as measure_load};
use crate::lab::measure::sample::{Figure, Sample};
use crate::lab::measure::scratch::remove_dir;
use crate::lab::measure::setting::Setting;
use crate::output::exit::Failure;
use crate::output::progress::Progress;

/// What the log is compared with.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Comparisons {
    /// Raw writes and reads.
    pub(crate) baselines: bool,
    /// The baseline WAL.
    pub(crate) wal: bool,
    /// The same log on the std backend.
    pub(crate) std: bool,
}

/// The raw baselines' files for one round. A ring is `None` if it is unavailable.
struct RawRound {
    files: RawFiles,
    linked: Option<Ring>,
    dsync: Option<Ring>,
}

/// A run of the benchmark.
pub(crate) struct Bench<'a> {
    setting: &'a Setting<'a>,
    dir: PathBuf,
    comparisons: Comparisons,
    /// The files of the current round; `None` if the raw baselines are off.
    raw: Option<RawRound>,
    /// Why the raw baselines cannot use direct I/O. JSON reports this even if they are off.
    pub(crate) not_direct: Option<String>,
    pub(crate) results: Results,
    /// Seeds the record content, so that each measurement appends different bytes.
    run: u64,
}

impl<'a> Bench<'a> {
    pub(crate) fn new(
        setting: &'a Setting<'a>,
        dir: &Path,
        cases: &[Case],
        comparisons: Comparisons,
    ) -> Bench<'a> {
        let cases = cases.iter().map(|&case| CaseResult { case, rounds: Vec::new() }).collect();
        let results = Results { cases, ..Results::default() };
        let not_direct = RawFile::direct_unit(&dir.join("direct-io")).err();
        let dir = dir.to_path_buf();
        Bench { setting, dir, comparisons, raw: None, not_direct, results, run: 0 }
    }

    /// The std backend's report on the directory: its file system, and warnings about the mount.
    /// Call it after the measurements, because ext4 shows `fast_commit` once a sync has used it.
    pub(crate) fn backend(&self) -> Result<Backend, Failure> {
        let options = QueueOptions { kind: BackendKind::Std, ..QueueOptions::default() };
        Ok(open_queue(Arc::new(StdStorage::new(&self.dir)), &options, "raw-std")?.1)
    }

    /// Creates the files of the raw baselines in the new directory `dir`.
    fn prepare_raw(&mut self, dir: &Path, cases: &[Case]) -> Result<RawRound, Failure> {
        std::fs::create_dir(dir).map_err(|error| Failure::Raw(dir.to_path_buf(), error))?;
        let most = |of: fn(&Case) -> usize| cases.iter().map(of).max().unwrap_or(1);
        let files = RawFiles::new(dir, most(|case| case.outstanding() * case.size))?;
        self.not_direct.clone_from(&files.not_direct);
        let depth = most(Case::ring_depth);
        let size = most(|case| case.size);
        let left_out = &mut self.results.left_out;
        let mut ring = |strategy, baseline: Baseline| -> Result<_, Failure> {
            let ring = Ring::new(&files.direct, strategy, depth)?;
            if let Err(reason) = &ring
                && !left_out.iter().any(|(name, _)| *name == baseline.name())
            {
                left_out.push((baseline.name(), reason.clone()));
            }
            Ok(ring.ok())
        };
        let linked = ring(Strategy::LinkedFsync, Baseline::Linked { depth, size })?;
        let dsync = ring(Strategy::Dsync, Baseline::Dsync { depth, size })?;
        Ok(RawRound { files, linked, dsync })
    }

    pub(crate) fn measure(&mut self, cases: &[Case], rounds: u32) -> Result<(), Failure> {
        let progress = Progress::of_measurements(u64::from(rounds) * cases.len() as u64);
        let raw_dir = self.dir.join("raw");
        for round in 0..rounds as usize {
            // A file's speed depends on where it lies on the disk. One that served every round
            // would bias all of them alike, and their range would not show it.
            if self.comparisons.baselines {
                self.raw = Some(self.prepare_raw(&raw_dir, cases)?);
            }
            let mut done = 0;
            // Each growing case directly follows its prepared counterpart.
            for load in cases.chunk_by(|_, next| next.grow) {
                for found in self.measure_load(load, round)? {
                    self.results.cases[done].rounds.push(found);
                    done += 1;
                }
                for baseline in ring_baselines(&load[0]) {
                    self.measure_baseline(baseline, round)?;
                }
                progress.add(load.len() as u64);
            }
            self.measure_baseline(Baseline::SequentialWrite, round)?;
            self.measure_baseline(Baseline::SequentialRead, round)?;
            if let Some(raw) = self.raw.take() {
                drop(raw);
                remove_dir(&raw_dir)?;
            }
        }
        Ok(())
    }

    /// Measures a baseline, unless baselines are off, it was measured in this round, or it is
    /// unavailable.
    fn measure_baseline(&mut self, baseline: Baseline, round: usize) -> Result<(), Failure> {
        if !self.comparisons.baselines || self.results.has_baseline(&baseline, round) {
            return Ok(());
        }
        let warm_up = self.setting.warm_up();
        if baseline.is_synced() && self.baseline_sample(&baseline, &warm_up)?.is_none() {
            return Ok(());
        }
        if let Some(sample) = self.baseline_sample(&baseline, self.setting)? {
            self.keep_baseline(baseline, sample, round);
        }
        Ok(())
    }

    /// Keeps the first measurement of a baseline in a round.
    fn keep_baseline(&mut self, baseline: Baseline, sample: Sample, round: usize) {
        if self.results.has_baseline(&baseline, round) {
            return;
        }
        let judged = baseline.is_synced() && self.setting.device.counts_every_flush();
        let unexplained = if judged { sample.is_unexplained(baseline.outstanding()) } else { None };
        self.results.add_baseline(baseline, sample, unexplained);
    }

    /// Measures sustained ingest for each case, once per round.
    pub(crate) fn measure_ingests(
        &mut self,
        cases: &[IngestCase],
        rounds: u32,
    ) -> Result<(), Failure> {
        let progress = Progress::of_measurements(u64::from(rounds) * cases.len() as u64);
        let result = |&case| IngestResult { case, rounds: Vec::new() };
        self.results.ingests = cases.iter().map(result).collect();
        let dir = self.dir.join("ingest");
        for _ in 0..rounds {
            for IngestResult { case, rounds } in &mut self.results.ingests {
                self.run += 1;
                rounds.push(measure_ingest(self.setting, (&dir, self.run), *case)?);
                remove_dir(&dir)?;
                progress.add(1);
            }
        }
        Ok(())
    }

    /// Recovers a log of `bytes` for each size, once per round.
    pub(crate) fn measure_recoveries(
        &mut self,
        sizes: &[usize],
        (rounds, bytes): (u32, u64),
    ) -> Result<(), Failure> {
        let progress = Progress::of_measurements(u64::from(rounds) * sizes.len() as u64);
        for &size in sizes {
            self.run += 1;
            let dir = self.dir.join("log");
            let log = Recoverable::fill(self.setting, &dir, self.run, (bytes, size))?;
            let result = RecoveryResult { size, rounds: Vec::new() };
            let result = self.results.recoveries.push_mut(result);
            for _ in 0..rounds {
                result.rounds.push(log.measure(self.setting)?);
                progress.add(1);
            }
            remove_dir(&dir)?;
        }
        Ok(())
    }

    /// Measures an aged and a young log for each plan and age, once per round.
    pub(crate) fn measure_ages(&mut self, plans: Vec<Plan>, rounds: u32) -> Result<(), Failure> {
        let per_round: usize = plans.iter().map(|plan| plan.ages.len()).sum();
        let progress = Progress::of_measurements(u64::from(rounds) * per_round as u64);
        let result = |plan: Plan| {
            let rows = plan.ages.iter().map(|&age| AgedRow { age, rounds: Vec::new() });
            AgedResult { rows: rows.collect(), plan }
        };
        self.results.ages = plans.into_iter().map(result).collect();
        for _ in 0..rounds {
            for AgedResult { plan, rows } in &mut self.results.ages {
                for row in rows {
                    self.run += 1;
                    let which = (self.run, row.age);
                    row.rounds.push(measure_aged(self.setting, &self.dir, plan, which)?);
                    progress.add(1);
                }
            }
        }
        Ok(())
    }

    /// Measures a baseline; `None` if its ring is unavailable.
    fn baseline_sample(
        &mut self,
        baseline: &Baseline,
        setting: &Setting<'_>,
    ) -> Result<Option<Sample>, Failure> {
        let raw = self.raw.as_mut().expect("the round has raw baselines");
        let (ring, depth, size) = match *baseline {
            Baseline::Dsync { depth, size } => (&mut raw.dsync, depth, size),
            Baseline::Linked { depth, size } => (&mut raw.linked, depth, size),
            _ => return raw.files.measure(setting, baseline).map(Some),
        };
        ring.as_mut().map(|ring| ring.measure(setting, &raw.files.direct, depth, size)).transpose()
    }

    /// Measures the cases of one load, interleaved with their baselines.
    fn measure_load(&mut self, cases: &[Case], round: usize) -> Result<Vec<CaseRound>, Failure> {
        let (load, Comparisons { baselines, wal, std }) = (&cases[0], self.comparisons);
        let kinds = [(Kind::Log, true), (Kind::OnStd, std), (Kind::BaselineWal, wal)];
        let kinds = kinds.into_iter().filter_map(|(kind, is_wanted)| is_wanted.then_some(kind));
        let of = |case: &Case| {
            let grow = case.grow;
            kinds.clone().map(move |kind| Variant { kind, grow })
        };
        let variants: Vec<Variant> = cases.iter().flat_map(of).collect();
        let limits = if baselines { interleaved_baselines(load) } else { Vec::new() };
        let raw = |&limit| -> Option<Raw<'_>> {
            let files = &self.raw.as_ref()?.files;
            Some(Box::new(move |setting| files.measure(setting, &limit)))
        };
        let raw: Vec<Raw<'_>> = limits.iter().filter_map(raw).collect();
        self.run += 1;
        let place = (&*self.dir.join("logs"), self.run);
        let (loaded, samples) = measure_load(self.setting, load, place, (&variants, &raw))?;
        drop(raw);
        let rates = [0, 1].map(|limit| samples.get(limit).and_then(rate));
        let mut loaded = loaded.into_iter();
        let mut rounds: Vec<CaseRound> = Vec::new();
        for case in cases {
            let prepared = rounds.first().and_then(|it| rate(&it.sample));
            rounds.extend(self.case_round(case, &mut loaded, rates, prepared));
        }
        for (limit, sample) in limits.into_iter().zip(samples) {
            self.keep_baseline(limit, sample, round);
        }
        Ok(rounds)
    }

    /// Takes the results of a case's variants from `loaded` and computes the ratios. `prepared` is
    /// the throughput of the same log with prepared segments.
    fn case_round(
        &self,
        case: &Case,
        loaded: &mut impl Iterator<Item = LoadResult>,
        [floor, batch_bound]: [Option<f64>; 2],
        prepared: Option<f64>,
    ) -> Option<CaseRound> {
        let LoadResult { sample, compared, outgrown_to, engine } = loaded.next()?;
        let Engine { backend, metrics, first_append } = engine?;
        let others =
            [self.comparisons.std, self.comparisons.wal].map(|it| it.then(|| loaded.next())?);
        let outgrown_to =
            others.iter().flatten().map(|it| it.outgrown_to).fold(outgrown_to, Ord::max);
        let [on_std, wal] = others;
        let on_std = on_std.map(|it| it.sample);
        let wal = wal.map(|it| WalRound {
            unexplained: self.is_unexplained(case, &it.sample),
            sample: it.sample,
            compared: it.compared,
        });
        let to = |other: Option<f64>| Some(sample.figure(Figure::PerSecond)? / other?);
        let flushes = |rate| first_append.as_secs_f64() * rate;
        Some(CaseRound {
            to_baseline: to(floor),
            to_batch_bound: to(batch_bound),
            to_wal: to(wal.as_ref().and_then(|it| rate(&it.sample))),
            to_prepared: to(prepared),
            to_std: to(on_std.as_ref().and_then(rate)),
            first_append_flushes: floor.filter(|_| case.grow).map(flushes),
            unexplained: self.is_unexplained(case, &sample),
            outgrown_to,
            sample,
            compared,
            backend,
            metrics,
            wal,
            on_std,
        })
    }

    /// Whether the device flushed too rarely for the throughput. `None` if it cannot be judged.
    fn is_unexplained(&self, case: &Case, sample: &Sample) -> Option<bool> {
        let judged = self.setting.engine.is_synced() && self.setting.device.counts_every_flush();
        judged.then(|| sample.is_unexplained(case.outstanding())).flatten()
    }
}

/// Records per second, unless that is zero.
fn rate(sample: &Sample) -> Option<f64> {
    sample.figure(Figure::PerSecond).filter(|rate| *rate > 0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::lab::bench::args::tests::parse;
    use crate::lab::measure::machine::Device;
    use crate::util::signal::Stop;

    #[test]
    fn baseline_files_exist_only_during_a_round() {
        let args = parse(&[]);
        let stop = Stop::new();
        for baselines in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let device = Device::below(dir.path());
            let setting = Setting::new(&args.engine, &device, &stop, std::time::Duration::ZERO);
            let comparisons = Comparisons { baselines, wal: true, std: false };
            let mut bench = Bench::new(&setting, dir.path(), &[], comparisons);
            assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
            bench.measure(&[], 1).unwrap();
            assert_eq!(bench.results.has_baseline(&Baseline::SequentialWrite, 0), baselines);
            assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        }
    }
}
