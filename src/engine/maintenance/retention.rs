//! Applies a log's [`Retention`](crate::Retention): frees the segments that exceed its limits.
//!
//! 1. A segment expires by the log time of its newest batch. File times change when files are
//!    copied.
//! 2. The segments are chosen and freed under the `state` lock, so no cut can come in between.

use std::time::Duration;

use crate::engine::Log;
use crate::engine::maintenance::budget::{Budget, NOT_APPLIED};
use crate::engine::maintenance::truncate::Truncated;
use crate::engine::manifest::state_file::StateFile;
use crate::engine::supply::gate::Shortfall;
use crate::error::Result;
use crate::format::Cursor;
use crate::io::Access;
use crate::segment::headers::Headers;
use crate::segment::name::segment_filename;
use crate::segment::window::Window;
use crate::seq::Seq;
use crate::wakers::may_block;

/// The active segment is sealed after the age limit divided by this, but not before `SEAL_MIN`.
const SEALS_PER_AGE: u32 = 8;
const SEAL_MIN: Duration = Duration::from_secs(1);

/// What earlier rounds found out.
#[derive(Default)]
pub(super) struct Findings {
    ages: Ages,
    /// The last measurement of the log's other files. The upkeep thread discards it once a second.
    pub(super) budget: Option<Budget>,
    /// Nothing waits for this round, so a recent listing of the directory will do.
    pub(super) is_routine: bool,
    /// What kept the last round from freeing anything in a full log, and its outcome.
    held: Option<(Holder, Truncated)>,
}

/// A consumer that holds the oldest segment, and the log's cut count.
#[derive(PartialEq)]
struct Holder {
    name: String,
    cursor: Cursor,
    cuts: u64,
}

/// What earlier rounds found out about the age of segments.
#[derive(Default)]
struct Ages {
    /// The log's cut count when the other fields were set. A cut invalidates them.
    cuts: u64,
    /// The segments before this record have expired, but a consumer may still hold them.
    expired_before: Seq,
    /// The first record and the time of the segment that was examined last.
    last: Option<(Seq, u64)>,
}

/// The outcome of one round of retention.
pub(super) struct Retained {
    pub(super) freed: Truncated,
    /// The next spare does not fit, although every sealed segment was freed.
    pub(super) needs_seal: bool,
}

impl Log {
    /// Applies the log's [`Retention`](crate::Retention) now. The background thread does this as
    /// the log grows and once a second, so call it only to see the outcome or an error, or on a
    /// simulated disk.
    ///
    /// # Errors
    ///
    /// As [`truncate_before`](Self::truncate_before).
    pub fn apply_retention(&self) -> Result<Truncated> {
        self.require_own_process()?;
        may_block()?;
        self.retain(&mut Findings::default()).map(|retained| retained.freed)
    }

    /// What the supply of segments needs from retention.
    pub(super) fn shortfall(&self) -> Shortfall {
        self.shared().queue().supply.gate.shortfall()
    }

    pub(super) fn retain(&self, found: &mut Findings) -> Result<Retained> {
        let mut file = self.inner.state();
        let shortfall = self.shortfall();
        let unmet_bytes = shortfall.unmet_bytes;
        // Read before the round, so that a commit during it counts as a change.
        let holder = self.holder_if_full(&file, shortfall);
        // Refused appends ask for round after round, and one cursor is enough to answer them.
        if let (Some((before, freed)), Some(budget)) = (&found.held, found.budget)
            && holder.as_ref() == Some(before)
        {
            self.renew_quota(budget, Some(self.why_held()));
            return Ok(Retained { freed: *freed, needs_seal: false });
        }
        found.held = None;
        let retained = self.retain_in(&mut file, found, unmet_bytes)?;
        if retained.freed.segments == 0 && retained.freed.held_segments > 0 {
            found.held = holder.map(|holder| (holder, retained.freed));
        }
        // Sealing would take away the space that permits have reserved.
        if !retained.needs_seal || unmet_bytes.is_none() || self.shared().queue().has_permits() {
            return Ok(retained);
        }
        // A large active segment is in the way. Only the next segment would seal it, and that is
        // the one which does not fit.
        drop(self.inner.quiesce()?);
        let mut again = self.retain_in(&mut file, found, unmet_bytes)?;
        again.freed.segments += retained.freed.segments;
        again.freed.bytes += retained.freed.bytes;
        Ok(again)
    }

