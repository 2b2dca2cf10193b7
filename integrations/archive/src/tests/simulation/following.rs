//! Followers, what their leaders confirm, and changes of roles.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::time::Duration;

use futures_util::FutureExt;
use ringwal::replication::{Follower, Progress};
use ringwal::{ConsumerError, Error, ReplicationError, Result, Seq};
use support::wire::Wire;

use super::machine::{Machine, Open, Role};
use super::tree::{Fact, Id};
use super::{Event, STANDBY, World};

pub(super) const NAMES: [&str; STANDBY] = ["m0", "m1", "m2"];

/// One connection of a follower.
struct Session {
    at: usize,
    source: usize,
    /// The chance of each fault of the wire, in percent.
    faults: u64,
    /// The source writes or follows, and may reboot, between two requests.
    is_appending: bool,
    /// The number of updates after which the follower stops; `None` to catch up.
    updates_max: Option<u64>,
    updates: Cell<u64>,
}

/// A task that waits until a follower has a record.
pub(super) struct Wait {
    follower: usize,
    record: Id,
    future: Pin<Box<dyn Future<Output = Result<()>>>>,
}

impl World {
    pub(super) fn follow(&mut self, at: usize, source: usize) {
        let session = Session {
            at,
            source,
            faults: if self.faults.wire { self.rng.pick(&[0, 2, 6]) } else { 0 },
            is_appending: self.rng.percent(30),
            updates_max: self.rng.percent(50).then(|| self.rng.between(1, 5)),
            updates: Cell::new(0),
        };
        self.connect(&session);
    }

    /// Runs a session, and lets the operator deal with its error. Returns whether there was none.
    fn connect(&mut self, session: &Session) -> bool {
        let Session { at, source, is_appending, .. } = *session;
        note!(self, "{} follows {}; appending: {is_appending}", self.show(at), self.show(source));
        let (mut told, mut confirmed) = (self.machines[source].knows.clone(), Vec::new());
        let old_tip = self.machines[at].tip;
        if self.machines[at].source.filter(|old| *old == source).is_none() {
            self.machines[at].source = None;
            self.shipping(source).waits.retain(|wait| wait.follower != at);
        }
        let is_ready = self.machines[source].replica().is_none_or(|it| it.is_complete());
        let shipping = self.shipping(source);
        shipping.session = Some(shipping.shipper.stepped_session());
        let outcome = self.run(at, |world| world.exchange(session, &mut confirmed));
        let ended = self.shipping(source).session.take().filter(|_| self.rng.percent(80));
        ended.into_iter().for_each(|mut ended| ended.commit().unwrap());
        note!(self, "  {} and {}: {outcome:?}", self.show(at), self.show(source));

        if is_appending {
            told.blur(&self.machines[source].knows);
        }
        if session.updates.get() > 0 {
            self.count_update(at, source);
        }
        confirmed.extend(self.ended_waits(at, source));
        let (machine, tree) = (&mut self.machines[at], &self.tree);
        let was_held = |&id: &Id| {
            // The follower may have received a record and dropped it again in one session.
            tree.has(machine.tip, id) || tree[id].is_cut && (is_appending || tree.has(old_tip, id))
        };
        assert!(confirmed.iter().all(was_held), "5: a follower lacks a confirmed record");
        let is_complete = machine.replica().is_some_and(|replica| replica.is_complete());
        assert!(confirmed.is_empty() || is_complete, "5: an incomplete follower confirms");

        let may_be_superseded = machine.knows.may_supersede(&told);
        if session.updates.get() > 0 {
            assert!(!machine.knows.surely_supersedes(&told), "5: a superseded leader is followed");
            (machine.knows, machine.source) = (told, Some(source));
        } else if is_appending || !matches!(&outcome, Some(Err(error)) if is_refusal(error)) {
            machine.knows.blur(&told);
        }
        if self.machines[at].source.is_some() {
            self.assert_nothing_more_is_confirmed(at, source);
        }
        match outcome {
            Some(Ok(_)) => return true,
            None => {}
            Some(Err(Error::Replication(ReplicationError::Connection { .. })))
                if is_appending || session.faults > 0 || !is_ready => {}
            Some(Err(Error::Replication(ReplicationError::Connection { reason })))
                if reason.contains("is behind") && !self.machines[source].is_writer() => {}
            // The source may have changed since. The next quiet session meets the error again.
            Some(Err(error)) if is_appending && is_refusal(&error) => {}
            Some(Err(error)) => self.advise_follower(at, source, error, may_be_superseded),
        }
        false
    }

