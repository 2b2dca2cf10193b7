//! The side of appends: taking a spare, requesting one, and learning of its refusal.

use crate::engine::supply::{Attempt, Purpose, Spare, State, Supply};
use crate::error::{Error, Result};
use crate::io::FileId;

/// The request of one waiting append for a segment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Request {
    /// The number of refusals that do not concern it (S2).
    refusals_before: Option<u64>,
    /// The same number when it began to wait for capacity, or behind other appends.
    refusals_before_queued: Option<u64>,
    /// The size to which it has raised the merged request.
    raised_to: Option<u64>,
}

impl Request {
    /// The append no longer waits for a segment, so it has nothing to withdraw.
    pub(crate) fn served(&mut self) {
        self.raised_to = None;
    }
}

impl Supply {
    /// Whether the active segment accepts this write class (E2).
    #[inline(always)]
    pub(crate) fn accepts(&self, purpose: Purpose) -> bool {
        purpose >= self.active.class
    }

    /// The number of ready spares of at least `bytes`, without emergency segments.
    pub(crate) fn spares_of(&self, bytes: u64) -> usize {
        self.ready.iter().filter(|it| it.class == Purpose::Keep && it.bytes >= bytes).count()
    }

    /// Takes the next active segment, of at least `need` bytes. If none is ready, requests one.
    pub(crate) fn take(&mut self, need: u64, purpose: Purpose) -> Option<Spare> {
        let find = |class| self.ready.iter().position(|it| it.bytes >= need && it.class <= class);
        // A normal spare comes first, even for a write that may use an emergency segment (E1).
        let Some(at) = find(Purpose::Keep).or_else(|| find(purpose)) else {
            self.want(need);
            let smallest = &mut self.demand.needs[purpose as usize];
            *smallest = Some(smallest.map_or(need, |smallest| smallest.min(need)));
            if purpose > self.refusals.offered_class {
                // That refusal does not say whether this write can have an emergency segment.
                self.refusals.cause = None;
            }
            return None;
        };
        let spare = self.ready.remove(at);
        self.active = spare;
        // The other writes that wait may fit in this segment. If not, they state their need again.
        self.demand.needs = [None; 3];
        Some(spare)
    }

    /// The files of the ready spares, without emergency segments.
    pub(crate) fn ready_files(&self) -> Vec<FileId> {
        self.ready.iter().filter(|it| it.class == Purpose::Keep).map(|it| it.file).collect()
    }

    /// Makes a spare surplus, if it is still ready. The caller must wake the ring thread.
    pub(crate) fn give_up(&mut self, file: FileId) {
        self.pool.surplus_spares.extend(self.ready.extract_if(.., |it| it.file == file));
    }

    /// Takes all spares, for removal at close.
    pub(crate) fn take_all(&mut self) -> Vec<Spare> {
        self.ready.drain(..).chain(self.pool.surplus_spares.drain(..)).collect()
    }

    /// Requests a spare of at least `bytes`. The caller must wake the ring thread.
    pub(crate) fn want(&mut self, bytes: u64) {
        self.demand.last_need = bytes;
        self.demand.wanted = self.demand.wanted.max(Some(bytes));
    }

    /// The merged request that no spare has been started for.
    pub(crate) fn wanted(&self) -> Option<u64> {
        self.demand.wanted
    }

    /// Requests the first segment before any append. A log with emergency segments skips this: they
    /// would be prepared first, which is slow, and the log may only be read.
    pub(crate) fn request_first_segment(&mut self) {
        self.demand.wanted = if self.has_emergency_segments() { None } else { Some(0) };
    }

    /// Requests the missing emergency segments, although no append is blocked (E3).
    pub(crate) fn request_emergency_segments(&mut self) {
        self.want(0);
    }

    /// Whether a spare is requested or in preparation.
    pub(crate) fn is_pending(&self) -> bool {
        self.state != State::Idle || self.demand.wanted.is_some()
    }

    /// Whether an append was blocked when the spare in preparation began.
    pub(crate) fn is_awaited(&self) -> bool {
        match self.state {
            State::Idle | State::Shedding => false,
            State::AwaitingRetention(attempt)
            | State::Filling(attempt)
            | State::Renaming { attempt, .. }
            | State::Preparing { attempt, .. } => attempt.is_on_demand,
        }
    }

    /// Whether the disk has refused the last such spare, and none has been prepared since.
    pub(crate) fn disk_refuses_appends(&self) -> bool {
        self.refusals.is_full && self.refusals.was_by_disk && self.refusals.attempt.is_on_demand
    }

