//! Cursors that are damaged and reset, and those that a restore must keep.

use ringwal::io::Storage;
use ringwal::{ConsumerError, ConsumerInfo, Error, SimDisk, TailFrom};

use super::consuming::NAMES;
use super::following;
use super::{Event, World};

fn is_damaged(info: &ConsumerInfo) -> bool {
    matches!(info.error, Some(Error::Consumer(ConsumerError::Damaged { .. })))
}

impl World {
    /// Damages the cursor of an application on the leader. It may be reset at once, and a restore
    /// may follow.
    pub(super) fn damage_cursor(&mut self) {
        let (at, who) = (self.leader, self.rng.below(2) as usize);
        self.read(who, 2, false);
        let suffix = format!("consumer-{}.cursor", NAMES[who]);
        let disk = self.machines[at].disk.clone();
        let Some(file) = disk.names().into_iter().find(|it| it.ends_with(&suffix)) else { return };
        self.save_image_as(at, true);
        note!(self, "the cursor of consumer {who} of {} is damaged", self.show(at));
        self.service(at).readers[who] = None;
        disk.damage(&file, 0, &vec![7; disk.content(&file).unwrap().len()]);
        disk.sync_dir().unwrap();
        if self.rng.percent(50) {
            self.read(who, 0, false);
        }
        if self.rng.percent(50) {
            self.restore_onto_machine(self.images.len() - 1, at);
        }
    }

    /// Asserts what became of the cursor `old` of a writer, when a log that had `new` replaced it.
    pub(super) fn assert_keeps_damage_and_reset(
        &mut self,
        old: &ConsumerInfo,
        new: &ConsumerInfo,
        kept: &ConsumerInfo,
    ) {
        let is_reset = old.committed_nanos.is_some_and(|it| self.applications.resets.contains(&it));
        if is_damaged(old) {
            assert!(is_damaged(kept), "13: a replacement hides a damaged cursor");
            self.count(Event::KeptDamage);
        } else if is_reset && old.committed_nanos > new.committed_nanos {
            assert_eq!(kept.committed_nanos, old.committed_nanos, "13: a reset is forgotten");
            self.count(Event::KeptReset);
        }
    }

    /// Restores the leader while the replica `at`, which has a consumer, is not connected.
    pub(super) fn restore_beside_replica(&mut self, at: usize) {
        let leader = self.leader;
        if self.machines[at].is_writer() || !self.catch_up(at, leader) {
            return;
        }
        self.consume_on_replica(at);
        if self.applications_on(&self.machines[at].disk).is_empty() || !self.catch_up(at, leader) {
            return;
        }
        self.save_image_as(leader, true);
        self.restore_onto_machine(self.images.len() - 1, leader);
        let next = self.machines[at].first.max(self.tree[self.machines[at].tip].seq + 1);
        (0..8).for_each(|_| self.write(leader));
        let listed = self.consumers(leader).list().unwrap();
        assert!(
            listed.iter().any(|it| it.name == following::NAMES[at]),
            "13: a follower is dropped"
        );
        assert!(self.machines[leader].first <= next, "13: a replica's consumer misses records");
        self.count(Event::HeldForReplica);
    }

    /// Follows the advice for a log that lacks records which its cursors have committed.
    pub(super) fn reset_cursors_that_prove_a_loss(&mut self, disk: &SimDisk) {
        let found = self.builder().disk(disk).verify().unwrap();
        if found.rule != "R-C9" {
            return;
        }
        self.count(Event::CommitProvedLoss);
        let consumers = self.builder().disk(disk).consumers();
        for info in consumers.list().unwrap() {
            if info.committed.is_some_and(|it| it.seq() > found.last_seq) {
                consumers.reset(&info.name, TailFrom::END).unwrap();
            }
        }
    }
}
