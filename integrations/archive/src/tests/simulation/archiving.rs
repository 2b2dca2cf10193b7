//! Archivers, and the maintenance of their archive.
//!
//! The scheduler polls each task by hand, so a task can be paused or killed at any request.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt;
use ringwal::{Consumers, ReplicationError, Seq};
use support::rng::Rng;

use super::machine::Machine;
use super::tree::{Fact, Knowledge};
use super::{Event, STANDBY, World};
use crate::begin::Source;
use crate::tests::faulty::{Faulty, pause};
use crate::tests::sample::HOUR_SECS;
use crate::turn::Next;
use crate::writer::{Confirmed, REPORTED_AS, Writer};
use crate::{Error, Result};

type Task = Pin<Box<dyn Future<Output = Result<()>>>>;

pub(super) struct Archiving {
    pub(super) store: Faulty,
    /// A prune or a fence.
    chore: Option<Task>,
    packer: Option<Task>,
    /// The entries from this one on must stay restorable.
    pub(super) kept_from: u64,
    /// The leader's archiver has stopped with the advice to take over.
    needs_take_over: bool,
    /// Everything that an archiver's log may have known.
    pub(super) may_know: BTreeSet<Fact>,
    /// The facts that the archive may have accepted with the operator's consent.
    accepted: BTreeSet<Fact>,
    /// What the log knew, for each begin entry that its archiver saw succeed.
    pub(super) begun: BTreeMap<u64, Knowledge>,
    /// The begin entries of archivers that were started on a writer.
    by_writers: BTreeSet<u64>,
    /// A replica may have begun the archive. Its leader then holds no records for that.
    may_begin_on_replica: bool,
    /// Whether an entry may have a replica's own consumer in the place of each application's.
    pub(super) may_have_other_cursor: [bool; 2],
}

impl Archiving {
    pub(super) fn random(rng: &mut Rng) -> Archiving {
        let store = Faulty::new(rng.next_u64());
        store.state().fault_percent = rng.pick(&[0, 0, 3, 10]);
        store.state().pack_entries = rng.pick(&[2, 4, 1024]);
        // The store's clock catches up as time passes, and never keeps a prune from deleting.
        store.state().ahead_secs = -1000 * HOUR_SECS;
        let (may_know, accepted, begun, by_writers) = Default::default();
        let (chore, packer, kept_from, needs_take_over) = (None, None, 1, false);
        Archiving {
            store,
            chore,
            packer,
            kept_from,
            needs_take_over,
            may_know,
            accepted,
            begun,
            by_writers,
            may_begin_on_replica: false,
            may_have_other_cursor: [false; 2],
        }
    }

    /// Whether a history has enough entries for a pack.
    pub(super) fn packs(&self) -> bool {
        self.store.state().pack_entries < crate::pack::ENTRIES
    }
}

pub(super) struct Archiver {
    task: Task,
    report: Rc<RefCell<Report>>,
    began_on_writer: bool,
}

#[derive(Default)]
struct Report {
    confirmed: Confirmed,
    /// The begin entries that are not checked yet, and whether each was allowed to take over.
    begun: Vec<(u64, bool)>,
    /// The archiver has uploaded all that it could read, and the archive ends at this record.
    idle_at: Option<Seq>,
    /// It has been told to wait for a promotion, and has not begun since.
    has_waited: bool,
    /// It has begun on a replica, and has not been refused since.
    has_archive_of_replica: bool,
}

pub(super) fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("the store in memory never waits")
}

/// The loop of an archiver, which pauses after each step.
async fn archive(
    (store, source, mut take_over): (Faulty, Source, bool),
    report: Rc<RefCell<Report>>,
    mut rng: Rng,
) -> Result<()> {
    loop {
        let (role, take_over) = (source.role()?, std::mem::take(&mut take_over));
        let Err(error) = upload((&store, &source, take_over), &report, &mut rng).await;
        report.borrow_mut().has_archive_of_replica = false;
        if let Next::Wait(_) = source.next_after(error, &store.archive(), role).await? {
            report.borrow_mut().has_waited = true;
            while source.consumers.is_replica()? {
                pause().await;
            }
        }
    }
}

async fn upload(
    (store, source, mut take_over): (&Faulty, &Source, bool),
    report: &RefCell<Report>,
    rng: &mut Rng,
) -> Result<!> {
    let mut writer = Writer::start(store.archive(), source.clone(), take_over).await?;
    let mut reported = 0;
    loop {
        let head = &writer.head;
        let stored = store.state().entries.get(&head.number).map(|it| it.0.digest);
        assert_eq!(stored, Some(head.digest), "1: two archivers share an entry number");
        if head.reason.is_some() && std::mem::replace(&mut reported, head.number) != head.number {
            report.borrow_mut().begun.push((head.number, std::mem::take(&mut take_over)));
        }
        report.borrow_mut().confirmed = writer.confirmed();
        report.borrow_mut().has_archive_of_replica |= source.consumers.is_replica()?;
        pause().await;
        writer.check_consumers(false);
        let has_more = writer.read(Duration::ZERO)? || writer.has_work();
        report.borrow_mut().idle_at = (!has_more).then(|| writer.head.last.seq());
        if writer.has_work() && rng.percent(60) {
            let uploaded = writer.upload().await;
            uploaded.or_else(|error| error.is_transient().then_some(0).ok_or(error))?;
        }
    }
}

