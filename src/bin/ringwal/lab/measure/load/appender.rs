//! The appending threads, and their loop for each mode.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};
use std::{iter, thread};

use ringwal::{Batch, Commit};

use crate::lab::measure::baseline::wal::group::Frames;
use crate::lab::measure::case::{Case, Mode};
use crate::lab::measure::load::arrivals::Arrivals;
use crate::lab::measure::load::offered_load::OfferedLoad;
use crate::lab::measure::load::subject::{Subject, Tally, Target};
use crate::lab::measure::load::time_slices::{Follower, TimeSlices};
use crate::lab::measure::load::window::keep_in_flight;
use crate::lab::measure::records::acked::Acked;
use crate::lab::measure::records::content::Content;
use crate::lab::measure::sample::{Latencies, timed_every};
use crate::lab::measure::setting::{Setting, check_stop};
use crate::output::exit::Failure;

/// A thread buffers this many latencies before it uses a histogram. A histogram grows beyond 100
/// KiB, and the page faults of a thousand of them would distort the measurement.
const TIMES_MAX: usize = 4096;

/// Runs the threads of `case` while this thread runs `observe`, which ends the measurement. Returns
/// a tally for each subject, and the result of `observe`.
pub(super) fn run_threads<T>(
    setting: &Setting<'_>,
    case: &Case,
    run: u64,
    (subjects, slices): (&[Subject], &TimeSlices),
    observe: impl FnOnce() -> Result<T, Failure>,
) -> Result<(Vec<Tally>, T), Failure> {
    thread::scope(|scope| {
        let mut threads = Vec::with_capacity(case.threads);
        let started = (0..case.threads as u32).try_for_each(|number| {
            let thread = thread::Builder::new().name(format!("append-{number}"));
            let follow = move || follow_slices(setting, case, (run, number), subjects, slices);
            let thread = thread.spawn_scoped(scope, follow);
            threads.push(thread.map_err(|error| Failure::Setup("appender thread", error))?);
            Ok(())
        });
        let observed = started.and_then(|()| observe());
        let mut tallies: Vec<Tally> = subjects.iter().map(|_| Tally::new()).collect();
        for thread in threads {
            let stats = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            for (tally, stats) in tallies.iter_mut().zip(stats) {
                stats.times.add_to(&mut tally.latencies);
                tally.measured += stats.measured;
                tally.acked.push(stats.acked);
            }
        }
        Ok((tallies, observed?))
    })
}

/// The loop of one thread. Returns its statistics for each subject.
fn follow_slices(
    setting: &Setting<'_>,
    case: &Case,
    (run, number): (u64, u32),
    subjects: &[Subject],
    slices: &TimeSlices,
) -> Result<Vec<Stats>, Failure> {
    let follower = Follower(slices);
    let mut content = Content::new(run, number, case.size);
    let mut offered = OfferedLoad::new(case, run, number);
    let stats = |subject: &Subject| Stats {
        acked: subject.first.filter(|_| number == 0).into_iter().collect(),
        measured: 0,
        times: Times::new(),
        edges: Vec::new(),
    };
    let mut all: Vec<Stats> = subjects.iter().map(stats).collect();
    let arrivals = |_| Some(Arrivals::new(Duration::from_secs(1) / case.rate()?, case.window, run));
    let mut arrivals: Vec<_> = subjects.iter().map(arrivals).collect();
    // After the last slice, each subject that has arrivals gets one more turn for its backlog.
    let mut backlogs = if case.rate().is_some() { 0..subjects.len() } else { 0..0 };
    while let Some(subject) = follower.next().or_else(|| backlogs.next()) {
        let (content, offered, stats) = (&mut content, &mut offered, &mut all[subject]);
        let mut appender = Appender { follower: &follower, subject, case, content, offered, stats };
        let target = &subjects[subject].target;
        match &mut arrivals[subject] {
            Some(arrivals) if slices.is_over() => appender.catch_up(setting, target, arrivals)?,
            Some(arrivals) => appender.submit_to(target, arrivals, |_| follower.is_on(subject))?,
            None => appender.append_to(target)?,
        }
    }
    Ok(all)
}

/// A thread's state during one time slice.
struct Appender<'a> {
    follower: &'a Follower<'a>,
    subject: usize,
    case: &'a Case,
    content: &'a mut Content,
    offered: &'a mut OfferedLoad,
    stats: &'a mut Stats,
}

