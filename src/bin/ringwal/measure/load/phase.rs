//! The phases of a measurement, and what is counted in them.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, select};

use crate::measure::machine::Mark;
use crate::measure::sample::{Counts, Latencies, Sample, Tick};
use crate::measure::setting::{Setting, stopped};
use crate::output::exit::Failure;

/// The phase that all threads and tasks are in.
#[derive(Debug, Default)]
pub(crate) struct Phase {
    now: AtomicU8,
    /// Whether anything was acknowledged in the measured phase.
    has_counted: AtomicBool,
}

const WARM_UP: u8 = 0;
const MEASURE: u8 = 1;
const COOL_DOWN: u8 = 2;
const END: u8 = 3;

const _: () = assert!(WARM_UP == 0, "a phase begins with the default");

impl Phase {
    /// Whether what is acknowledged now counts. Called for each acknowledgement.
    pub(crate) fn counts(&self) -> bool {
        let counts = self.now.load(Ordering::Relaxed) == MEASURE;
        if counts && !self.has_counted.load(Ordering::Relaxed) {
            self.has_counted.store(true, Ordering::Relaxed);
        }
        counts
    }

    pub(crate) fn is_over(&self) -> bool {
        self.now.load(Ordering::Relaxed) == END
    }

    pub(crate) fn end(&self) {
        self.now.store(END, Ordering::Relaxed);
    }
}

/// Lets the threads warm up and measures them; their own counts are filled in later. A message in
/// `failed` ends it early: the thread itself returns the reason. So does a log that has written
/// more than [`Setting::bytes_max`].
pub(crate) fn observe(
    setting: &Setting<'_>,
    counts: &dyn Fn() -> Counts,
    phase: &Phase,
    failed: &Receiver<()>,
) -> Result<Sample, Failure> {
    watch(&setting.warm_up(), counts, failed, &|| true, &mut Vec::new())?;
    let mark = Mark::now(setting.device);
    let before = counts();
    phase.now.store(MEASURE, Ordering::Relaxed);
    let mut timeline = vec![Tick { at: Duration::ZERO, counts: before }];
    let has_counted = || phase.has_counted.load(Ordering::Relaxed);
    let watched = watch(setting, counts, failed, &has_counted, &mut timeline);
    let elapsed = mark.elapsed();
    phase.now.store(COOL_DOWN, Ordering::Relaxed);
    let after = counts();
    let spent = mark.spent(setting.device, elapsed);
    watched?;
    Ok(Sample {
        records: 0,
        latencies: Latencies::new(),
        spent,
        moved_bytes: after.bytes - before.bytes,
        padding_bytes: after.padding - before.padding,
        moved_records: after.records - before.records,
        writes: after.batches - before.batches,
        timeline,
    })
}

/// Waits for the duration of a measurement, and longer if nothing `has_counted` by then: a disk may
/// stall for all of a short one. Notes from time to time what was written.
fn watch(
    setting: &Setting<'_>,
    counts: &dyn Fn() -> Counts,
    failed: &Receiver<()>,
    has_counted: &dyn Fn() -> bool,
    timeline: &mut Vec<Tick>,
) -> Result<(), Failure> {
    let since = Instant::now();
    for tick in 1.. {
        if tick > TICKS && has_counted() {
            break;
        }
        let due = (setting.duration * tick / TICKS).saturating_sub(since.elapsed());
        select! {
            recv(failed) -> _ => return Ok(()),
            recv(setting.stop.receiver()) -> _ => return Err(stopped(setting)),
            default(due) => {}
        }
        let tick = Tick { at: since.elapsed(), counts: counts() };
        timeline.push(tick);
        if tick.counts.bytes > setting.bytes_max {
            return Ok(());
        }
    }
    Ok(())
}

/// How often a measurement is looked at. A look takes microseconds.
const TICKS: u32 = 50;

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    use crate::measure::machine::Device;
    use crate::options::engine::tests::parse;
    use crate::util::signal::Stop;

    #[test]
    fn a_measurement_lasts_until_something_was_acknowledged() {
        let dir = tempfile::tempdir().unwrap();
        let (engine, device, stop) = (parse(&[]), Device::below(dir.path()), Stop::new());
        let setting = Setting::new(&engine, &device, &stop, Duration::ZERO);
        let (phase, looks) = (Phase::default(), Cell::new(0));
        let late = 5 * TICKS;
        let counts = || {
            looks.set(looks.get() + 1);
            if looks.get() == late {
                assert!(phase.counts(), "it ended before anything was acknowledged");
            }
            Counts::default()
        };
        let (_failing, failed) = crossbeam_channel::bounded(1);
        let sample = observe(&setting, &counts, &phase, &failed).unwrap();
        assert!(looks.get() > late && sample.timeline.len() as u32 > 2 * TICKS);
    }
}
