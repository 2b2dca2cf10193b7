//! The standby: a replica that follows the archive.

use ringwal::ReplicationError;

use super::archiving::now;
use super::machine::{Machine, Role};
use super::tree::{Fact, Id, Knowledge};
use super::{Event, STANDBY, World};
use crate::Error;

impl World {
    pub(super) fn follow_archive(&mut self) {
        let before = self.show(STANDBY);
        let outcome = self.run(STANDBY, |world| {
            let Role::Standby(standby) = &mut world.machines[STANDBY].role else { unreachable!() };
            now(standby.catch_up())
        });
        note!(self, "the standby goes from {before} to {}: {outcome:?}", self.show(STANDBY));
        let end = self.archiving.store.state().entries.values().next_back().map(|it| it.0.clone());
        let Some(end) = end else { return };
        let mut told = self.promotions_in(end.newest_begin());
        let Machine { tip, knows, .. } = &mut self.machines[STANDBY];
        let (may_be_superseded, end) = (knows.may_supersede(&told), self.tree.find(end.last));
        match outcome {
            Some(Ok(_)) => {
                assert!(
                    !knows.surely_supersedes(&told) || self.faults.forgets,
                    "5: a standby follows a superseded leader"
                );
                // A standby that is ahead keeps its own history.
                if end != Some(*tip) {
                    return knows.blur(&told);
                }
                let cursors = self.consumers(STANDBY).list_of_leader().unwrap();
                self.note_archived_cursors(&mut told, cursors.iter().map(|it| it.name.as_str()));
                self.machines[STANDBY].knows = told;
            }
            Some(Err(error)) => {
                knows.maybe.extend(told.maybe);
                self.advise_standby(error, end, may_be_superseded);
            }
            None => knows.blur(&told),
        }
    }

    /// Checks what the status says about machine `at`, if that is a replica.
    pub(super) fn compare_with_archive(&mut self, at: usize) {
        let end = self.archiving.store.state().entries.values().next_back().map(|it| it.0.last);
        let Some(end) = end.and_then(|it| self.tree.find(it)) else { return };
        let Machine { tip, first, .. } = self.machines[at];
        let Some(replica) = self.machines[at].replica() else { return };
        if self.tree[tip].seq < first {
            return;
        }
        let archive = self.archiving.store.direct();
        let report = now(archive.divergence_of(&replica.consumers())).unwrap();
        let only_one_has = [self.tree.lacking(tip, 1, end), self.tree.lacking(end, 1, tip)];
        if report.is_some() {
            assert!(only_one_has.iter().all(|ids| !ids.is_empty()), "12: a false alarm");
            assert!(self.faults.may_fork(), "12: a cut is reported as a divergence");
            self.count(Event::DivergedFromArchive);
        } else if !self.faults.forgets {
            let is_explained = |ids: &Vec<Id>| ids.iter().all(|&id| self.tree[id].is_cut);
            assert!(only_one_has.iter().any(is_explained), "12: a divergence goes unreported");
        }
    }

    /// The promotions that the history of a begin entry has.
    fn promotions_in(&self, begin: u64) -> Knowledge {
        let unknown = || Knowledge { maybe: self.archiving.may_know.clone(), ..Default::default() };
        let mut knows = self.archiving.begun.get(&begin).cloned().unwrap_or_else(unknown);
        knows.sure.retain(|fact| matches!(fact, Fact::Promotion(_)));
        knows
    }

    /// Checks that an error is justified, and does what it tells the operator to do. `end` is the
    /// archive's last record.
    fn advise_standby(&mut self, error: Error, end: Option<Id>, may_be_superseded: bool) {
        use ReplicationError::{Diverged, Gap, LateStart, Superseded};
        use ringwal::Error::{OutOfRange, Replication};
        let (Machine { tip, first, .. }, faults) = (&self.machines[STANDBY], self.faults);
        let is_empty = self.tree[*tip].seq < *first;
        let common = end.filter(|_| !is_empty).map(|end| self.tree.common(*tip, end));
        let mut rewind_to = None;
        match error {
            Error::Log(Replication(Diverged { last_common, .. })) => {
                assert!(faults.may_fork(), "8: a standby stops although its log was only cut");
                common.inspect(|&common| self.assert_last_common(last_common, common, u64::MAX));
                rewind_to = last_common;
            }
            Error::Log(Replication(Superseded { last_common })) => {
                assert!(may_be_superseded, "8: a standby refuses an archive of the newest leader");
                common.inspect(|&common| self.assert_last_common(last_common, common, u64::MAX));
                rewind_to = last_common;
                self.count(Event::Superseded);
            }
            Error::Log(Replication(LateStart { first_seq, .. })) => {
                assert!(faults.may_fork() && first_seq.get() < *first, "8: a standby gives up");
                self.count(Event::LateStart);
            }
            Error::Log(Replication(Gap { .. })) | Error::NotRestorable { .. } => {
                // A truncation can begin a timeline that inherits nothing.
                let is_pruned = self.archiving.kept_from > 1;
                let may_lack = self.archive_may_have_gaps() || is_pruned || faults.cuts;
                assert!(may_lack, "8: a standby's gap");
            }
            Error::Log(OutOfRange { op: "rewind", .. }) if faults.may_fork() => {}
            Error::OtherLog { .. } if faults.losses && (faults.forgets || is_empty) => {}
            error => panic!("the standby: {error}"),
        }
        if !rewind_to.is_some_and(|seq| self.rewind(STANDBY, seq)) {
            self.start_replica_anew(STANDBY, |world| {
                let follows = world.rng.percent(50);
                if follows {
                    world.follow_archive();
                }
                follows
            });
        }
    }
}