/// One thread's statistics for one subject.
struct Stats {
    acked: Acked,
    /// Records acknowledged during the measurement.
    measured: u64,
    times: Times,
    /// The subject's [edges](TimeSlices::edges) on the scale of its arrivals.
    edges: Vec<Duration>,
}

impl Stats {
    fn note(&mut self, seqs: RangeInclusive<u64>, since: Option<Instant>, is_measured: bool) {
        if is_measured {
            self.measured += seqs.end() + 1 - seqs.start();
        }
        self.acked.extend(seqs);
        if let Some(since) = since {
            self.times.note(since.elapsed());
        }
    }

    /// Adds the edges of the current slice, whose schedule has its zero at `origin`.
    fn add_edges(&mut self, all: &[Instant], origin: Instant) {
        self.edges.extend(all[self.edges.len()..].iter().map(|&edge| edge - origin));
    }

    /// Whether a time of the schedule is in a measured part.
    fn is_measured(&self, due: Duration) -> bool {
        self.edges.partition_point(|&edge| edge <= due) % 2 == 1
    }
}

/// The append latencies of one thread.
struct Times {
    histogram: Latencies,
    /// Latencies that are not in the histogram yet.
    listed: Vec<Duration>,
}

impl Times {
    fn new() -> Times {
        Times { histogram: Latencies::new(), listed: Vec::new() }
    }

    fn note(&mut self, time: Duration) {
        self.listed.push(time);
        if self.listed.len() == TIMES_MAX {
            self.listed.drain(..).for_each(|time| self.histogram.record(time));
        }
    }

    fn add_to(&self, all: &mut Latencies) {
        all.add(&self.histogram);
        self.listed.iter().for_each(|&time| all.record(time));
    }
}

