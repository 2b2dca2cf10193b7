//! What a copy has confirmed, according to its cursor, and whether a cut has voided that since.

use std::sync::Arc;

use crate::engine::Log;
use crate::engine::append::flush::Target;
use crate::engine::commit::latch::Latch;
use crate::engine::consumer::registry::Consumers;
use crate::engine::for_readers::proof::Needs;
use crate::engine::for_readers::truncations::CutMark;
use crate::engine::read::position::Position;
use crate::engine::read::tail::TailFrom;
use crate::error::{ConsumerError, Error, ReplicationError, Result};
use crate::format::Confirmation;
use crate::seq::Seq;
use crate::sync::now;

/// A moment in the log's sequence of cuts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    InProcess(CutMark),
    /// The cut count in `state`.
    Stored(u64),
}

/// The records that a copy durably has, by their numbers at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confirmed {
    /// The copy never had an earlier record. [`Seq::NONE`] if nothing before it is missing.
    pub(crate) start_seq: Seq,
    pub(crate) last_seq: Seq,
    pub(crate) at: Moment,
    /// A shipper in another process has shown this, which it does only while it reads the log's
    /// shown watermark.
    pub(crate) is_shown: bool,
}

/// A request for a sync. Dropping it withdraws the request if the record has not been appended.
pub(crate) struct SyncRequest<'a> {
    log: &'a Log,
    latch: Arc<Latch>,
}

impl Drop for SyncRequest<'_> {
    fn drop(&mut self) {
        if !self.log.shared().is_forked() {
            self.log.shared().watermarks.forget(&self.latch);
        }
    }
}

impl Consumers {
    pub(crate) fn now(&self) -> Result<Moment> {
        Ok(match &self.0.log {
            Some(log) => Moment::InProcess(log.shared().truncations.mark()),
            None => Moment::Stored(self.state()?.cuts.count()),
        })
    }

    /// The highest record number that no cut since `moment` has reused.
    pub(crate) fn uncut_since(&self, moment: Moment) -> Result<Seq> {
        let cut = match (moment, &self.0.log) {
            (Moment::InProcess(mark), Some(log)) => log.shared().truncations.left_since(mark),
            (Moment::InProcess(_), None) => Some(0),
            (Moment::Stored(count), _) => {
                let state = self.state()?;
                state.cuts.lowest_since(count, state.first_seq)
            }
        };
        Ok(Seq::new(cut.unwrap_or(u64::MAX)))
    }

    /// Fails if the log is one of this process, and has failed or is closed.
    pub(crate) fn check_open(&self) -> Result<()> {
        match &self.0.log {
            Some(log) => log.check(),
            None => Ok(()),
        }
    }

    /// The last record that was appended, as far as this process can know.
    pub(crate) fn appended_seq(&self) -> Result<Seq> {
        match &self.0.log {
            Some(log) => Ok(log.appended_seq()),
            None => Ok(self.0.view(TailFrom::First)?.tail.written_seq()),
        }
    }

    /// Asks a log of this process to sync record `seq`, now or when it is appended.
    pub(crate) fn request_sync(&self, seq: Seq) -> Result<Option<SyncRequest<'_>>> {
        let Some(log) = &self.0.log else { return Ok(None) };
        Ok(log.request_durable(Target::Any(seq))?.map(|latch| SyncRequest { log, latch }))
    }

    /// Asks a log of this process to prove to other processes that a record is durable, as soon as
    /// it is. `choose` gets the last appended record, and selects one up to that.
    pub(crate) fn request_proof(&self, needs: Needs, choose: impl FnOnce(Seq) -> Option<Seq>) {
        if let Some(log) = self.0.log.as_ref().filter(|log| !log.shared().is_forked())
            && let Some(seq) = choose(log.appended_seq())
        {
            log.shared().proof.request(needs, seq.get(), log.durable_seq().get());
        }
    }

    /// Notifies a log of this process that `count` waits for a copy are about to end.
    pub(crate) fn expect_appends(&self, count: usize) {
        // Such appenders return long after their batch, when the commit delay has given up on them.
        // The first one would get a flush to itself, and all the others would wait for it.
        let Some(log) = self.0.log.as_ref().filter(|_| count > 1) else { return };
        log.shared().queue().expect_back(count as u32, now());
    }

    /// What the cursor `name` confirms, or its owner shows; `None` if there is no such consumer. A
    /// cursor before `wanted` confirms nothing, which saves comparing it with the log.
    pub(crate) fn confirmed(&self, name: &str, wanted: Seq) -> Result<Option<Confirmed>> {
        self.require_log()?;
        let at = self.now()?;
        let Some(stored) = self.cursor(name)? else { return Ok(None) };
        let shown = self.0.dir.shown(name, &stored);
        let cursor = shown.unwrap_or(stored);
        let is_shown = shown.is_some();
        let Some(copy) = cursor.owner.copy() else {
            return Ok(Some(Confirmed { start_seq: Seq::NONE, last_seq: Seq::NONE, at, is_shown }));
        };
        let last_seq = match copy.confirmation {
            Confirmation::Confirmed if cursor.seq >= wanted.get() => {
                self.0.view(TailFrom::First)?.last_common(&cursor)
            }
            Confirmation::Confirmed | Confirmation::Unconfirmed => Seq::NONE,
            Confirmation::Superseded => {
                return Err(ReplicationError::Superseded { last_common: None }.into());
            }
        };
        Ok(Some(Confirmed { start_seq: Seq::new(copy.start_seq), last_seq, at, is_shown }))
    }

    /// Records that the copy `name`, which ends at `end`, was turned away with `error`. If that
    /// contradicts its cursor, the cursor confirms nothing until the copy continues. It still holds
    /// its records, because another copy may have used the name by mistake. If the copy cannot
    /// continue at all, the cursor says so, because its position may look sound.
    pub(crate) fn doubt(&self, name: &str, end: Option<Position>, error: &Error) -> Result<()> {
        let Ok(Some(cursor)) = self.cursor(name) else { return Ok(()) };
        let is_refused = matches!(
            error,
            Error::Replication(ReplicationError::Gap { .. } | ReplicationError::Diverged { .. })
        );
        let Some(copy) = cursor.owner.copy() else { return Ok(()) };
        let confirmation = match error {
            Error::Replication(ReplicationError::Superseded { .. }) => Confirmation::Superseded,
            _ if end.map_or(0, |end| end.seq.get()) < cursor.seq => Confirmation::Unconfirmed,
            _ if is_refused => copy.confirmation,
            _ => return Ok(()),
        };
        match self.0.dir.lock(name, false) {
            // The copy that the cursor stands for is connected.
            Err(Error::Consumer(ConsumerError::InUse { .. })) => Ok(()),
            locked => {
                let mut file = locked?;
                let Some(stored) = file.load()? else { return Ok(()) };
                file.write(stored.with_copy(|copy| {
                    copy.confirmation = confirmation;
                    copy.is_refused |= is_refused;
                }))
            }
        }
    }
}
