//! A sink that stores a bookmark with its effects, and is sometimes put back to an older copy.
//!
//! It knows a record by its time and its checksum, because a salvage changes the numbers. But
//! like a real sink, it undoes effects by the numbers with which their records arrived.

use std::collections::HashMap;
use std::time::Duration;

use ringwal::{Bookmark, Consumer, ConsumerError, Consumers, Error, Position, Result, Seq};

use super::machine::Machine;
use super::{Event, World};

const NAME: &str = "sink";

type Key = [u8; 12];

fn key_of(position: Position) -> Key {
    position.to_bytes()[8..].try_into().unwrap()
}

#[derive(Clone, Copy)]
struct Effect {
    /// The number that the record has now.
    seq: u64,
    arrived_as: u64,
    key: Key,
    /// False if an error has said that the record is missed.
    is_applied: bool,
}

impl Effect {
    fn of(position: Position) -> Effect {
        let seq = position.seq().get();
        Effect { seq, arrived_as: seq, key: key_of(position), is_applied: true }
    }
}

#[derive(Clone, Default)]
struct Database {
    effects: Vec<Effect>,
    bookmark: Option<Vec<u8>>,
    /// A salvage has replaced the tree since the consumer was last opened.
    is_before_salvage: bool,
}

#[derive(Default)]
pub(super) struct Sink {
    current: Database,
    backup: Database,
}

impl Sink {
    pub(super) fn note_salvage(&mut self) {
        self.current.is_before_salvage = true;
        self.backup.is_before_salvage = true;
    }
}

impl World {
    pub(super) fn run_sink(&mut self) {
        match self.rng.below(10) {
            0 | 1 => self.sink.backup = self.sink.current.clone(),
            2 if self.sink.backup.bookmark.is_some() => {
                note!(self, "the sink is put back");
                self.sink.current = self.sink.backup.clone();
                self.count(Event::SinkPutBack);
            }
            _ => {}
        }
        let (consumers, count) = (self.consumers(self.leader), self.rng.pick(&[2, 30, 30]));
        let outcome = self.run(self.leader, |world| world.deliver(&consumers, count));
        outcome.transpose().unwrap();
    }

    pub(super) fn assert_sink_catches_up(&mut self) {
        let consumers = self.service(self.leader).open.consumers();
        // The second call checks the effects of the first.
        for _ in 0..2 {
            self.deliver(&consumers, usize::MAX).unwrap();
        }
        let end = self.tree[self.machines[self.leader].tip].seq;
        assert_eq!(self.sink_bookmark().unwrap().position().seq().get(), end, "14: a sink stalls");
    }

    fn sink_bookmark(&self) -> Option<Bookmark> {
        self.sink.current.bookmark.as_ref().map(|bytes| Bookmark::from_bytes(bytes).unwrap())
    }

    /// The records of the leader's path up to `last`, oldest first, as missed ones.
    fn path_up_to(&self, last: Seq) -> Vec<Effect> {
        let path = self.tree.path(self.tree.at(self.machines[self.leader].tip, last.get()));
        let missed = |it| Effect { is_applied: false, ..Effect::of(it) };
        let mut effects = Vec::from_iter(path.filter_map(|id| self.tree[id].position).map(missed));
        effects.reverse();
        effects
    }

    /// What an operator does: the sink counts as having exactly the freed records.
    fn start_sink(&mut self, consumers: &Consumers) -> Result<()> {
        let bookmark = consumers.bookmark_before(ringwal::TailFrom::First)?;
        let effects = self.path_up_to(bookmark.position().seq());
        let bookmark = Some(bookmark.to_bytes());
        self.sink.current = Database { effects, bookmark, is_before_salvage: false };
        Ok(())
    }

    fn deliver(&mut self, consumers: &Consumers, count: usize) -> Result<()> {
        let mut consumer = self.resume_sink(consumers)?;
        self.assert_sink_has_path(consumer.committed().seq());
        let mut last = consumer.committed();
        let mut effects = Vec::new();
        for _ in 0..count {
            let Some(record) = consumer.next_timeout(Duration::ZERO)? else { break };
            last = record.position();
            self.tree.copied(last);
            effects.push(Effect::of(last));
        }
        note!(self, "the sink has read up to {}", last.seq());
        self.sink.current.effects.extend(effects);
        self.sink.current.bookmark = Some(consumer.bookmark(last).to_bytes());
        if self.rng.percent(70) { consumer.commit(last) } else { Ok(()) }
    }

