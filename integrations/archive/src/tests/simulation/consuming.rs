//! Applications that read from whichever machine is the leader.
//!
//! Two are named consumers, of which the second may exceed its limits. The third stores a position
//! of its own. Replicas have consumers of the same names, whose records do not count as received.

use std::collections::BTreeSet;
use std::time::Duration;

use ringwal::{
    Consumer, ConsumerError, ConsumerOptions, Error, Position, Record, Result, Seq, TailFrom,
};

use super::machine::{Machine, Open};
use super::tree::{Fact, Id};
use super::{Event, World};

pub(super) const NAMES: [&str; 2] = ["a", "b"];

#[derive(Default)]
pub(super) struct Applications {
    /// The records that each consumer has received, or that an error has reported as missed.
    pub(super) seen: [BTreeSet<Id>; 2],
    stored: Option<Position>,
    /// The furthest that a consumer of each name has been on any replica.
    pub(super) on_replicas: [u64; 2],
    /// The times at which damaged cursors were reset.
    pub(super) resets: BTreeSet<u64>,
}

/// An open consumer, and the last record that it has returned or committed.
pub(super) struct Reader(Consumer, Position);

impl World {
    pub(super) fn consume(&mut self) {
        match self.rng.below(5) as usize {
            4 => self.resume_tail(),
            choice => {
                let count = self.rng.pick(&[1, 3, 30]);
                self.read(choice % 2, count, false);
            }
        }
    }

    /// Creates or moves a consumer on the replica `at`, which may read a few records there.
    pub(super) fn consume_on_replica(&mut self, at: usize) {
        if !self.machines[at].replica().is_some_and(|replica| replica.is_complete()) {
            return;
        }
        let (who, count) = (self.rng.below(2) as usize, self.rng.pick(&[0, 0, 2, 30]));
        let start = self.rng.pick(&[TailFrom::First, TailFrom::END]);
        let options = self.limits().start(start);
        note!(self, "consumer {who} of the replica {} reads {count}; {start:?}", self.show(at));
        let furthest = &mut self.applications.on_replicas[who];
        *furthest = self.tree[self.machines[at].tip].seq.max(*furthest);
        let consumers = self.consumers(at);
        let outcome = self.run(at, |_| {
            let mut consumer = match consumers.open_with(NAMES[who], options) {
                Err(
                    Error::Diverged { .. }
                    | Error::Unmatched { .. }
                    | Error::Consumer(ConsumerError::Lost { .. } | ConsumerError::Damaged { .. }),
                ) => {
                    return consumers.reset(NAMES[who], start).map(drop);
                }
                opened => opened?,
            };
            let records = std::iter::from_fn(|| consumer.next_timeout(Duration::ZERO).transpose());
            let last = records.take(count).last().transpose()?;
            last.map_or(Ok(()), |record| consumer.commit(record.position()))
        });
        outcome.transpose().unwrap();
        if self.machines[at].knows.sure.contains(&Fact::Cursor(who)) {
            self.count(Event::ConsumedOnBoth);
        }
    }

    /// Reads up to `count` records, or deals with an error. Returns whether there was none.
    pub(super) fn read(&mut self, who: usize, count: u64, needs_writer: bool) -> bool {
        let at = self.leader;
        let outcome = self.run(at, |world| {
            let reader = world.service(at).readers[who].take().filter(|_| !needs_writer);
            let mut reader = reader.map_or_else(|| world.open_reader(who, needs_writer), Ok)?;
            let read = world.read_from(who, &mut reader, count);
            read.map_err(|error| (error, Some(reader.1)))?;
            world.service(at).readers[who] = world.rng.percent(40).then_some(reader);
            Ok(())
        });
        let Some(Err((error, returned))) = outcome else { return outcome.is_some() };
        note!(self, "consumer {who} of {}: {error}", self.show(at));
        self.advise_consumer(who, error, returned);
        false
    }