    /// The last known holder, if the log is refusing appends. No limit of its own can release its
    /// records then.
    fn holder_if_full(&self, file: &StateFile, shortfall: Shortfall) -> Option<Holder> {
        if shortfall.unmet_bytes.is_none() && !shortfall.is_disk_full {
            return None;
        }
        let (name, cursor) = self.consumers().last_holder()?;
        Some(Holder { name, cursor, cuts: file.current().cuts.count() })
    }

    /// Frees the segments that exceed the limits, and frees space for a spare of `unmet_bytes`.
    fn retain_in(
        &self,
        file: &mut StateFile,
        Findings { ages, budget, is_routine, .. }: &mut Findings,
        unmet_bytes: Option<u64>,
    ) -> Result<Retained> {
        let retention = self.options().retention;
        self.check()?;
        let checkpoint = Seq::new(file.current().checkpoint.as_ref().map_or(0, |last| last.seq));
        let has_sink = || {
            let consumers = self.consumers();
            if *is_routine { consumers.recent().have_sink() } else { consumers.have_sink() }
        };
        // A spool's producer may start before its sink has been created, and so may its standby.
        let passes_checkpoint =
            retention.beyond_checkpoint && (!retention.refuse_when_full || has_sink()?);
        let max = if passes_checkpoint { Seq::new(u64::MAX) } else { checkpoint.next() };
        let cuts = file.current().cuts.count();
        if cuts != ages.cuts {
            *ages = Ages { cuts, ..Ages::default() };
        }
        let by_age = match retention.age {
            Some(age) => self.expired_before(ages, age, max)?,
            None => Seq::NONE,
        };
        // Measuring lists the directory, and each append that a full log refuses has a round.
        if budget.is_none() || !self.is_long() {
            let measure = if *is_routine { Budget::recent } else { Budget::of };
            *budget = measure(self.options(), &*self.inner.storage)?;
        }
        let (by_bytes, is_over) =
            budget.map_or((Seq::NONE, false), |it| self.excess_before(it, unmet_bytes));
        let is_disk_full = self.shortfall().is_disk_full;
        let by_disk = if is_disk_full { self.one_segment_later() } else { Seq::NONE };
        let seq = by_age.max(by_bytes).max(by_disk).min(max).min(self.durable_seq().next());
        let freed = self.truncate_before_in(file, seq)?;
        if retention.age.is_some() && freed.first_seq <= self.appended_seq() {
            // Without the note, records only stay longer.
            let _noted = self.inner.clock.note(&*self.inner.storage, file.current());
        }
        if let Some(budget) = *budget {
            let why_full = || self.why_full(&freed, by_bytes, unmet_bytes);
            self.renew_quota(budget, retention.refuse_when_full.then(why_full));
        }
        let active_fills_disk = is_disk_full && by_disk == Seq::NONE && unmet_bytes.is_some();
        let needs_seal = is_over && freed.first_seq >= by_bytes || active_fills_disk;
        Ok(Retained { freed, needs_seal })
    }

    /// The first record to keep so that about a full segment is freed; [`Seq::NONE`] if none is
    /// sealed. If that is too little, the disk refuses the spare again, and another round follows.
    fn one_segment_later(&self) -> Seq {
        let mut first_kept = Seq::NONE;
        let mut bytes = 0;
        for segment in self.shared().segments().iter() {
            if bytes > self.options().segment_bytes / 2 || segment.last_seq == Seq::NONE {
                break;
            }
            bytes += segment.bytes;
            first_kept = segment.last_seq.next();
        }
        first_kept
    }

