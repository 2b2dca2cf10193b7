//! Schedules the time slices, and reads the counters around the measured part of each.
//!
//! ```text
//! subject   log                 │ baseline WAL        │ raw baseline   │ baseline WAL ...
//!           follow settle ═════ │ follow settle ═════ │ rest ─── ═════ │
//! ```
//!
//! The speed of a shared disk varies within a second. The subjects therefore run in short slices,
//! in a new random order on each pass, and a sample is the sum of its slices.
//!
//! 1. Measurement starts after all appenders have left the previous subject and the new one has
//!    written a few batches. The first slice includes a full warm-up. The clock does not wait for
//!    appenders with think time.
//! 2. Measurement starts and ends at the acknowledgement of a batch. It therefore covers whole
//!    batches even on a slow disk, and the end of a slice never hides part of a stall.

use std::time::{Duration, Instant};

use tokio::sync::RwLockWriteGuard;

use ringwal::splitmix64;

use crate::lab::measure::load::time_slices::{REST, TimeSlices};
use crate::lab::measure::machine::Mark;
use crate::lab::measure::sample::{Counts, Sample, Tick};
use crate::lab::measure::setting::Setting;
use crate::output::exit::Failure;

/// Measures a raw baseline on this thread, for the duration in the setting.
pub(crate) type Raw<'a> = Box<dyn Fn(&Setting<'_>) -> Result<Sample, Failure> + 'a>;

/// A subject settles for `1/SETTLE_PARTS` of a slice, and for `SETTLE_BATCHES` batches.
const SETTLE_PARTS: u32 = 5;
const SETTLE_BATCHES: u64 = 4;

/// Timeline points per measurement. Taking one costs microseconds.
const TICKS: u32 = 50;

/// The polling interval of the clock.
const POLL: Duration = Duration::from_micros(500);

/// Dropping the clock ends the measurement.
pub(super) struct Clock<'a> {
    setting: &'a Setting<'a>,
    slices: &'a TimeSlices,
    /// The number of appenders to wait for at each switch.
    followers: usize,
    counts: &'a dyn Fn(usize) -> Counts,
    slice: usize,
    held: Option<RwLockWriteGuard<'a, ()>>,
}