    fn count_update(&mut self, at: usize, source: usize) {
        if std::mem::take(&mut self.machines[at].is_demoted) {
            self.count(Event::Rejoined);
        }
        if !self.machines[source].is_writer() {
            self.count(Event::FollowedFollower);
        }
    }

    /// The follower's part of a session. Collects the records that the source confirms meanwhile.
    fn exchange(&mut self, session: &Session, confirmed: &mut Vec<Id>) -> Result<Progress> {
        let Session { at, source, faults, ref updates, .. } = *session;
        let role = std::mem::replace(&mut self.machines[at].role, Role::Off);
        let Role::Follower(replica) = role else { panic!("no follower") };
        let mut follower = Follower::new(*replica, NAMES[at]).unwrap();
        let written =
            if session.is_appending { 0 } else { self.tree[self.machines[source].tip].seq };
        let wire = Wire::new(self.rng.next_u64(), faults, 100, |request: &[u8]| {
            let reply = self.reply(session, request);
            let is_in_touch = updates.get() > 0 || self.machines[at].source == Some(source);
            if is_in_touch && self.rng.percent(40) {
                let Machine { tip, first, .. } = self.machines[source];
                let last = self.tree[tip].seq;
                let seq = self.rng.between(first.max(last.saturating_sub(4)), last);
                confirmed.extend(self.confirmed(at, source, seq));
            }
            reply
        });
        let outcome = follower.follow(wire, |progress| {
            assert!(
                progress.lag_records() > 0 || progress.durable_seq.get() >= written,
                "6: a follower that is behind has no lag"
            );
            updates.set(updates.get() + 1);
            let is_done = match session.updates_max {
                Some(max) => updates.get() >= max,
                None => progress.durable_seq >= progress.leader_seq || updates.get() > 40,
            };
            if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        self.machines[at].role = Role::Follower(Box::new(follower.into_replica()));
        outcome
    }

    fn reply(&mut self, session: &Session, request: &[u8]) -> Option<Vec<u8>> {
        let commits = self.rng.percent(30);
        let reply = |world: &mut World| {
            let open = world.shipping(session.source).session.as_mut()?;
            let reply = open.reply(request);
            let committed = if commits { open.commit() } else { Ok(()) };
            assert!(committed.is_ok() || world.machines[session.source].disk.is_off());
            reply
        };
        if !session.is_appending {
            return reply(self);
        } else if !self.machines[session.source].is_writer() {
            if self.rng.percent(30) {
                self.write(self.leader);
                self.follow(session.source, self.leader);
            }
        } else if self.rng.percent(50) {
            self.write(session.source);
        }
        self.run(session.source, reply).flatten()
    }

    /// The source's record `seq`, if the source confirms that follower `at` has it.
    fn confirmed(&mut self, at: usize, source: usize, seq: u64) -> Option<Id> {
        let Machine { tip, first, .. } = self.machines[source];
        if !(first..=self.tree[tip].seq).contains(&seq) {
            return None;
        }
        let (shipper, record) = (self.shipping(source).shipper.clone(), self.tree.at(tip, seq));
        let (name, seq) = (NAMES[at], Seq::new(seq));
        if self.rng.percent(50) {
            let is_confirmed = is_confirmed(shipper.wait_for(name, seq, Duration::ZERO));
            return is_confirmed.then_some(record).inspect(|_| self.count(Event::Confirmed));
        }
        let mut future = Box::pin(async move { shipper.wait_for_async(name, seq).await });
        // The first poll may only yield to other tasks.
        let outcome = (0..2).find_map(|_| (&mut future).now_or_never());
        if outcome.is_none() {
            self.shipping(source).waits.push(Wait { follower: at, record, future });
        }
        let is_confirmed = is_confirmed(outcome?.map(|()| true));
        is_confirmed.then_some(record).inspect(|_| self.count(Event::Confirmed))
    }

    /// The records that earlier waits for follower `at` have confirmed since they began.
    fn ended_waits(&mut self, at: usize, source: usize) -> Vec<Id> {
        let mut confirmed = Vec::new();
        self.shipping(source).waits.retain_mut(|Wait { follower, record, future }| {
            let Some(outcome) = (*follower == at).then(|| future.now_or_never()).flatten() else {
                return true;
            };
            confirmed.extend(is_confirmed(outcome.map(|()| true)).then_some(*record));
            false
        });
        confirmed.iter().for_each(|_| self.count(Event::ConfirmedLater));
        confirmed
    }

    fn assert_nothing_more_is_confirmed(&mut self, at: usize, source: usize) {
        let common = self.tree.common(self.machines[at].tip, self.machines[source].tip);
        let lacked = (common + 1).max(self.machines[source].first);
        let confirmed = self.confirmed(at, source, lacked);
        assert!(confirmed.is_none(), "5: a record that the follower never had is confirmed");
    }

    /// Checks that an error is justified, and does what it tells the operator to do.
    fn advise_follower(&mut self, at: usize, source: usize, error: Error, may_be_superseded: bool) {
        let (copy, log, faults) = (&self.machines[at], &self.machines[source], self.faults);
        let common = self.tree.common(copy.tip, log.tip);
        let is_empty = self.tree[copy.tip].seq < copy.first;
        // The model does not know on which path a replica begins until it has a record.
        let is_placed = self.tree[log.tip].seq + 1 >= log.first;
        let is_comparable = is_placed && !is_empty;
        let mut rewind_to = None;
        match error {
            Error::Replication(ReplicationError::Diverged { last_common, .. }) => {
                // Without forks, an empty replica begins after a record that the leader has freed.
                // A source that lags may lack that record.
                let freed = self.tree.at(self.machines[self.leader].tip, copy.first - 1);
                let end = if is_empty && !faults.may_fork() { freed } else { copy.tip };
                let lacking = self.tree.lacking(end, 1, log.tip);
                let is_cut = lacking.iter().all(|&id| log.knows.sure.contains(&Fact::Cut(id)));
                assert!(
                    !is_cut || faults.forgets || is_empty && faults.may_fork(),
                    "8: a follower stops although its leader was only cut"
                );
                if is_comparable {
                    self.assert_last_common(last_common, common, copy.first.max(log.first));
                }
                rewind_to = last_common;
            }
            Error::Replication(ReplicationError::Superseded { last_common }) => {
                assert!(
                    may_be_superseded,
                    "8: a follower refuses a leader that knows every promotion"
                );
                if is_comparable {
                    self.assert_last_common(last_common, common, copy.first.max(log.first));
                }
                rewind_to = last_common;
                self.count(Event::Superseded);
            }
            Error::Replication(ReplicationError::LateStart { .. }) => {
                assert!(copy.first > log.first, "8: a follower stops before it is complete");
                assert!(self.tree.has(log.tip, copy.tip) || is_empty, "2: a restart loses records");
                self.count(Event::LateStart);
            }
            Error::Replication(ReplicationError::Gap { .. }) => {
                let lacking = self.tree.lacking(copy.tip, copy.first, log.tip);
                assert!(
                    lacking.iter().all(|&id| self.tree[id].is_cut) || faults.forgets || !is_placed,
                    "2: the advice for a gap discards records that no truncation removed"
                );
                let may_lack = faults.may_leave_gaps() || faults.chains;
                assert!(may_lack, "8: a follower within its limits has a gap");
                assert!(
                    common + 1 < log.first || is_empty || faults.forgets,
                    "8: a follower has a gap although its leader has the next record"
                );
            }
            // The replica is new, and the consumer is that of the one before it.
            Error::Replication(ReplicationError::Refused { reason }) => {
                assert!(reason.contains("remove the consumer"), "{reason}");
                return self.consumers(source).remove(NAMES[at]).unwrap();
            }
            // The replica's checkpoint, or its last compaction, is on another path.
            Error::OutOfRange { op: "rewind", .. } if faults.may_fork() => {}
            // A restore has another id, so only the histories relate it to the replica. A salvage
            // has another origin too.
            Error::Replication(ReplicationError::OtherLog)
                if faults.losses && (faults.forgets || faults.salvages || is_empty) => {}
            error => panic!("a follower: {error}"),
        }
        // Nobody discards records for the sake of a stray.
        if source == self.leader && !rewind_to.is_some_and(|seq| self.rewind(at, seq)) {
            self.start_replica_anew(at, |world| {
                match world.consumers(source).remove(NAMES[at]) {
                    Err(Error::Consumer(ConsumerError::NotFound { .. })) => {}
                    removed => removed.unwrap(),
                }
                world.rng.percent(60) && world.catch_up(at, source)
            });
        }
    }

    /// `first` is the first number that both sides retain. Without a history, they can compare no
    /// earlier record.
    pub(super) fn assert_last_common(&self, found: Option<Seq>, common: u64, first: u64) {
        let found = found.map(Seq::get);
        assert!(found <= Some(common), "3: a copy's last_common is too high");
        let is_exact = found == Some(common) || found.is_none() && common < first;
        assert!(is_exact || self.faults.forgets, "3: a copy's last_common is too low");
    }

    /// The operator removes a replica's records after `seq`. Returns false if that is refused.
    pub(super) fn rewind(&mut self, at: usize, seq: Seq) -> bool {
        note!(self, "  {} is rewound to {seq}", self.show(at));
        let machine = &mut self.machines[at];
        (machine.tip, machine.source) = (self.tree.at(machine.tip, seq.get()), None);
        machine.knows.sure.clear();
        match self.run(at, |world| world.machines[at].replica().unwrap().rewind(seq)) {
            Some(Err(Error::OutOfRange { .. })) => false,
            rewound => rewound.transpose().map(|_| true).unwrap(),
        }
    }

    /// Promotes follower `at`, or the standby in its place. The old leader may keep running.
    pub(super) fn fail_over(&mut self, at: usize) {
        let copy = if self.rng.percent(20) { STANDBY } else { at };
        let machine = &mut self.machines[copy];
        let has_records = self.tree[machine.tip].seq >= machine.first;
        if !has_records || !machine.replica().is_some_and(|replica| replica.is_complete()) {
            return;
        }
        let old = self.leader;
        if copy == at && self.rng.percent(40) {
            // A planned switchover.
            self.flush(old);
            if !self.catch_up(at, old) || self.machines[at].tip != self.machines[old].tip {
                return;
            }
        } else if copy == STANDBY {
            let mut standby = std::mem::replace(&mut self.machines[STANDBY], Machine::new(0));
            standby.stop(false);
            standby.knows.maybe.extend(&self.archiving.may_know);
            self.wipe(STANDBY);
            self.replace(at, standby);
        }
        self.promote(at);
        if self.machines[at].is_writer() {
            self.service(old).readers = [None, None];
            self.leader = at;
            if self.rng.percent(50) {
                self.demote(old);
            }
        }
    }

    pub(super) fn promote(&mut self, at: usize) {
        note!(self, "{} is promoted", self.show(at));
        let (promotion, last) = (Fact::Promotion(self.rng.next_u64()), self.machines[at].tip);
        self.machines[at].knows.maybe.insert(promotion);
        (self.machines[at].durable, self.machines[at].source) = (self.tree[last].seq, None);
        // After a power cut, the operator usually tries again.
        let deadline = support::Deadline::start();
        while let Role::Follower(_) = self.machines[at].role {
            deadline.check();
            let promoted = self.run(at, |world| {
                let role = std::mem::replace(&mut world.machines[at].role, Role::Off);
                let Role::Follower(replica) = role else { unreachable!() };
                replica.promote(u64::MAX)
            });
            match promoted {
                Some(Err(Error::Replication(ReplicationError::Incomplete { .. }))) => break,
                Some(promoted) => assert_eq!(promoted.unwrap().get(), self.tree[last].seq),
                None if self.rng.percent(30) => break,
                None => {}
            }
        }
        if matches!(self.machines[at].role, Role::Off) {
            self.boot(at);
        }
        if self.machines[at].is_writer() {
            self.machines[at].knows.add(promotion);
            self.count(Event::Promoted);
            self.assert_one_path(at);
        }
    }

    /// Makes a stray a follower.
    pub(super) fn demote(&mut self, at: usize) {
        if self.rng.percent(10) { self.wipe(at) } else { self.demote_in_place(at) }
    }

    pub(super) fn demote_in_place(&mut self, at: usize) {
        note!(self, "{} is demoted", self.show(at));
        let deadline = support::Deadline::start();
        while self.machines[at].is_writer() {
            deadline.check();
            if let Open::Raw(log) = &self.service(at).open {
                // Recovery must find no record that the model has not seen.
                support::repeat_while(|| log.step());
            }
            self.observe(at);
            self.may_be_durable(self.machines[at].tip);
            let (builder, machine) = (self.builder(), &mut self.machines[at]);
            machine.stop(self.rng.percent(30));
            // A store does not show its durable watermark, but what it has freed was durable.
            machine.tip = self.tree.at(machine.tip, machine.durable.max(machine.first - 1));
            let disk = machine.disk.clone();
            self.run(at, |_| builder.disk(&disk).demote().map(drop)).transpose().unwrap();
            if matches!(self.machines[at].role, Role::Off) {
                self.boot(at);
            }
        }
        self.disconnect_followers_of(at);
        self.machines[at].is_demoted = true;
        self.count(Event::Demoted);
    }

    pub(super) fn catch_up(&mut self, at: usize, source: usize) -> bool {
        let updates = Cell::new(0);
        self.connect(&Session {
            at,
            source,
            faults: 0,
            is_appending: false,
            updates_max: None,
            updates,
        })
    }

    pub(super) fn assert_follower_catches_up(&mut self, at: usize) {
        let leader = self.leader;
        if self.machines[at].is_writer() {
            self.demote(at);
        }
        // Only this proves to a shipper in another process that the last batch is durable.
        self.service(leader).open.close();
        self.machines[leader].stop(false);
        self.boot(leader);
        assert!((0..5).any(|_| self.catch_up(at, leader)), "8: a follower never catches up");
        let Machine { tip, first, .. } = self.machines[leader];
        let last = self.tree[tip].seq;
        if last >= first && self.begins_after(at, tip) {
            assert!(self.confirmed(at, leader, last).is_none(), "5: an empty follower confirms");
        } else if last >= first {
            assert_eq!(self.machines[at].tip, tip, "8: a follower stays behind");
            // A replica that was rewound to before its first record has none to confirm.
            let is_empty = self.machines[at].first > last;
            let is_confirmed = self.confirmed(at, leader, last).is_some();
            assert!(is_confirmed || is_empty, "8: nothing is confirmed");
        }
        let replica = self.machines[at].replica().unwrap();
        assert!(replica.is_complete(), "8: a follower stays incomplete");
        let own = replica.consumers().state().unwrap();
        if !self.faults.may_fork() {
            let log = self.consumers(leader).state().unwrap();
            assert!(own.checkpoint == log.checkpoint && own.first_seq <= log.first_seq);
        }
    }
}

fn is_confirmed(outcome: Result<bool>) -> bool {
    match outcome {
        Err(Error::Truncated { .. } | Error::Replication(ReplicationError::Superseded { .. })) => {
            false
        }
        outcome => outcome.unwrap(),
    }
}

/// Whether the error needs an operator.
fn is_refusal(error: &Error) -> bool {
    match error {
        Error::Replication(error) => !matches!(
            error,
            ReplicationError::Connection { .. } | ReplicationError::Protocol { .. }
        ),
        error => matches!(error, Error::OutOfRange { op: "rewind", .. }),
    }
}
