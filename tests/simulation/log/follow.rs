//! Tails in the log's process and in another one. A returned record survives every later power cut,
//! and a tail never continues past records that were cut off.

use std::time::Duration;

use ringwal::{Error, Log, Seq, Tail, TailFrom};

use super::model::{Broken, ensure};
use super::world::World;

/// A tail that lives as long as its log is open, and what was cut off since it began.
pub(crate) struct Follower {
    tail: Tail,
    /// Whether the tail sees only the files, as in another process.
    is_elsewhere: bool,
    /// The last record that remained after every cut.
    left: u64,
    /// The number of cuts since the last poll, and the first record at that poll. After many
    /// changes, `state` shows that records are gone, but not always which.
    unseen: (u32, u64),
}

impl World {
    /// The log was cut after `seq`, or perhaps was.
    pub(crate) fn follow_cut(&mut self, seq: u64) {
        if let Some(follower) = &mut self.follower {
            follower.left = follower.left.min(seq);
            follower.unseen.0 += 1;
        }
    }

    /// Reads the available records from the current tail, or from a new one.
    pub(crate) fn follow(&mut self, log: &Log) -> Result<(), Broken> {
        let mut follower = match self.follower.take() {
            Some(follower) => follower,
            None => {
                let is_elsewhere = self.rng.percent(75);
                let from = match self.rng.below(4) {
                    0 => TailFrom::First,
                    1 => TailFrom::Checkpoint,
                    2 => TailFrom::Last(self.rng.below(9)),
                    _ => Seq::new(self.model.acked + 1).into(),
                };
                self.tell(|| format!("follow from {from:?}, elsewhere: {is_elsewhere}"));
                let began = match is_elsewhere {
                    true => Log::builder("sim").disk(&self.disk).tail(from),
                    false => log.tail(from),
                };
                match began {
                    Ok(tail) => {
                        let unseen = (0, log.first_seq().get());
                        Follower { tail, is_elsewhere, left: u64::MAX, unseen }
                    }
                    Err(Error::Truncated { seq, .. }) if seq.get() < self.maybe_first(log) => {
                        self.tell(|| format!("{seq} is truncated"));
                        return Ok(());
                    }
                    Err(error) => return self.not_followed(&error),
                }
            }
        };
        loop {
            let next = follower.tail.next_seq().get();
            match follower.tail.next_timeout(Duration::ZERO) {
                Ok(Some(record)) => {
                    let seq = record.seq().get();
                    ensure!(seq == next, "the tail shows {seq} for {next}");
                    let expected = self.model.records.get(seq as usize - 1);
                    let is_same = expected.is_some_and(|expected| expected == record.data());
                    ensure!(is_same, "the tail shows other bytes for {seq}");
                    // A returned record must survive everything that follows.
                    self.model.acked = self.model.acked.max(seq);
                    self.figures.followed += 1;
                }
                Ok(None) => {
                    let end = log.durable_seq().get();
                    let is_late = !follower.is_elsewhere && !follower.tail.is_over() && next <= end;
                    ensure!(!is_late, "the tail waits for {next}, durable is {end}");
                    follower.unseen = (0, log.first_seq().get());
                    self.follower = Some(follower);
                    return Ok(());
                }
                Err(Error::Truncated { .. }) => {
                    self.tell(|| format!("the tail at {next} is truncated"));
                    let first = self.maybe_first(log);
                    let left = follower.left.min(self.model.maybe_cut.unwrap_or(u64::MAX));
                    let (cuts, first_before) = follower.unseen;
                    let is_vague = follower.is_elsewhere && cuts > 1 && first > first_before;
                    let is_gone = next < first || next - 1 > left || is_vague;
                    ensure!(is_gone, "{next} is not truncated, left {}", follower.left);
                    return Ok(());
                }
                Err(error) => return self.not_followed(&error),
            }
        }
    }

    /// The first record that certainly exists: a failed truncation or restart may have taken
    /// effect.
    fn maybe_first(&self, log: &Log) -> u64 {
        let failed = self.model.maybe_first.max(self.model.maybe_restart);
        log.first_seq().get().max(failed.unwrap_or(0))
    }

    fn not_followed(&mut self, error: &Error) -> Result<(), Broken> {
        self.tell(|| format!("not followed: {error}"));
        let is_failure = matches!(error.root_cause(), Error::Io { .. } | Error::NoSpace { .. });
        ensure!(is_failure && self.faulty, "the tail: {error}");
        Ok(())
    }
}