    /// The cause of the last refusal, unless that is out of date.
    pub(crate) fn refusal(&self) -> Option<&Error> {
        self.refusals.cause.as_ref()
    }

    /// Whether the spare that was refused last was no larger than a batch of `bytes` would get.
    pub(crate) fn has_refused_ordinary(&self, bytes: u64) -> bool {
        let attempt = self.refusals.attempt;
        attempt.is_on_demand && (!attempt.is_oversize || attempt.bytes <= bytes)
    }

    /// The number of refusals that do not concern an append that arrives now. That includes the
    /// spare in preparation, because its allocation may predate freed disk space.
    fn refusals_so_far(&self) -> u64 {
        self.refusals.count + u64::from(self.state != State::Idle)
    }

    /// Records that an append waits, although it has not asked for a segment yet.
    pub(crate) fn queue_up(&self, request: &mut Request) {
        request.refusals_before_queued.get_or_insert(self.refusals_so_far());
    }

    /// Whether the refusal of another append's spare also answers the latest request (S2).
    fn shares_refusal(&self, request: &Request) -> bool {
        let refusals = &self.refusals;
        let Attempt { bytes, is_on_demand, is_oversize } = refusals.attempt;
        request.refusals_before_queued.is_some_and(|before| before < refusals.count)
            && is_on_demand
            // A disk that refuses 100 MiB for a large record may still have 32 for a small one.
            && (!is_oversize || bytes <= self.demand.last_need)
            // An emergency segment that was too small for one write may fit another.
            && refusals.offered_class == Purpose::Keep
    }

    /// Decides whether an append that has just found no segment may wait for one (S2).
    /// `wanted_by_others` is what [`wanted`](Self::wanted) returned before that attempt.
    pub(crate) fn may_wait(
        &mut self,
        request: &mut Request,
        wanted_by_others: Option<u64>,
    ) -> Result<()> {
        if let Some(cause) = &self.refusals.cause
            && self.shares_refusal(request)
        {
            self.demand.wanted = wanted_by_others;
            return Err(cause.clone());
        }
        if self.demand.wanted != wanted_by_others {
            request.raised_to = self.demand.wanted;
        }
        match (request.refusals_before, &self.refusals.cause) {
            // No spare has been refused since. If one was prepared, it was too small or went to
            // another appender.
            (Some(before), _) if self.refusals.count <= before => {}
            (Some(_), Some(cause)) if self.refusals.attempt.is_on_demand => {
                if matches!(cause, Error::LogFull { .. }) {
                    // A merged request that can never fit would make the next append fail too.
                    self.demand.wanted = wanted_by_others;
                }
                return Err(cause.clone());
            }
            // The request is new, or its refusal is gone, or the spare was started ahead of need
            // before this append woke up. Such a refusal is not final: only for a blocked append
            // does the log seal the active segment to free it, or try a smaller spare.
            _ => request.refusals_before = Some(self.refusals_so_far()),
        }
        Ok(())
    }

    /// The size of the append that has just found no segment. Permits have `reserved_bytes`.
    pub(crate) fn last_need(&self, reserved_bytes: u64) -> u64 {
        // The refused spare may have been for a larger append, so its size does not decide. Nor do
        // the permits, for which a request includes up to twice their bytes.
        self.demand.last_need.saturating_sub(2 * reserved_bytes)
    }

    /// The error for a refused append of `bytes`. If it can never fit in the spool, the `refusal`
    /// would make the caller retry for ever.
    pub(crate) fn explain(&self, refusal: Error, bytes: u64) -> Error {
        if let (Error::LogFull { .. }, Some(quota)) = (&refusal, self.gate.quota())
            && bytes.next_multiple_of(quota.block_bytes) > quota.spare_bytes_max
        {
            return Error::RecordTooLarge { bytes, limit: quota.spare_bytes_max };
        }
        refusal
    }

    /// Withdraws the request of an append that has stopped waiting.
    pub(crate) fn withdraw(&mut self, request: &Request) {
        if request.raised_to.is_some() && self.demand.wanted == request.raised_to {
            // A merged request that can never fit would make the next append fail. An ordinary
            // spare wakes the other waiters, and they ask for what they need.
            self.demand.wanted = Some(0);
        }
    }

    /// Takes the latest refusal, for a caller that does not wait. That of a spare prepared ahead of
    /// need is dropped, because disk space may have been freed since.
    pub(crate) fn take_refusal(&mut self) -> Option<Error> {
        let cause = self.refusals.cause.take();
        if self.refusals.attempt.is_on_demand { cause } else { None }
    }
}
