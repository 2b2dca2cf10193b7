//! Waits until the effects of a command may be shown.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::replication::WalShipper;
use crate::{Commit, Error, Log, MachineError, Result, Seq};

/// The longest that a snapshot waits for the follower at a time.
const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(5);

/// The follower that must confirm each change.
#[derive(Clone, Debug)]
pub(super) struct NamedFollower {
    pub(super) name: String,
    pub(super) timeout: Duration,
}

/// The last record that a reply or a read depends on.
#[derive(Clone)]
pub(super) enum Mark {
    Recovered(Seq),
    Submitted(Commit),
}

/// Waits for the log and for its follower. Any thread may use it.
pub(super) struct Confirmer {
    log: Log,
    pub(super) shipper: WalShipper,
    follower: Option<NamedFollower>,
    /// The highest record that the follower is known to have.
    confirmed_seq: AtomicU64,
    /// The last record for which a snapshot's wait has timed out. No snapshot waits again until the
    /// follower has it.
    missed_seq: AtomicU64,
}

impl Confirmer {
    pub(super) fn new(log: &Log, follower: Option<NamedFollower>) -> Confirmer {
        Confirmer {
            log: log.clone(),
            shipper: WalShipper::new(log.consumers()),
            follower,
            confirmed_seq: AtomicU64::new(0),
            missed_seq: AtomicU64::new(0),
        }
    }

    /// Blocks until neither a crash nor, with a follower, a failover can undo `mark`.
    pub(super) fn wait(&self, mark: &Mark) -> Result<()> {
        let seq = match mark {
            Mark::Recovered(seq) => *seq,
            Mark::Submitted(commit) => self.log.wait_for(commit)?,
        };
        self.wait_for_follower(seq, Duration::MAX)
    }

    /// The async form of [`wait`](Self::wait).
    pub(super) async fn wait_async(&self, mark: Mark) -> Result<()> {
        let seq = match mark {
            Mark::Recovered(seq) => seq,
            Mark::Submitted(commit) => commit.await?,
        };
        let Some(follower) = self.follower_to_ask(seq) else { return Ok(()) };
        // Boxed, so that the future of a machine without a follower stays small.
        let wait = Box::pin(self.shipper.wait_until(&follower.name, seq, Some(follower.timeout)));
        self.confirm(follower, seq, wait.await)
    }

    /// Gives the follower some time to reach `seq`, and returns whether it did. A follower that is
    /// down must not keep a snapshot from freeing disk space, or `close` from returning.
    pub(super) fn lets_follower_reach(&self, seq: Seq) -> bool {
        let missed_seq = Seq::new(self.missed_seq.load(Ordering::Relaxed));
        if self.wait_for_follower(missed_seq, Duration::ZERO).is_err() {
            return false;
        }
        let has_reached = self.wait_for_follower(seq, SNAPSHOT_WAIT_MAX).is_ok();
        if !has_reached {
            self.missed_seq.store(seq.get(), Ordering::Relaxed);
        }
        has_reached
    }

    fn wait_for_follower(&self, seq: Seq, timeout_max: Duration) -> Result<()> {
        let Some(follower) = self.follower_to_ask(seq) else { return Ok(()) };
        let timeout = follower.timeout.min(timeout_max);
        self.confirm(follower, seq, self.shipper.wait_for(&follower.name, seq, timeout))
    }

    fn follower_to_ask(&self, seq: Seq) -> Option<&NamedFollower> {
        self.follower.as_ref().filter(|_| seq.get() > self.confirmed_seq.load(Ordering::Relaxed))
    }

    fn confirm(&self, follower: &NamedFollower, seq: Seq, waited: Result<bool>) -> Result<()> {
        match waited {
            Ok(true) => {
                self.confirmed_seq.fetch_max(seq.get(), Ordering::Relaxed);
                Ok(())
            }
            // `Closed` would tell the caller that its command was not applied.
            Ok(false) | Err(Error::Closed) => {
                Err(MachineError::Unconfirmed { follower: follower.name.clone() }.into())
            }
            Err(error) => Err(error),
        }
    }
}

#[cfg(not(ringwal_model))]
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_wait_for_a_dead_follower_once_and_again_after_it_has_caught_up() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        let [first, second] = ["one", "two"].map(|record| log.append(record).unwrap());
        let follower = NamedFollower { name: "standby".to_owned(), timeout: Duration::ZERO };
        let confirmer = Confirmer::new(&log, Some(follower));
        let last_wait_after = |seq| {
            assert!(!confirmer.lets_follower_reach(seq));
            Seq::new(confirmer.missed_seq.load(Ordering::Relaxed))
        };
        assert_eq!([first, second].map(last_wait_after), [first, first]);
        confirmer.shipper.acknowledge("standby", first, first, 0);
        assert_eq!(last_wait_after(second), second);
    }
}
