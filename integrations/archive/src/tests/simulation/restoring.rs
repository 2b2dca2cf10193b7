//! Restores, and what `status`, `verify` and `prune` promise about them.

use ringwal::replication::Batches;
use ringwal::{Kind, Position, RecoveryPolicy, Seq, SimDisk};

use super::archiving::now;
use super::machine::Machine;
use super::tree::{Fact, Id, Knowledge, ROOT};
use super::{Event, World};
use crate::store::SWEPT;
use crate::tests::sample::objects;
use crate::{Error, Plan, Restore, Start, Target, Timeline, has_excerpts};

impl World {
    /// Asserts that a plan restores consecutive records of one path. Returns the last.
    fn assert_consecutive(&self, plan: &Plan) -> Option<Id> {
        let mut positions = Vec::new();
        let read = plan.read(|batches| {
            positions.extend(batches.iter().flat_map(Batches::positions));
            Ok(())
        });
        now(read).unwrap();
        let numbers = (plan.first_seq.get()..=plan.last_seq.get()).map(Seq::new);
        assert!(positions.iter().map(Position::seq).eq(numbers), "1: a restore lacks records");
        self.tree.assert_path(positions)
    }

    /// Asserts that a plan restores a whole prefix of one path. Returns its last record.
    fn assert_whole(&self, plan: &Plan) -> Option<Id> {
        let last = self.assert_consecutive(plan);
        let checkpoint = plan.point.checkpoint.as_ref();
        let covered = checkpoint.map_or(Seq::NONE, |it| it.seq);
        assert!(covered <= plan.last_seq, "1: a restore ends before its checkpoint");
        assert!(
            self.kind != Kind::Raw || self.has_retention || plan.first_seq <= covered.next(),
            "1: a restore begins after its checkpoint"
        );
        last.inspect(|&last| self.tree.assert_covers(last, checkpoint))
    }

    pub(super) fn restored(&mut self, plan: &Plan) -> SimDisk {
        let (disk, builder) = (SimDisk::new(self.rng.next_u64()), self.builder());
        let log = builder.kind(plan.identity.kind).disk(&disk).rebuild(plan.first_seq).unwrap();
        now(plan.write(log, |_, _| ())).unwrap();
        disk
    }

    #[track_caller]
    pub(super) fn assert_restorable(&mut self, restore: Restore) -> (Plan, Option<Id>) {
        let plan = now(restore.plan()).unwrap_or_else(|it| panic!("1: a restore fails: {it}"));
        let last = self.assert_whole(&plan);
        // A store that begins at record 1 has every key.
        if matches!(self.kind, Kind::Kv | Kind::Streams) && plan.first_seq > Seq::FIRST {
            let disk = self.restored(&plan);
            let store = self.open(&disk, RecoveryPolicy::Strict).unwrap();
            let content = last.map(|last| self.tree[last].content).unwrap_or_default();
            assert_eq!(store.content(), Some(content), "1: a restored store differs");
        } else if self.kind == Kind::Machine {
            let disk = self.restored(&plan);
            assert_eq!(self.assert_opens(&disk, last.unwrap_or(ROOT)), plan.last_seq.get());
        }
        (plan, last)
    }

    /// Restores any point of any timeline, in the place of the leader or as a stray on `other`.
    pub(super) fn restore_from_archive(&mut self, other: usize) {
        let archive = self.archiving.store.direct();
        let Ok(status) = now(archive.status()) else { return };
        let timeline = &status.timelines[self.rng.below(status.timelines.len() as u64) as usize];
        let Some(from) = timeline.restorable_from else { return };
        let seq = Seq::new(self.rng.between(from.get(), timeline.last_seq.get()));
        let restore = archive.restore().timeline(timeline.number).to(Target::Seq(seq));
        let at = if self.rng.percent(75) { self.leader } else { other };
        self.restore_onto(at, restore);
    }