    /// With `needs_writer`, the consumer is never opened in another process.
    fn open_reader(
        &mut self,
        who: usize,
        needs_writer: bool,
    ) -> Result<Reader, (Error, Option<Position>)> {
        let (at, is_limited) = (self.leader, who == 1 && self.faults.limits);
        let options = ConsumerOptions::new().lag_bytes_max(is_limited.then_some(0)).idle_max(None);
        let Machine { tip, first, ref knows, .. } = self.machines[at];
        // A copy from before the consumer was created has no cursor. A replica that has not
        // received the leader's keeps its own.
        if !knows.sure.contains(&Fact::Cursor(who)) {
            self.excuse(who, 1, self.applications.on_replicas[who].max(first - 1));
        }
        let log = if needs_writer { self.service(at).open.consumers() } else { self.consumers(at) };
        let consumer = log.open_with(NAMES[who], options).map_err(|it| (it, None))?;
        let sure = &self.machines[at].knows.sure;
        let is_in_copy = sure.contains(&Fact::Cursor(who))
            && sure.iter().any(|fact| matches!(fact, Fact::Copied(_)));
        if is_in_copy && consumer.committed().seq() > Seq::NONE {
            self.count(Event::ResumedInCopy);
        }
        self.machines[at].knows.add(Fact::Cursor(who));
        let (committed, seen) = (consumer.committed(), &self.applications.seen[who]);
        note!(self, "consumer {who} of {} resumes after {}", self.show(at), committed.seq());
        let mut before = self.tree.path(self.tree.at(tip, committed.seq().get()));
        assert!(before.all(|id| seen.contains(&id)), "4: a consumer skips records");
        assert!(committed.seq().get() <= self.tree[tip].seq, "4: a consumer is ahead of its log");
        Ok(Reader(consumer, committed))
    }

    fn read_from(&mut self, who: usize, reader: &mut Reader, count: u64) -> Result<()> {
        let Reader(consumer, last) = reader;
        for _ in 0..count {
            let Some(record) = consumer.next_timeout(Duration::ZERO)? else { break };
            let id = self.assert_follows(*last, &record);
            self.applications.seen[who].insert(id);
            *last = record.position();
        }
        note!(self, "consumer {who} has read up to {}", last.seq());
        if *last != consumer.committed() && self.rng.percent(80) {
            consumer.commit(*last)?;
        }
        Ok(())
    }

    fn assert_follows(&self, last: Position, record: &Record) -> Id {
        let id = self.tree.copied(record.position());
        assert_eq!(record.seq(), last.seq().next(), "4: a reader skips records");
        let parent = self.tree.find(last);
        assert!(
            parent.is_none_or(|it| it == self.tree[id].parent || self.is_incomparable(it)),
            "4: a reader changes paths silently"
        );
        id
    }

    /// Whether nothing can show that a record is not on the leader's path.
    fn is_incomparable(&self, id: Id) -> bool {
        self.faults.forgets && self.tree[id].seq < self.machines[self.leader].first
    }

    /// Notes that a consumer knows that it will not get these records of the leader's path.
    fn excuse(&mut self, who: usize, first: u64, last: u64) {
        let path = self.tree.path(self.tree.at(self.machines[self.leader].tip, last));
        self.applications.seen[who].extend(path.take_while(|&id| self.tree[id].seq >= first));
    }

