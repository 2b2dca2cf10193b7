//! Planned switchovers at the end of a history, with the same units on both machines.

use ringwal::Seq;

use super::archiving::now;
use super::{Event, World};

impl World {
    /// Perhaps restores one of the two machines from the archive, and swaps their roles twice.
    pub(super) fn assert_switchovers_need_no_operator(&mut self, mut follower: usize) {
        note!(self, "switchovers begin");
        self.faults.failovers = true;
        if !self.archive_leader() {
            return;
        }
        let restore = self.archiving.store.direct().restore();
        match self.rng.below(3) {
            0 if self.restore_onto(self.leader, restore.clone()) => {
                self.faults.losses = true;
                assert!(self.archive_leader(), "8: a restored log cannot take over");
            }
            1 if self.restore_onto(follower, restore) => {
                self.faults.losses = true;
                self.demote_in_place(follower);
            }
            _ => {}
        }
        for _ in 0..2 {
            let old = self.leader;
            if !self.switch_over(follower) {
                return;
            }
            follower = old;
        }
        self.assert_consumers_catch_up();
    }

    /// Returns false if the follower has no record, so that it cannot take the leader's place.
    fn switch_over(&mut self, new: usize) -> bool {
        let old = self.leader;
        for _ in 0..3 {
            self.write(old);
            self.consume();
            self.consume_on_replica(new);
        }
        self.flush(old);
        self.poll_archiver(old, 30);
        self.assert_follower_catches_up(new);
        let tip = self.machines[new].tip;
        if tip != self.machines[old].tip || self.tree[tip].seq < self.machines[new].first {
            return false;
        }
        let consumers = self.consumers(new);
        self.start_archiver(new, consumers, false);
        assert_eq!(self.poll_archiver(new, 200), None, "10: a replica's archiver does not wait");

        self.promote(new);
        self.leader = new;
        self.demote_in_place(old);
        self.catch_up(old, new);
        (0..3).for_each(|_| self.write(new));
        self.flush(new);
        let continues = self.poll_archiver(new, 10_000).is_some();
        assert!(continues || self.faults.forgets, "10: the archive stops at a switchover");
        // An archiver in another process has no proof yet that the last batch is durable.
        if !self.archive_leader() {
            return false;
        }
        self.assert_restore_has_checkpoint();
        let [new_id, old_id] = [new, old].map(|at| self.consumers(at).identity().ok());
        if old_id.is_some() && new_id != old_id {
            self.count(Event::SwitchedAfterRestore);
        }
        true
    }

    fn assert_restore_has_checkpoint(&mut self) {
        let plan = now(self.archiving.store.direct().restore().plan()).unwrap();
        let own = self.consumers(self.leader).state().unwrap().checkpoint.map_or(0, |it| it.seq);
        let restored = plan.point.checkpoint.map_or(Seq::NONE, |it| it.seq);
        assert!(restored.get() >= own, "10: a restore has an older checkpoint than the leader");
    }
}