    /// Replaces machine `at`, unless the restore has no records. Returns whether it did.
    pub(super) fn restore_onto(&mut self, at: usize, restore: Restore) -> bool {
        let (plan, Some(tip)) = self.assert_restorable(restore) else { return false };
        let mut knows = Knowledge { maybe: self.archiving.may_know.clone(), ..Default::default() };
        knows.add(Fact::Copied(self.rng.next_u64()));
        self.note_archived_cursors(&mut knows, plan.consumers.iter().flat_map(|it| it.names()));
        let mut machine = Machine::on(self.restored(&plan), tip, knows);
        machine.durable = plan.last_seq.get();
        if self.rng.percent(50) {
            let old = self.machines[at].disk.fork();
            self.keep_consumers(at, &old, &mut machine, Event::ReplacedFromArchive);
        }
        self.replace(at, machine);
        note!(self, "timeline {} becomes {}", plan.timeline, self.show(at));
        true
    }

    /// An excerpt can begin at the first record that `status` names, and at no earlier one.
    fn assert_has_its_records(&self, timeline: &Timeline) {
        let restore = self.archiving.store.direct().restore().timeline(timeline.number);
        let from = |seq| now(restore.clone().from(Start::Seq(seq)).plan());
        assert!(from(timeline.first_seq.prev()).is_err_and(|error| error.is_request()));
        if timeline.first_seq <= timeline.last_seq {
            let plan = from(timeline.first_seq).unwrap();
            assert_eq!(plan.last_seq, timeline.last_seq);
            self.assert_consecutive(&plan);
        }
    }

    /// Everything that `status` and `prune` promise can be restored, and no gap is hidden.
    pub(super) fn assert_archive_is_honest(&mut self) {
        let (archive, kept_from) = (self.archiving.store.direct(), self.archiving.kept_from);
        let entries = self.archiving.store.state().entries.clone();
        let Ok(status) = now(archive.status()) else { return assert!(entries.is_empty()) };
        if !now(objects(&self.archiving.store, SWEPT)).is_empty() {
            self.count(Event::Swept);
        }
        assert_eq!(status.last_entry, entries.len() as u64);
        assert_eq!(now(archive.verify(|_, _| ())).unwrap().problem_count, 0);
        for (_, positions) in entries.values() {
            self.tree.assert_path(positions.iter().copied());
        }
        for ((before, _), (entry, _)) in entries.values().zip(entries.values().skip(1)) {
            let (lacks, missing) = (before.last.seq().next(), entry.missing_from);
            let is_recorded = missing != Seq::NONE && missing <= lacks;
            assert!(entry.after.seq() < lacks || is_recorded, "5: the archive hides a gap");
            assert!(
                missing == Seq::NONE || self.archive_may_have_gaps(),
                "8: an archive within its limits has a gap"
            );
        }
        for timeline in &status.timelines {
            if has_excerpts(Some(self.kind)) {
                self.assert_has_its_records(timeline);
            }
            let Some(from) = timeline.restorable_from else { continue };
            let restore = archive.restore().timeline(timeline.number);
            let seq = Seq::new(self.rng.between(from.get(), timeline.last_seq.get()));
            let (plan, _) = self.assert_restorable(restore.clone().to(Target::Seq(seq)));
            assert!(plan.last_seq <= seq && seq.get() - plan.last_seq.get() <= 12, "{plan:?}");
            // Any other point is restored whole, or refused.
            let other = Seq::new(self.rng.between(1, timeline.last_seq.get()));
            let target =
                self.rng.pick(&[Target::Seq(other), Target::TimeNanos(plan.last_time_nanos)]);
            match now(restore.clone().to(target).plan()) {
                Err(Error::NotRestorable { .. }) => {}
                _ => drop(self.assert_restorable(restore.to(target))),
            }
        }
        for number in [kept_from, self.rng.between(kept_from, status.last_entry)] {
            if entries[&number].0.point.is_some() {
                let (plan, _) = self.assert_restorable(archive.restore().last_entry(number));
                assert_eq!(plan.last_seq, entries[&number].0.last.seq());
            }
        }
    }
}