impl World {
    pub(super) fn run_archiver(&mut self, at: usize) {
        if !self.machines[at].has_log() {
            return;
        } else if self.machines[at].archiver.is_none() || self.rng.percent(10) {
            let is_advised = at == self.leader && self.archiving.needs_take_over;
            let take_over = is_advised || self.faults.may_fork() && self.rng.percent(10);
            let consumers = self.consumers(at);
            self.start_archiver(at, consumers, take_over);
        }
        let polls = self.rng.pick(&[3, 10, 30, 60]);
        self.poll_archiver(at, polls);
    }

    pub(super) fn start_archiver(&mut self, at: usize, consumers: Consumers, take_over: bool) {
        let source = Source { consumers, name: "archive".to_owned(), limits: self.limits() };
        note!(self, "{} starts an archiver; takes over: {take_over}", self.show(at));
        self.machines[at].archiver = None;
        let (archiving, knows) = (&mut self.archiving, &self.machines[at].knows);
        archiving.may_know.extend(&knows.maybe);
        if take_over || archiving.store.state().entries.is_empty() {
            archiving.accepted.extend(&knows.maybe);
        }
        archiving.needs_take_over &= at != self.leader;
        let (report, rng) = (Rc::default(), Rng::new(self.rng.next_u64()));
        let task = archive((archiving.store.clone(), source, take_over), Rc::clone(&report), rng);
        let (task, began_on_writer) = (Box::pin(task), self.machines[at].is_writer());
        self.machines[at].archiver = Some(Archiver { task, report, began_on_writer });
    }

    /// Returns the archive's last record if the archiver has become idle.
    pub(super) fn poll_archiver(&mut self, at: usize, polls: u64) -> Option<Seq> {
        let report = Rc::clone(&self.machines[at].archiver.as_ref()?.report);
        report.borrow_mut().idle_at = None;
        // An archiver that has waited may start from a log that has learnt more since.
        self.archiving.may_know.extend(&self.machines[at].knows.maybe);
        if self.archiving.store.state().entries.is_empty() {
            self.archiving.accepted.extend(&self.machines[at].knows.maybe);
            self.archiving.may_begin_on_replica |= !self.machines[at].is_writer();
        }
        // A replica's archive continues with whichever leader the operator lets that replica follow.
        if report.borrow().has_archive_of_replica {
            self.archiving.accepted.extend(&self.machines[at].knows.maybe);
        }
        for who in 0..2 {
            self.archiving.may_have_other_cursor[who] |=
                self.may_have_other_cursor(&self.machines[at].knows, who);
        }
        let ended = self.run(at, |world| {
            let task = &mut world.machines[at].archiver.as_mut()?.task;
            let mut polls = (0..polls).take_while(|_| report.borrow().idle_at.is_none());
            let ended = polls.find_map(|_| task.now_or_never());
            let begun = std::mem::take(&mut report.borrow_mut().begun);
            for (number, take_over) in begun {
                world.check_turn(at, number, take_over);
                world.check_begin(at, number, take_over);
            }
            ended
        });
        if let Some(ended) = ended.flatten() {
            note!(self, "  the archiver of {} ends: {ended:?}", self.show(at));
            self.machines[at].archiver = None;
            self.advise_archiver(at, ended.unwrap_err());
        } else if self.machines[at].archiver.is_some() {
            self.assert_confirmed_is_stored(at, &report.borrow().confirmed);
        }
        note!(self, "  the archiver of {} is idle at {:?}", self.show(at), report.borrow().idle_at);
        report.borrow().idle_at
    }

    pub(super) fn archive_may_have_gaps(&self) -> bool {
        self.faults.may_leave_gaps() || self.archiving.may_begin_on_replica
    }

    fn advise_archiver(&mut self, at: usize, error: Error) {
        match error {
            Error::Store { .. } => {}
            // The task was paused while a prune passed it.
            Error::Damaged { entry, .. } if entry < self.archiving.kept_from => {}
            // The log freed or cut the record that the task had just compared.
            Error::Log(ringwal::Error::Replication(_)) if self.archive_may_have_gaps() => {}
            Error::Log(ringwal::Error::Replication(ReplicationError::Incomplete { .. })) => {}
            Error::Fenced
            | Error::Copy
            | Error::Superseded
            | Error::Diverged { .. }
            | Error::OtherLog { .. } => {
                assert!(
                    self.faults.may_fork(),
                    "8: an archiver stops although its log was only cut"
                );
                self.archiving.needs_take_over |= at == self.leader;
            }
            error => panic!("an archiver: {error}"),
        }
    }