impl<'a> Clock<'a> {
    /// Starts in the rest state, so that the caller can spawn the appenders.
    pub(super) fn new(
        setting: &'a Setting<'a>,
        slices: &'a TimeSlices,
        followers: usize,
        counts: &'a dyn Fn(usize) -> Counts,
    ) -> Clock<'a> {
        Clock { setting, slices, followers, counts, slice: REST, held: Some(slices.hold()) }
    }

    /// Measures the subjects and the `raw` baselines, each for the duration in the setting. The
    /// caller adds the appenders' own counts to the samples. If an appender fails, this returns
    /// early and the appender returns the error.
    pub(super) fn observe(
        mut self,
        subjects: usize,
        raw: &[Raw<'_>],
        mut seed: u64,
    ) -> Result<Vec<Sample>, Failure> {
        self.wait_for_followers()?;
        let mut order = Vec::from_iter(0..subjects + raw.len());
        let mut samples: Vec<Sample> = order.iter().map(|_| Sample::empty()).collect();
        let (warm_up, slice) = (self.setting.warm_up().duration, self.setting.slice);
        let mut settle = warm_up;
        while !order.is_empty() && !self.slices.is_over() {
            order.sort_by_cached_key(|_| splitmix64(&mut seed));
            for &at in &order {
                if self.slices.is_over() {
                    break;
                }
                let sample = &mut samples[at];
                let time = self.setting.duration.saturating_sub(sample.spent.elapsed).min(slice);
                sample.add(match at.checked_sub(subjects) {
                    None => self.run_slice(at, settle, time)?,
                    Some(limit) => self.run_raw_slice(&raw[limit], settle, time)?,
                });
            }
            settle = warm_up.min(slice / SETTLE_PARTS);
            order.retain(|&at| {
                let is_full = at < subjects && self.is_full(at);
                samples[at].spent.elapsed < self.setting.duration && !is_full
            });
        }
        Ok(samples)
    }

    fn run_slice(
        &mut self,
        subject: usize,
        settle: Duration,
        time: Duration,
    ) -> Result<Sample, Failure> {
        if self.switch_to(subject)? {
            let (since, batches) = (Instant::now(), (self.counts)(subject).batches);
            self.poll_every(self.setting.duration / TICKS, settle, || self.is_full(subject))?;
            let has_settled = || (self.counts)(subject).batches >= batches + SETTLE_BATCHES;
            let left = self.setting.warm_up().duration.saturating_sub(since.elapsed());
            self.poll(left, has_settled)?;
            self.wait_for_batch(subject)?;
        }
        let before = (self.counts)(subject);
        let mark = Mark::now(self.setting.device);
        self.slices.set_measured(subject, true);
        let mut timeline = Vec::new();
        while mark.elapsed() < time && !self.slices.is_over() {
            if !timeline.is_empty() && self.is_full(subject) {
                break;
            }
            self.setting
                .pause(time.saturating_sub(mark.elapsed()).min(self.setting.duration / TICKS))?;
            timeline.push(Tick { at: mark.elapsed(), counts: (self.counts)(subject) - before });
        }
        self.wait_for_batch(subject)?;
        self.slices.set_measured(subject, false);
        let elapsed = mark.elapsed();
        let counts = (self.counts)(subject) - before;
        timeline.pop();
        timeline.push(Tick { at: elapsed, counts });
        Ok(Sample {
            spent: mark.spent(self.setting.device, elapsed),
            moved_bytes: counts.bytes,
            padding_bytes: counts.padding,
            moved_records: counts.records,
            writes: counts.batches,
            timeline,
            ..Sample::empty()
        })
    }

    fn run_raw_slice(
        &mut self,
        raw: &Raw<'_>,
        settle: Duration,
        time: Duration,
    ) -> Result<Sample, Failure> {
        self.switch_to(REST)?;
        raw(&Setting { duration: settle, ..*self.setting })?;
        raw(&Setting { duration: time, ..*self.setting })
    }

    /// Starts the slice of a subject and waits for the appenders to switch. Returns false if that
    /// subject is already current.
    fn switch_to(&mut self, slice: usize) -> Result<bool, Failure> {
        let previous = std::mem::replace(&mut self.slice, slice);
        if previous == slice {
            return Ok(false);
        }
        if previous != REST {
            // The appends in flight are still timed, and the next subject's writes would slow them.
            let batches = (self.counts)(previous).batches;
            self.poll(self.setting.slice, || (self.counts)(previous).batches > batches)?;
        }
        let held = (slice == REST).then(|| self.slices.hold());
        self.slices.begin(slice);
        self.held = held;
        self.wait_for_followers().map(|()| true)
    }

    /// Whether a subject has written more than [`Setting::bytes_max`].
    fn is_full(&self, subject: usize) -> bool {
        (self.counts)(subject).bytes > self.setting.bytes_max
    }

    fn wait_for_followers(&self) -> Result<(), Failure> {
        self.poll(Duration::MAX, || self.slices.arrived() >= self.followers)
    }

    /// Waits until the subject has written another batch and acknowledged an append.
    fn wait_for_batch(&self, subject: usize) -> Result<(), Failure> {
        let batches = (self.counts)(subject).batches;
        self.poll(Duration::MAX, || (self.counts)(subject).batches > batches)?;
        self.slices.ask();
        self.poll(Duration::MAX, || self.slices.is_answered())
    }

    /// Waits up to `time` for `is_done`, checking every [`POLL`].
    fn poll(&self, time: Duration, is_done: impl Fn() -> bool) -> Result<(), Failure> {
        self.poll_every(POLL, time, is_done)
    }

    fn poll_every(
        &self,
        step: Duration,
        time: Duration,
        is_done: impl Fn() -> bool,
    ) -> Result<(), Failure> {
        let since = Instant::now();
        while since.elapsed() < time && !is_done() && !self.slices.is_over() {
            self.setting.pause(step.min(time.saturating_sub(since.elapsed())))?;
        }
        Ok(())
    }
}