    /// Checks that an error is justified, and follows its advice.
    fn advise_consumer(&mut self, who: usize, error: Error, returned: Option<Position>) {
        let (at, name, faults) = (self.leader, NAMES[who], self.faults);
        let consumers = self.consumers(at);
        let listed = || consumers.list().unwrap().into_iter().find(|it| it.name == name);
        let tip = self.machines[at].tip;
        let id = returned.or_else(|| listed()?.committed).and_then(|it| self.tree.find(it));
        let is_damaged = matches!(error, Error::Consumer(ConsumerError::Damaged { .. }));
        let to = match error {
            Error::Consumer(ConsumerError::Damaged { .. }) => {
                assert!(faults.losses, "8: a cursor is damaged without a cause");
                // The application knows what it has processed.
                let unseen =
                    self.tree.path(tip).filter(|id| !self.applications.seen[who].contains(id));
                Seq::new(unseen.last().map_or(self.tree[tip].seq + 1, |id| self.tree[id].seq))
            }
            Error::Consumer(ConsumerError::Lost { first_seq, last_seq, .. }) => {
                assert!(faults.may_leave_gaps(), "8: a consumer within its limits is lost");
                self.excuse(who, first_seq.get(), last_seq.get());
                last_seq.next()
            }
            Error::Diverged { last_common, .. } => {
                if let Some(id) = id {
                    let common = self.tree.common(id, tip);
                    assert!(last_common.get() <= common, "3: a consumer's last_common is too high");
                    let is_exact = last_common.get() == common && common < self.tree[id].seq;
                    assert!(is_exact || faults.forgets, "3: a consumer's last_common is too low");
                }
                last_common.next()
            }
            Error::Unmatched { .. } => {
                let common = id.map_or(0, |id| self.tree.common(id, tip));
                let may_not_know = faults.forgets || common < self.salvaged_seq;
                assert!(may_not_know, "3: a consumer's last_common is unknown");
                Seq::FIRST
            }
            error => panic!("a consumer: {error}"),
        };
        match consumers.reset(name, to) {
            Err(Error::Truncated { seq, first_seq }) => {
                assert!(faults.may_leave_gaps(), "8: a consumer within its limits cannot be reset");
                self.excuse(who, seq.get(), first_seq.prev().get());
                consumers.reset(name, TailFrom::First).unwrap()
            }
            Err(Error::Consumer(ConsumerError::NotDurable { durable_seq, .. })) => {
                consumers.reset(name, durable_seq.next()).unwrap()
            }
            reset => reset.unwrap(),
        };
        if is_damaged {
            self.applications.resets.extend(listed().unwrap().committed_nanos);
        }
    }

    /// Reads a few records after a position that the application has stored.
    fn resume_tail(&mut self) {
        let Machine { tip, first, .. } = self.machines[self.leader];
        let stored = self.applications.stored.take();
        let Open::Raw(log) = &self.service(self.leader).open else { return };
        let tail = stored.map_or_else(|| log.tail(TailFrom::First), |it| log.tail_after(it));
        let (last, common) = match stored.map(|it| self.tree.copied(it)) {
            Some(id) => (self.tree[id].seq, self.tree.common(id, tip)),
            None => (first - 1, first - 1),
        };
        note!(self, "a tail resumes after {last}: {:?}", tail.as_ref().err());
        match tail {
            Ok(mut tail) => {
                // A position cannot be compared with a record that is freed.
                assert!(common == last || last + 1 == first, "4: a tail changes paths silently");
                assert_eq!(tail.next_seq(), Seq::new(last + 1), "4: a tail skips records");
                let records = std::iter::from_fn(|| tail.next_timeout(Duration::ZERO).unwrap());
                let read = records.take(self.rng.pick(&[2, 30])).last();
                self.applications.stored = read.map(|record| record.position());
            }
            Err(Error::Diverged { last_common, .. }) => {
                assert!(common < last, "8: a tail stops although the log has its record");
                assert!(last_common.get() <= common, "3: a tail's last_common is too high");
            }
            Err(Error::Unmatched { .. }) => {
                assert!(common < last, "8: a tail stops although the log has its record");
            }
            Err(Error::Truncated { .. }) if common + 1 < first => {}
            Err(error) => panic!("a tail: {error}"),
        }
    }

    pub(super) fn assert_consumers_catch_up(&mut self) {
        let who = self.rng.below(2) as usize;
        let tip = self.machines[self.leader].tip;
        // Another process sees the last batch only after the next write or a pause of the writer,
        // and neither happens here. So the last attempts are in the writer's process.
        let has_all = (0..20).any(|attempt| {
            self.read(who, u64::MAX, attempt >= 17)
                && self.tree.path(tip).all(|id| self.applications.seen[who].contains(&id))
        });
        assert!(has_all, "8: a consumer never catches up");
    }
}