    /// Checks that a begin entry of machine `at` displaces no archiver that it must leave alone.
    fn check_turn(&mut self, at: usize, number: u64, take_over: bool) {
        let previous = self.archiving.store.state().entries[&number].0.previous_begin;
        let archiver = self.machines[at].archiver.as_ref().unwrap();
        if archiver.began_on_writer {
            self.archiving.by_writers.insert(number);
        }
        if std::mem::take(&mut archiver.report.borrow_mut().has_waited) {
            assert!(self.machines[at].is_writer(), "10: an archiver stops waiting on a replica");
            self.count(Event::ArchivedAfterWaiting);
        } else if !self.machines[at].is_writer() {
            let displaces = self.archiving.by_writers.contains(&previous);
            assert!(take_over || !displaces, "10: a replica's archiver displaces a leader's");
            self.count(Event::ArchivedReplica);
        }
    }

    /// Checks a begin entry that the archiver of machine `at` has just written.
    fn check_begin(&mut self, at: usize, number: u64, take_over: bool) {
        let (Machine { tip, knows, .. }, tree) = (&self.machines[at], &self.tree);
        let Archiving { store, accepted, begun, .. } = &mut self.archiving;
        begun.insert(number, knows.clone());
        let entries = &store.state().entries;
        let begin = &entries[&number].0;
        note!(self, "  entry {number}: {:?} after {}", begin.reason, begin.after.seq());
        let Some((previous, _)) = entries.get(&(number - 1)).filter(|_| !take_over) else { return };
        let is_new = |fact: &Fact| matches!(fact, Fact::Copied(_)) && !accepted.contains(fact);
        assert!(!knows.sure.iter().any(is_new), "5: a backup or a restore takes over the archive");
        assert!(
            begun.get(&previous.newest_begin()).is_none_or(|it| !it.surely_supersedes(knows)),
            "5: the archive accepts a superseded leader"
        );
        if let Some(last) = tree.find(previous.last).filter(|_| begin.missing_from == Seq::NONE) {
            let dropped = tree.lacking(last, previous.start_seq.get(), *tip);
            assert!(
                dropped.iter().all(|&id| tree[id].is_cut),
                "2: a timeline drops records that no truncation removed"
            );
        }
    }

    fn assert_confirmed_is_stored(&mut self, at: usize, confirmed: &Confirmed) {
        let consumers = match self.machines[at].replica() {
            Some(replica) => replica.consumers(),
            None => self.service(at).open.consumers(),
        };
        let state = consumers.state().unwrap();
        let retained = self.tree.path(self.machines[at].tip).map(|id| &self.tree[id]);
        let mut retained = retained.take_while(|it| it.seq >= state.first_seq);
        let waits = ringwal::replication::WalShipper::new(consumers.clone());
        confirmed.report(&waits);
        let covered = confirmed.start_seq..=waits.position(REPORTED_AS).unwrap().unwrap();
        let newest = retained.find(|it| covered.contains(&Seq::new(it.seq)));
        let entries = &self.archiving.store.state().entries;
        let is_stored = |it| entries.values().any(|entry| entry.1.contains(&it));
        assert!(
            newest.and_then(|it| it.position).is_none_or(is_stored),
            "5: the archive lacks a confirmed record"
        );
        // Otherwise the cursor may be that of another log's archiver.
        if !self.faults.may_fork() {
            let cursor = consumers.list().unwrap().into_iter().find(|it| it.name == "archive");
            let committed = cursor.and_then(|it| it.committed);
            let retained = committed.filter(|it| it.seq().get() >= state.first_seq);
            assert!(retained.is_none_or(is_stored), "5: a cursor is ahead of the archive");
        }
    }

    /// Starts or continues a task that works on the archive while its archivers run.
    pub(super) async fn maintain_archive(&mut self) {
        let archive = self.archiving.store.archive();
        match self.rng.below(10) {
            0..4 => self.start_prune().await,
            4 if self.faults.failovers => {
                note!(self, "a fence starts");
                self.archiving.chore =
                    Some(Box::pin(async move { archive.fence().await.map(drop) }));
            }
            5 | 6 => self.archiving.store.deliver_late_write(),
            _ => {}
        }
        let chore = self.archiving.chore.take();
        self.archiving.chore = chore.and_then(|task| self.poll_task(task));
    }