impl Drop for Clock<'_> {
    fn drop(&mut self) {
        self.slices.end();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    use crate::lab::measure::load::time_slices::Follower;
    use crate::lab::measure::machine::Device;
    use crate::lab::measure::sample::tests::sample;
    use crate::options::engine::tests::parse;
    use crate::util::signal::Stop;

    /// Runs the clock for two subjects and a raw baseline, with threads that call `append` in a
    /// loop. `batches` is the batch count of both subjects.
    fn observed(
        (duration, threads): (Duration, usize),
        batches: impl Fn() -> u64,
        append: impl Fn(&Follower<'_>, usize) + Sync,
        raw: impl Fn(),
    ) -> Vec<Sample> {
        let dir = tempfile::tempdir().unwrap();
        let (engine, device, stop) = (parse(&[]), Device::below(dir.path()), Stop::new());
        let slice = duration / 4;
        let setting = Setting { slice, ..Setting::new(&engine, &device, &stop, duration) };
        let slices = TimeSlices::new(2);
        let counts = |_| Counts { batches: batches(), ..Counts::default() };
        let raw: Raw<'_> = Box::new(|setting| {
            raw();
            let mut sample = sample(1, None);
            sample.spent.elapsed = setting.duration;
            Ok(sample)
        });
        let follow = || {
            let follower = Follower(&slices);
            while let Some(subject) = follower.next() {
                while follower.is_on(subject) {
                    append(&follower, subject);
                }
            }
        };
        let clock = Clock::new(&setting, &slices, threads, &counts);
        std::thread::scope(|scope| {
            (0..threads).for_each(|_| drop(scope.spawn(follow)));
            clock.observe(2, &[raw], 7).unwrap()
        })
    }

    /// A batch count that grows by one every `polls` calls.
    fn one_in(polls: u64) -> impl Fn() -> u64 {
        let so_far = AtomicU64::new(0);
        move || so_far.fetch_add(1, Ordering::Relaxed) / polls
    }

    #[test]
    fn each_subject_runs_alone_for_the_full_duration() {
        let (duration, appending) = (Duration::from_millis(20), Mutex::new([0; 2]));
        let append = |follower: &Follower<'_>, subject: usize| {
            appending.lock().unwrap()[subject] += 1;
            std::thread::yield_now();
            let mut appending = appending.lock().unwrap();
            assert!(!follower.counts(subject) || appending[1 - subject] == 0);
            appending[subject] -= 1;
        };
        let raw = || assert_eq!(*appending.lock().unwrap(), [0, 0]);
        let samples = observed((duration, 8), one_in(1), append, raw);
        assert!(samples.iter().all(|sample| sample.spent.elapsed >= duration), "{samples:?}");
        assert_eq!(samples[2].records, 4, "one for each slice, and none for settling");
    }

    #[test]
    fn a_slice_ends_only_after_an_acknowledgement() {
        let counted = [AtomicU64::new(0), AtomicU64::new(0)];
        let append = |follower: &Follower<'_>, subject: usize| {
            let since = Instant::now();
            while since.elapsed() < 10 * POLL {}
            counted[subject].fetch_add(u64::from(follower.counts(subject)), Ordering::Relaxed);
        };
        observed((Duration::ZERO, 1), one_in(1), append, || {});
        assert!(counted.iter().all(|counted| counted.load(Ordering::Relaxed) > 0));
    }

    #[test]
    fn a_slice_ends_only_after_a_batch_was_written() {
        let append = |follower: &Follower<'_>, subject: usize| {
            follower.counts(subject);
            std::thread::yield_now();
        };
        let samples = observed((Duration::ZERO, 1), one_in(20), append, || {});
        assert_eq!([samples[0].writes, samples[1].writes], [1, 1]);
    }
}