impl Appender<'_> {
    /// Appends in the case's mode until the time slice ends.
    fn append_to(&mut self, target: &Target) -> Result<(), Failure> {
        match (target, self.case.mode) {
            (Target::Log(log, _), Mode::Async) => {
                let wait = |ticket: Commit| Ok(ticket.wait()?.get());
                self.append_window(|record| Ok(log.submit(record)?), wait)
            }
            (Target::Log(log, _), Mode::Batch) => {
                let push = |batch: &mut Batch, record: &[u8]| Ok(batch.push(record).map(drop)?);
                let append = |batch: &mut Batch| {
                    let last = log.append(&*batch)?.get();
                    batch.clear();
                    Ok(last)
                };
                self.append_batches(Batch::new(), push, append)
            }
            (Target::Log(log, _), _) => self.append_each(|record| Ok(log.append(record)?.get())),
            (Target::Group(group, _), Mode::Batch) => {
                let push = |frames: &mut Frames, record: &[u8]| group.push(frames, record);
                let append = |frames: &mut Frames| {
                    let last = group.append_all(frames)?;
                    frames.clear();
                    Ok(last)
                };
                self.append_batches(Frames::default(), push, append)
            }
            (Target::Group(group, _), _) => self.append_each(|record| group.append(record)),
            (Target::Channel(channel, _), _) => {
                self.append_window(|record| channel.submit(record), |ticket| channel.wait(ticket))
            }
        }
    }

    /// Submits the backlog of the measurement, for at most its length again. A record that is still
    /// unsent then counts with its age so far.
    fn catch_up(
        &mut self,
        setting: &Setting<'_>,
        target: &Target,
        arrivals: &mut Arrivals,
    ) -> Result<(), Failure> {
        let end = self.stats.edges.last().copied().unwrap_or_default();
        let (origin, since) = (arrivals.resume(), Instant::now());
        self.submit_to(target, arrivals, |due| {
            due < origin + end && since.elapsed() < setting.duration && !setting.stop.is_stopped()
        })?;
        while arrivals.next < end {
            check_stop(setting.stop)?;
            if self.stats.is_measured(arrivals.next) {
                self.stats.times.note(arrivals.elapsed.saturating_sub(arrivals.next));
            }
            arrivals.advance();
        }
        Ok(())
    }

    /// Submits records as they arrive, while `is_on`.
    fn submit_to(
        &mut self,
        target: &Target,
        arrivals: &mut Arrivals,
        is_on: impl Fn(Instant) -> bool,
    ) -> Result<(), Failure> {
        match target {
            Target::Log(log, _) => {
                let wait = |ticket: Commit| Ok(ticket.wait()?.get());
                self.submit_each(arrivals, is_on, |record| Ok(log.submit(record)?), wait)
            }
            Target::Channel(channel, _) => {
                let wait = |ticket| channel.wait(ticket);
                self.submit_each(arrivals, is_on, |record| channel.submit(record), wait)
            }
            Target::Group(..) => unreachable!("the baseline WAL for arrivals has tickets"),
        }
    }

    fn submit_each<T: Send>(
        &mut self,
        arrivals: &mut Arrivals,
        is_on: impl Fn(Instant) -> bool,
        submit: impl Fn(&[u8]) -> Result<T, Failure>,
        wait: impl Fn(T) -> Result<u64, Failure> + Sync,
    ) -> Result<(), Failure> {
        let mut submitted = self.appended();
        let submit = || {
            let record = self.content.record(submitted);
            submitted += 1;
            submit(record)
        };
        let origin = arrivals.resume();
        let wait = |ticket, due: Instant| {
            let seq = wait(ticket)?;
            self.stats.add_edges(&self.follower.0.edges(self.subject), origin);
            let since = self.stats.is_measured(due - origin).then_some(due);
            self.stats.note(seq..=seq, since, self.follower.counts(self.subject));
            Ok(())
        };
        let no_thread = |error| Failure::Setup("waiter thread", error);
        arrivals.run(is_on, submit, wait, no_thread)?;
        self.stats.add_edges(&self.follower.0.edges(self.subject), origin);
        Ok(())
    }

    fn is_on(&self) -> bool {
        self.follower.is_on(self.subject)
    }

    /// The number of this thread's records that the subject has acknowledged.
    fn appended(&self) -> u64 {
        self.stats.acked.records()
    }

    /// Appends one record at a time and waits for it.
    fn append_each(
        &mut self,
        append: impl Fn(&[u8]) -> Result<u64, Failure>,
    ) -> Result<(), Failure> {
        while self.is_on() {
            let record = self.content.record(self.stats.acked.records());
            let since = Instant::now();
            let seq = append(record)?;
            self.note(seq..=seq, since);
            self.offered.count();
            self.offered.pause();
        }
        Ok(())
    }

    /// Keeps a window of records outstanding and waits for the oldest.
    fn append_window<T>(
        &mut self,
        submit: impl Fn(&[u8]) -> Result<T, Failure>,
        wait: impl Fn(T) -> Result<u64, Failure>,
    ) -> Result<(), Failure> {
        let mut submitted = self.appended();
        let every = if self.case.is_paced() { 1 } else { timed_every(self.case.window) };
        loop {
            let tickets = iter::from_fn(|| {
                if !self.follower.is_on(self.subject) || self.offered.is_due() {
                    return None;
                }
                let record = self.content.record(submitted);
                let since = submitted.is_multiple_of(every).then(Instant::now);
                submitted += 1;
                self.offered.count();
                Some(submit(record).map(|ticket| (ticket, since)))
            });
            keep_in_flight(self.case.window, tickets, |(ticket, since)| {
                let seq = wait(ticket)?;
                let is_measured = self.follower.counts(self.subject);
                let since = since.filter(|&since| self.follower.overlaps(self.subject, since));
                self.stats.note(seq..=seq, since, is_measured);
                Ok(())
            })?;
            if !self.is_on() {
                return Ok(());
            }
            self.offered.pause();
        }
    }

    /// Appends one atomic batch of `window` records at a time and waits for it.
    fn append_batches<B>(
        &mut self,
        mut batch: B,
        push: impl Fn(&mut B, &[u8]) -> Result<(), Failure>,
        append: impl Fn(&mut B) -> Result<u64, Failure>,
    ) -> Result<(), Failure> {
        let window = self.case.window;
        while self.is_on() {
            for number in (self.appended()..).take(window) {
                push(&mut batch, self.content.record(number))?;
            }
            let since = Instant::now();
            let last = append(&mut batch)?;
            self.note(last + 1 - window as u64..=last, since);
            self.offered.count();
            self.offered.pause();
        }
        Ok(())
    }

    /// Records the acknowledgement of this thread's next records.
    fn note(&mut self, seqs: RangeInclusive<u64>, since: Instant) {
        let is_measured = self.follower.counts(self.subject);
        let since = self.follower.overlaps(self.subject, since).then_some(since);
        self.stats.note(seqs, since, is_measured);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_time_counts_once_whether_it_is_still_listed_or_not() {
        for count in [1, TIMES_MAX, 2 * TIMES_MAX + 1] {
            let (mut times, mut all) = (Times::new(), Latencies::new());
            (0..count).for_each(|_| times.note(Duration::from_micros(1)));
            assert!(times.listed.len() < TIMES_MAX);
            times.add_to(&mut all);
            assert_eq!(all.count(), count as u64);
        }
    }
}