    /// Continues the packer, or kills it and starts another.
    pub(super) async fn run_packer(&mut self) {
        let archive = self.archiving.store.archive();
        let paused = self.archiving.packer.take().filter(|_| self.rng.percent(85));
        note!(self, "the packer runs; continues: {}", paused.is_some());
        let task = paused.unwrap_or_else(|| Box::pin(async move { archive.pack().await }));
        self.archiving.packer = self.poll_task(task);
        if self.rng.percent(50) {
            // A sweep deletes nothing that is less than an hour older than the newest entry.
            self.pass(Duration::from_mins(61)).await;
        }
    }

    /// Returns the task unless it has ended.
    fn poll_task(&mut self, mut task: Task) -> Option<Task> {
        let polls = self.rng.pick(&[3, 10, 30, 100]);
        match (0..polls).find_map(|_| (&mut task).now_or_never()) {
            None => Some(task),
            Some(Ok(()) | Err(Error::Store { .. } | Error::Empty)) => None,
            Some(Err(Error::Damaged { entry, .. })) if entry < self.archiving.kept_from => None,
            Some(Err(error)) => panic!("the maintenance of the archive: {error}"),
        }
    }

    /// Lets time pass for the archive's tasks and for its store.
    pub(super) async fn pass(&mut self, time: Duration) {
        self.archiving.store.state().ahead_secs += time.as_secs().cast_signed();
        tokio::time::advance(time).await;
    }

    async fn start_prune(&mut self) {
        let Archiving { store, kept_from, .. } = &mut self.archiving;
        let last = store.state().entries.len() as u64;
        let number = self.rng.between(last.saturating_sub(3), last);
        let Some(nanos) = store.state().entries.get(&number).map(|it| it.0.written_nanos) else {
            return;
        };
        note!(self, "a prune up to entry {number} starts");
        *kept_from = number.max(*kept_from);
        // A prune deletes nothing that is younger than this.
        let archive = store.archive();
        self.pass(Duration::from_hours(1)).await;
        self.archiving.chore =
            Some(Box::pin(
                async move { archive.prune_before(nanos, true, |_, _| ()).await.map(drop) },
            ));
    }

    /// Heals the store, and lets only the leader archive, with a take-over if it needs one. Returns
    /// false if even that is refused.
    pub(super) fn archive_leader(&mut self) -> bool {
        let leader = self.leader;
        self.machines.iter_mut().for_each(|machine| machine.archiver = None);
        (self.archiving.chore, self.archiving.packer) = (None, None);
        self.archiving.store.state().fault_percent = 0;
        let archived = [false, true].into_iter().find_map(|take_over| {
            let consumers = self.service(leader).open.consumers();
            self.start_archiver(leader, consumers, take_over);
            self.poll_archiver(leader, 10_000)
        });
        // Only its history relates a restored log to the archive.
        assert!(archived.is_some() || self.faults.forgets, "8: a log cannot continue its archive");
        let last = Seq::new(self.tree[self.machines[leader].tip].seq);
        assert!(archived.is_none_or(|it| it == last), "6: an idle archiver is behind");
        archived.is_some()
    }

    /// With a healthy store, the archive, a restore and the standby have what the leader has.
    pub(super) fn assert_archive_catches_up(&mut self) {
        if self.standby_catches_up() {
            return;
        }
        // A leader whose disk was rolled back to before a cut looks like an archive that has yet to
        // learn of that cut. Only its next record tells them apart.
        assert!(self.faults.losses, "8: the standby never catches up");
        let (leader, tip) = (self.leader, self.machines[self.leader].tip);
        for _ in 0..20 {
            self.write(leader);
            self.flush(leader);
            if self.machines[leader].tip != tip {
                break;
            }
        }
        assert!(self.standby_catches_up(), "8: the standby never notices a fork");
    }

    fn standby_catches_up(&mut self) -> bool {
        if !self.archive_leader() {
            return true;
        }
        let tip = self.machines[self.leader].tip;
        let last = self.tree[tip].seq;
        let (plan, end) = self.assert_restorable(self.archiving.store.direct().restore());
        assert_eq!(plan.last_seq.get(), last, "8: a restore stays behind");
        assert!(end.is_none_or(|end| end == tip), "1: a restore of another path");
        let restored = self.restored(&plan);
        // An archive does not regain the records that a leader which took over still has.
        let has_all = plan.first_seq.get() <= self.machines[self.leader].first;
        self.assert_has_consumers(&self.machines[self.leader].disk, &restored, has_all);
        for _ in 0..3 {
            self.follow_archive();
            let standby = self.machines[STANDBY].tip;
            // A standby that is only ahead waits.
            if self.tree.has(standby, tip) || end.is_none() || self.begins_after(STANDBY, tip) {
                let is_complete = self.machines[STANDBY].replica().unwrap().is_complete();
                assert!(is_complete || standby != tip || end.is_none(), "8: an incomplete standby");
                return true;
            }
        }
        false
    }
}
