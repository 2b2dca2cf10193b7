//! Waits until the effects of a command may be shown.
//!
//! 1. The outcome of a wait counts only if its follower is still the named one. Otherwise the call
//!    waits again, under the new setting.
//! 2. `confirmed_seq` changes only under the lock of `setting`, so what one follower has confirmed
//!    never counts for the next.
//!
//! Threading: any thread. No other lock is taken under `setting`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::replication::WalShipper;
use crate::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::sync::{Mutex, now};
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

/// A follower from the moment at which it is named until the next change.
struct Setting {
    follower: NamedFollower,
    is_replaced: AtomicBool,
    /// The last record for which a snapshot's wait has timed out. No snapshot waits again until the
    /// follower has it.
    missed_seq: AtomicU64,
}

impl Setting {
    fn is_replaced(&self) -> bool {
        self.is_replaced.load(Ordering::Acquire)
    }

    /// A change of the setting does not restart the timeout. A program that applies its
    /// configuration every second would otherwise keep its calls waiting for ever.
    fn time_left(&self, started: Instant, timeout_max: Duration) -> Duration {
        self.follower.timeout.min(timeout_max).saturating_sub(now().duration_since(started))
    }
}

/// Waits for the log and for its follower.
pub(super) struct Confirmer {
    pub(super) shipper: WalShipper,
    setting: Mutex<Option<Arc<Setting>>>,
    /// The highest record that the follower is known to have; `u64::MAX` without a follower.
    confirmed_seq: AtomicU64,
}

impl Confirmer {
    pub(super) fn new(log: &Log) -> Confirmer {
        Confirmer {
            shipper: WalShipper::new(log.consumers()),
            setting: Mutex::default(),
            confirmed_seq: AtomicU64::new(u64::MAX),
        }
    }

    pub(super) fn set_follower(&self, follower: Option<NamedFollower>) {
        let mut setting = self.setting.lock();
        let replaced = setting.take();
        if let Some(follower) = follower {
            // Even the same name may now belong to another replica.
            self.confirmed_seq.store(0, Ordering::Release);
            *setting = Some(Arc::new(Setting {
                follower,
                is_replaced: AtomicBool::new(false),
                missed_seq: AtomicU64::new(0),
            }));
        } else {
            self.confirmed_seq.store(u64::MAX, Ordering::Release);
        }
        let Some(replaced) = replaced else { return };
        // Marked under the lock, so that its confirmations never count for the next follower
        // (invariant 2). Woken after it, because wakers are user code.
        replaced.is_replaced.store(true, Ordering::Release);
        drop(setting);
        self.shipper.wake_waits(&replaced.follower.name);
    }

    /// Blocks until neither a crash nor, with a follower, a failover can undo `mark`.
    pub(super) fn wait(&self, mark: &Mark) -> Result<()> {
        let seq = match mark {
            Mark::Recovered(seq) => *seq,
            Mark::Submitted(commit) => commit.wait()?,
        };
        self.wait_for_follower(seq, Duration::MAX)
    }

    /// The async form of [`wait`](Self::wait).
    pub(super) async fn wait_async(&self, mark: Mark) -> Result<()> {
        let seq = match mark {
            Mark::Recovered(seq) => seq,
            Mark::Submitted(commit) => commit.await?,
        };
        let mut started = None;
        while let Some(setting) = self.setting_to_ask(seq) {
            let left = setting.time_left(*started.get_or_insert_with(now), Duration::MAX);
            let name = &setting.follower.name;
            // Boxed, so that the future of a machine without a follower stays small.
            let wait =
                Box::pin(self.shipper.wait_unless_async(name, seq, left, || setting.is_replaced()));
            self.record(&setting, seq, wait.await)?;
        }
        Ok(())
    }

    /// Gives the follower some time to reach `seq`, and returns whether it did. A follower that is
    /// down must not keep a snapshot from freeing disk space, or `close` from returning.
    pub(super) fn lets_follower_reach(&self, seq: Seq) -> bool {
        let Some(setting) = self.setting_to_ask(seq) else { return true };
        let missed_seq = Seq::new(setting.missed_seq.load(Ordering::Relaxed));
        if self.wait_for_follower(missed_seq, Duration::ZERO).is_err() {
            return false;
        }
        let has_reached = self.wait_for_follower(seq, SNAPSHOT_WAIT_MAX).is_ok();
        if !has_reached {
            setting.missed_seq.store(seq.get(), Ordering::Relaxed);
        }
        has_reached
    }

    pub(super) fn wait_for_follower(&self, seq: Seq, timeout_max: Duration) -> Result<()> {
        let mut started = None;
        while let Some(setting) = self.setting_to_ask(seq) {
            let left = setting.time_left(*started.get_or_insert_with(now), timeout_max);
            let name = &setting.follower.name;
            let waited = self.shipper.wait_unless(name, seq, left, &|| setting.is_replaced());
            self.record(&setting, seq, waited)?;
        }
        Ok(())
    }

    /// `None` if there is no follower, or it is known to have record `seq`.
    fn setting_to_ask(&self, seq: Seq) -> Option<Arc<Setting>> {
        if seq.get() <= self.confirmed_seq.load(Ordering::Acquire) {
            return None;
        }
        self.setting.lock().clone()
    }

    /// Records the outcome of a wait under `setting`. Fails if that ends the call.
    fn record(&self, setting: &Setting, seq: Seq, waited: Result<bool>) -> Result<()> {
        let _unchanged = self.setting.lock();
        if setting.is_replaced() {
            return Ok(());
        }
        match waited {
            Ok(true) => {
                self.confirmed_seq.fetch_max(seq.get(), Ordering::Release);
                Ok(())
            }
            // `Closed` would tell the caller that its command was not applied.
            Ok(false) | Err(Error::Closed) => {
                Err(MachineError::Unconfirmed { follower: setting.follower.name.clone() }.into())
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
        let confirmer = Confirmer::new(&log);
        confirmer.set_follower(Some(follower));
        let setting = confirmer.setting_to_ask(first).unwrap();
        let last_wait_after = |seq| {
            assert!(!confirmer.lets_follower_reach(seq));
            Seq::new(setting.missed_seq.load(Ordering::Relaxed))
        };
        assert_eq!([first, second].map(last_wait_after), [first, first]);
        confirmer.shipper.acknowledge("standby", first, first, 0);
        assert_eq!(last_wait_after(second), second);
    }
}