    /// Opens the consumer, after following the advice of one error at most.
    fn resume_sink(&mut self, consumers: &Consumers) -> Result<Consumer> {
        if self.sink.current.bookmark.is_none() {
            self.start_sink(consumers)?;
        }
        let (bookmark, limits) = (self.sink_bookmark().unwrap(), self.limits());
        let error = match consumers.open_after(NAME, &bookmark, limits) {
            Ok(consumer) => {
                if consumer.committed().seq() != bookmark.position().seq() {
                    self.count(Event::SinkRenumbered);
                }
                return Ok(consumer);
            }
            Err(error) => error,
        };
        note!(self, "the sink at {bookmark:?} of {}: {error}", self.show(self.leader));
        let may_not_know = self.faults.forgets || self.sink.current.is_before_salvage;
        let Machine { tip, first, .. } = self.machines[self.leader];
        let id = self.tree.find(bookmark.position()).filter(|_| !may_not_know);
        let common = id.map(|id| self.tree.common(id, tip));
        if let Error::Unmatched { .. } = error {
            if !may_not_know {
                let is_renumbered = common.unwrap_or(0) < self.salvaged_seq;
                assert!(is_renumbered, "14: a sink stops although the histories tell");
                self.count(Event::SinkUnmatchedByCut);
            }
            self.start_sink(consumers)?;
            return consumers.open_after(NAME, self.sink_bookmark().unwrap(), limits);
        }
        let next = consumers.bookmark_past(&bookmark, &error)?;
        match error {
            Error::Diverged { last_common, .. } => {
                assert!(common.is_none_or(|it| it == last_common.get()), "3: a sink's last_common");
                assert!(last_common.next().get() >= first, "14: an undo cannot be made good");
                self.sink.current.effects.retain(|it| it.arrived_as <= last_common.get());
                self.count(Event::SinkUndone);
            }
            Error::Consumer(ConsumerError::Lost { first_seq, last_seq, .. }) => {
                assert_eq!(last_seq.next().get(), first, "14: a sink gives up retained records");
                let missed = self.path_up_to(last_seq).into_iter();
                let effects = &mut self.sink.current.effects;
                // The effects that are left must not come again.
                effects
                    .retain(|it| it.seq < first_seq.get() || it.seq >= first && common.is_none());
                effects.extend(missed.filter(|it| it.seq >= first_seq.get()));
                assert!(common.is_none_or(|it| it < first_seq.get()), "14: a sink loses too few");
                self.count(Event::SinkLost);
            }
            error => panic!("a sink goes past {error}"),
        }
        self.sink.current.bookmark = Some(next.to_bytes());
        consumers.open_after(NAME, next, limits)
    }

    /// Asserts that the sink has each record up to `last` once, or was told that it missed it, and
    /// has no other. Notes the present number of each record.
    fn assert_sink_has_path(&mut self, last: Seq) {
        let Machine { tip, first, .. } = self.machines[self.leader];
        let mut path = self.path_up_to(last);
        let later = self.path_up_to(Seq::new(self.tree[tip].seq)).split_off(path.len());
        // Nothing can show that a freed record was another one.
        let is_incomparable = self.faults.forgets && last.get() < first;
        let database = &mut self.sink.current;
        let mut left: HashMap<Key, Vec<Effect>> = HashMap::new();
        for effect in &database.effects {
            left.entry(effect.key).or_default().push(*effect);
        }
        for record in &mut path {
            let effect = left.get_mut(&record.key).and_then(Vec::pop);
            assert!(effect.is_some() || is_incomparable, "14: a sink skips {}", record.seq);
            record.is_applied = effect.is_some_and(|it| it.is_applied);
            record.arrived_as = effect.map_or(record.seq, |it| it.arrived_as);
        }
        for effect in left.values().flatten().filter(|it| it.is_applied) {
            assert!(later.iter().all(|it| it.key != effect.key), "14: a sink gets a record twice");
            let may_stay = database.is_before_salvage || is_incomparable;
            assert!(may_stay, "14: a sink keeps the effect of a record that is gone");
        }
        database.effects = path;
        database.is_before_salvage = false;
    }
}
