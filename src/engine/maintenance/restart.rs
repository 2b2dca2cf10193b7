//! Restarts the log at a higher sequence number, after a snapshot from another replica.
//!
//! One write of `state` is the commit point. It names the next record and the checkpoint before it.
//! The rest is cleanup, as in a truncation of all records, and recovery finishes it after a crash.

use crate::engine::Log;
use crate::engine::commit::ring_thread::control::Control;
use crate::engine::consumer::hold::{DirLock, Intent};
use crate::error::{Error, Result};
use crate::seq::Seq;
use crate::sync::channel::bounded;
use crate::wakers::may_block;

impl Log {
    /// Durably removes every record and restarts the log at `seq`, the number of the next append.
    /// `payload` becomes a checkpoint that covers all records before `seq`. Use this on a replica
    /// that has installed a snapshot from another one. Appends wait during the call.
    ///
    /// The call is atomic: after a crash, the log is either unchanged or restarted with its
    /// checkpoint. Waiters for records before `seq` return as if those records were durable. If
    /// sequence numbers are skipped, each [`Consumer`](crate::Consumer) reports them as missed.
    ///
    /// ```
    /// use ringwal::{Log, Seq};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let log = Log::open(dir.path().join("log"))?;
    /// log.append("an outdated entry")?;
    /// log.restart_at(Seq::new(5001), "snapshot-5000")?;
    /// assert_eq!(log.append("entry 5001")?, Seq::new(5001));
    /// log.close()?;
    ///
    /// let log = Log::open(dir.path().join("log"))?;
    /// assert_eq!((log.first_seq(), log.durable_seq()), (Seq::new(5001), Seq::new(5001)));
    /// assert_eq!(log.last_checkpoint().map(|last| last.seq), Some(Seq::new(5000)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// These errors change nothing: [`Error::OutOfRange`] if `seq` is not after the last record
    /// (call [`truncate_after`](Self::truncate_after) first), [`Error::RecordTooLarge`] for the
    /// payload, [`Error::StatesUsedUp`], and [`Error::Consumer`] if a consumer within its
    /// limits has not committed every record. Other errors are as for [`append`](Self::append).
    pub fn restart_at(&self, seq: Seq, payload: impl AsRef<[u8]>) -> Result<()> {
        self.shared().require_own_process()?;
        may_block()?;
        let mut file = self.inner.state();
        file.require_generations()?;
        let frozen = self.inner.quiesce()?;
        let min = self.appended_seq().next();
        let max = SEQ_MAX;
        if seq < min || seq > max {
            return Err(Error::OutOfRange { op: "restart_at", seq, min, max });
        }
        let last = seq.prev();
        let state = self.with_checkpoint(file.current(), last, last, payload.as_ref())?;
        let all = self.shared().segments().clone();
        let _announced = DirLock::for_truncation(&*self.inner.storage);
        if !all.is_empty() {
            self.consumers().require_released(min, Intent::Free)?;
        }
        self.free(&mut file, state, &all, seq, None)?;
        let count = file.current().cuts.count();
        let (reply, answer) = bounded(1);
        self.shared().control(Control::Reset(last.get(), count, reply));
        self.inner.run_until(|| !answer.is_empty());
        let _ = answer.recv();
        drop(frozen);
        Ok(())
    }
}

/// The highest sequence number to restart at. `u64::MAX` is never assigned.
const SEQ_MAX: Seq = Seq::new(u64::MAX - 1);