    /// Why the next spare may not fit, after a round that should have freed the records before
    /// `by_bytes`.
    fn why_full(&self, freed: &Truncated, by_bytes: Seq, unmet: Option<u64>) -> String {
        if freed.first_seq >= by_bytes {
            return match unmet {
                Some(bytes) => format!(
                    "a segment of {bytes} bytes does not fit; append or reserve less at a time, or \
                     raise the limit"
                ),
                None => NOT_APPLIED.to_owned(),
            };
        }
        if freed.held_segments > 0 {
            return self.why_held();
        }
        match self.options().retention.beyond_checkpoint {
            true => {
                "it has no consumer; create one, and retry when it has committed records (a \
                 follower counts only if its replica has a consumer)"
            }
            false => {
                "no checkpoint covers the oldest records; set a later one, or if only consumers \
                 need them, use beyond_checkpoint"
            }
        }
        .to_owned()
    }

    fn why_held(&self) -> String {
        let name = self.inner.holder.lock().clone();
        let who = name.map_or("a consumer".to_owned(), |name| format!("consumer {name}"));
        format!(
            "{who} has not committed the oldest records; retry when it has, or if it can do \
             without them, reset or remove it"
        )
    }

    /// The record after the expired segments that end before `max`. Seals the active segment if it
    /// is old enough, unless older segments are waiting to be freed.
    fn expired_before(&self, ages: &mut Ages, age: Duration, max: Seq) -> Result<Seq> {
        self.find_expired(ages, age, max);
        let is_waiting = ages.expired_before > self.first_seq();
        let active = self.shared().segments().last().filter(|it| it.last_seq == Seq::NONE).cloned();
        if let Some(active) = active.filter(|it| !is_waiting && it.first_seq < max)
            && let Some(time_nanos) = self.batch_time(active.first_seq, active.first_seq)
            && self.inner.clock.age(active.first_seq, time_nanos)
                >= (age / SEALS_PER_AGE).max(SEAL_MIN)
        {
            drop(self.inner.quiesce()?);
            self.find_expired(ages, age, max);
        }
        Ok(ages.expired_before)
    }

    /// Advances `ages` over the expired sealed segments that end before `max`.
    fn find_expired(&self, ages: &mut Ages, age: Duration, max: Seq) {
        let from = ages.expired_before;
        for span in self.sealed_before(max).iter().filter(|it| it.last_seq >= from) {
            let time_nanos = match ages.last {
                Some((first_seq, time_nanos)) if first_seq == span.first_seq => Some(time_nanos),
                _ => self.batch_time(span.first_seq, span.last_seq),
            };
            let time_nanos = match time_nanos {
                Some(time_nanos) => ages.last.insert((span.first_seq, time_nanos)).1,
                // A segment whose headers cannot be read expires with the next one.
                None if self.inner.clock.is_in_order(span.last_seq.next()) => continue,
                // The next one may be older, so this one is as young as its records can be.
                None => u64::MAX,
            };
            if self.inner.clock.age(span.last_seq, time_nanos) < age {
                break;
            }
            ages.expired_before = span.last_seq.next();
        }
    }

    /// The time of the newest batch of a segment up to record `seq`, if its headers lead there.
    fn batch_time(&self, segment: Seq, seq: Seq) -> Option<u64> {
        // An error must not end the round, or one unreadable file would suspend both limits.
        self.read_batch_time(segment, seq).ok().flatten()
    }

    fn read_batch_time(&self, segment: Seq, seq: Seq) -> Result<Option<u64>> {
        let shard = self.options().shard;
        let segment = segment.get();
        let file = self.inner.storage.open(&segment_filename(shard, segment), Access::Read)?;
        let mut headers = Headers::new(shard.get(), None, segment);
        let mut window = Window::default();
        let mut max_nanos = 0;
        while let Some((_, header)) = headers.next_in(&*file, &mut window)? {
            max_nanos = max_nanos.max(header.time_nanos);
            if header.last_seq() >= seq.get() {
                // In order, a larger time before the last one is that of a clock that was ahead.
                let is_in_order = self.inner.clock.is_in_order(seq);
                return Ok(Some(if is_in_order { header.time_nanos } else { max_nanos }));
            }
        }
        Ok(None)
    }
}
