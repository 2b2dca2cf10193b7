//! What all cases share: interleaved rounds, their ratios, and bounds.

use std::fmt;
use std::path::PathBuf;
use std::time::Instant;

pub(crate) type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub(crate) const ROUNDS: usize = 9;

/// The settings of a run.
pub(crate) struct Setup {
    /// Each case makes its temporary directories here.
    pub(crate) dir: PathBuf,
    /// The disk of `dir`: `local`, or a profile of `scripts/slow-disk/run.sh`.
    pub(crate) disk: String,
    /// A directory in memory.
    pub(crate) tmpfs: PathBuf,
    /// The size of a log that is read.
    pub(crate) log_bytes: u64,
    /// The loads that the command line names.
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "their case needs Linux"))]
    pub(crate) loads: Vec<String>,
}

impl Setup {
    pub(crate) fn new_dir(&self) -> Outcome<tempfile::TempDir> {
        Ok(tempfile::tempdir_in(&self.dir)?)
    }
}

#[cfg(target_os = "linux")]
impl Setup {
    /// Returns whether a log here lacks io_uring, and then reports `case` as skipped.
    pub(crate) fn skips_without_ring(&self, case: &str) -> Outcome<bool> {
        self.skips_without(case, "io_uring", |backend| backend.kind == ringwal::BackendKind::Uring)
    }

    /// The same for direct I/O.
    pub(crate) fn skips_without_direct_io(&self, case: &str) -> Outcome<bool> {
        self.skips_without(case, "direct I/O", |backend| backend.direct_io)
    }

    fn skips_without(
        &self,
        case: &str,
        need: &str,
        has: fn(&ringwal::Backend) -> bool,
    ) -> Outcome<bool> {
        let dir = self.new_dir()?;
        let backend = ringwal::Log::open(dir.path())?.backend().clone();
        let skips = !has(&backend);
        if skips {
            println!("SKIPPED {case}: it needs {need}; here: {backend}");
        }
        Ok(skips)
    }
}

/// One value for each round.
#[derive(Default)]
pub(crate) struct Samples<T = f64>(pub(crate) Vec<T>);

impl Samples {
    pub(crate) fn median(&self) -> f64 {
        self.quantile(0.5)
    }

    pub(crate) fn quantile(&self, share: f64) -> f64 {
        let mut values = self.0.clone();
        values.sort_by(f64::total_cmp);
        values[((values.len() - 1) as f64 * share) as usize]
    }

    /// Divides round by round, so that a change in the machine's speed cancels out.
    pub(crate) fn over(&self, other: &Samples) -> Samples {
        Samples(self.0.iter().zip(&other.0).map(|(own, other)| own / other).collect())
    }
}

impl fmt::Display for Samples {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [median, min, max] = [0.5, 0.0, 1.0].map(|share| self.quantile(share));
        write!(f, "{median:.2} ({min:.2} to {max:.2})")
    }
}

/// Runs every variant once in each round, and collects what it returns. The variants alternate to
/// go first.
pub(crate) fn interleave<T, const N: usize>(
    variants: [&dyn Fn(usize) -> Outcome<T>; N],
) -> Outcome<[Samples<T>; N]> {
    interleave_for(ROUNDS, variants)
}

/// [`interleave`] with another number of rounds, for slow variants.
pub(crate) fn interleave_for<T, const N: usize>(
    rounds: usize,
    variants: [&dyn Fn(usize) -> Outcome<T>; N],
) -> Outcome<[Samples<T>; N]> {
    let mut samples = [const { Samples(Vec::new()) }; N];
    for round in 0..rounds {
        for variant in turns(round, N) {
            samples[variant].0.push(variants[variant](round)?);
        }
    }
    Ok(samples)
}

/// The order of the variants in a round.
pub(crate) fn turns(round: usize, variants: usize) -> impl Iterator<Item = usize> {
    (0..variants).map(move |turn| (round + turn) % variants)
}

pub(crate) fn seconds(work: impl FnOnce() -> Outcome<()>) -> Outcome<f64> {
    let start = Instant::now();
    work()?;
    Ok(start.elapsed().as_secs_f64())
}

pub(crate) fn geometric_mean(values: &[f64]) -> f64 {
    (values.iter().map(|value| value.ln()).sum::<f64>() / values.len() as f64).exp()
}

/// The factor by which noise may make a ratio worse than the expected one.
const MARGIN: f64 = 1.3;

/// A ratio within this factor of 1 counts as a tie.
const TIE: f64 = 1.15;

/// What a figure must keep to. Beyond that, it is a regression.
#[derive(Clone, Copy)]
pub(crate) enum Bound {
    /// An expected speed, relative to a baseline. The figure may be lower by [`MARGIN`].
    Speed(f64),
    /// An expected time, relative to a baseline. The figure may be higher by [`MARGIN`].
    Cost(f64),
    /// A fixed bound, which includes its margin.
    AtLeast(f64),
    AtMost(f64),
}

/// A result and its bound.
pub(crate) struct Figure {
    name: String,
    value: f64,
    bound: Bound,
}

impl Figure {
    pub(crate) fn new(name: impl Into<String>, value: f64, bound: Bound) -> Figure {
        Figure { name: name.into(), value, bound }
    }

    fn worst_allowed(&self) -> f64 {
        match self.bound {
            Bound::Speed(expected) => expected / MARGIN,
            Bound::Cost(expected) => expected * MARGIN,
            Bound::AtLeast(value) | Bound::AtMost(value) => value,
        }
    }

    fn is_higher_better(&self) -> bool {
        matches!(self.bound, Bound::Speed(_) | Bound::AtLeast(_))
    }

    pub(crate) fn passes(&self) -> bool {
        if self.is_higher_better() {
            self.value >= self.worst_allowed()
        } else {
            self.value <= self.worst_allowed()
        }
    }

    fn loses(&self) -> bool {
        match self.bound {
            Bound::Speed(_) => self.value < 1.0 / TIE,
            Bound::Cost(_) => self.value > TIE,
            Bound::AtLeast(_) | Bound::AtMost(_) => false,
        }
    }
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {:.2}", self.name, self.value)?;
        if self.loses() {
            write!(f, " (loses to its baseline)")?;
        }
        let direction = if self.is_higher_better() { "at least" } else { "at most" };
        let verdict = if self.passes() { "ok" } else { "REGRESSED" };
        write!(f, "; expected {direction} {:.2}: {verdict}", self.worst_allowed())
    }
}
