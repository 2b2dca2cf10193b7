//! The consumers of copies, and the four commands that replace a log inside its directory.
//!
//! The library's own tests crash the exchange of the files at every step. Here the disks are
//! exchanged, and `consuming` checks each consumer when it next reads.

use ringwal::{ConsumerError, ConsumerInfo, Error, SimDisk};

use super::consuming::NAMES;
use super::machine::Machine;
use super::tree::{Fact, Knowledge};
use super::{Event, World};

impl World {
    /// The applications' consumers on a disk.
    pub(super) fn applications_on(&self, disk: &SimDisk) -> Vec<ConsumerInfo> {
        // The log may be damaged, or a replica that has received nothing.
        let mut listed = self.builder().disk(disk).consumers().list().unwrap_or_default();
        listed.retain(|info| NAMES.contains(&info.name.as_str()));
        listed
    }

    /// Asserts that `copy` has the consumers of `source`, with their limits. With `has_all`, it has
    /// every retained record, so none may be lost that can resume in the source.
    pub(super) fn assert_has_consumers(&self, source: &SimDisk, copy: &SimDisk, has_all: bool) {
        let copied = self.applications_on(copy);
        let is_replica = self.builder().disk(source).consumers().is_replica().unwrap();
        for old in self.applications_on(source) {
            let new = copied.iter().find(|new| new.name == old.name);
            let new = new.unwrap_or_else(|| panic!("13: a copy lacks the consumer {}", old.name));
            // The copy of a replica prefers the leader's cursor of that name.
            if is_replica || old.error.is_some() {
                continue;
            }
            assert_eq!(new.lag_bytes_max, old.lag_bytes_max, "13: a copy changes a limit");
            let is_lost = matches!(new.error, Some(Error::Consumer(ConsumerError::Lost { .. })));
            assert!(!is_lost || !has_all, "13: a copy has lost the consumer {}", old.name);
        }
    }

    /// Whether the files that `knows` describes may have a replica's own cursor of consumer `who`.
    pub(super) fn may_have_other_cursor(&self, knows: &Knowledge, who: usize) -> bool {
        !knows.sure.contains(&Fact::Cursor(who)) && self.applications.on_replicas[who] > 0
    }

    /// Notes the cursors with these names, which a copy has taken from the archive.
    pub(super) fn note_archived_cursors<'a>(
        &self,
        knows: &mut Knowledge,
        names: impl Iterator<Item = &'a str>,
    ) {
        let named = names.filter_map(|name| NAMES.iter().position(|it| *it == name));
        let sound = named.filter(|&who| !self.archiving.may_have_other_cursor[who]);
        sound.for_each(|who| knows.add(Fact::Cursor(who)));
    }

    /// Gives `new` the consumers of the log that it replaces, which is machine `at`'s on `old`.
    pub(super) fn keep_consumers(
        &mut self,
        at: usize,
        old: &SimDisk,
        new: &mut Machine,
        event: Event,
    ) {
        note!(self, "  {} is replaced in its directory: {event:?}", self.show(at));
        let before = self.applications_on(&new.disk);
        self.builder().disk(old).replace_by_disk(&new.disk).unwrap();
        let kept = self.applications_on(&new.disk);
        for info in self.applications_on(old) {
            let [before, kept] =
                [&before, &kept].map(|all| all.iter().find(|it| it.name == info.name));
            let kept = kept.expect("13: a replacement drops a consumer");
            if let Some(before) = before
                && self.machines[at].is_writer()
            {
                self.assert_keeps_damage_and_reset(&info, before, kept);
            }
            self.count(event);
        }
        let knows = &self.machines[at].knows;
        for who in 0..NAMES.len() {
            if [knows, &new.knows].iter().any(|it| self.may_have_other_cursor(it, who)) {
                new.knows.sure.remove(&Fact::Cursor(who));
            } else if knows.sure.contains(&Fact::Cursor(who)) {
                new.knows.add(Fact::Cursor(who));
            }
        }
    }

    /// Gives machine `at` an empty replica, which `fill` may bring up to date. If it does, that is
    /// `--start-anew`, which keeps the old replica's own consumers.
    pub(super) fn start_replica_anew(&mut self, at: usize, fill: impl FnOnce(&mut World) -> bool) {
        let old = self.machines[at].disk.fork();
        self.wipe(at);
        let is_filled = fill(self);
        let Some(replica) = self.machines[at].replica() else { return };
        if !is_filled || !replica.is_complete() || replica.publish().is_err() {
            return;
        }
        self.machines[at].stop(false);
        let new = self.machines[at].disk.clone();
        self.builder().disk(&old).replace_by_disk(&new).unwrap();
        let kept = self.applications_on(&new);
        let Machine { tip, first, .. } = self.machines[at];
        for old in self.applications_on(&old) {
            let new = kept.iter().find(|new| new.name == old.name);
            let new = new.expect("13: a new replica drops a consumer");
            self.count(Event::ReplacedReplica);
            let Some(position) = new.committed.filter(|_| new.error.is_none()) else { continue };
            assert_eq!(Some(position), old.committed, "13: a new replica moves a consumer");
            assert!(position.seq().next().get() >= first, "13: a replica's consumer skips records");
            let is_on_path = |id| self.tree.has(tip, id) || position.seq().get() < first;
            assert!(
                self.tree.find(position).is_none_or(is_on_path),
                "13: it changes paths silently"
            );
        }
        self.boot(at);
    }
}
