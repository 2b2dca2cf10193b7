//! The model: every record that was ever written, and what each machine knows about the past.

use std::collections::{BTreeSet, HashMap};
use std::ops::{Index, IndexMut};

use ringwal::{Checkpoint, Position};

use super::clocks::Moment;

/// A record, as its index in the [`Tree`].
pub(super) type Id = usize;
/// The value of each key of a store or a state machine; 0 if the key is absent.
pub(super) type Content = [u64; 6];

/// The record before the first.
pub(super) const ROOT: Id = 0;

#[derive(Default)]
pub(super) struct Node {
    pub(super) seq: u64,
    pub(super) parent: Id,
    /// `None` for a number that `restart_at` skipped.
    pub(super) position: Option<Position>,
    /// Some log may have made it durable.
    pub(super) is_durable: bool,
    /// Some log removed it with `truncate_after`.
    pub(super) is_cut: bool,
    /// The content after this record.
    pub(super) content: Content,
    /// The record was not written before this moment.
    pub(super) written: Moment,
}

pub(super) struct Tree {
    nodes: Vec<Node>,
    ids: HashMap<Position, Id>,
}

impl Tree {
    pub(super) fn new() -> Tree {
        Tree { nodes: vec![Node::default()], ids: HashMap::new() }
    }

    /// The record after `parent`, which is added unless it is known.
    pub(super) fn child(
        &mut self,
        parent: Id,
        position: Option<Position>,
        (content, written): (Content, Moment),
    ) -> Id {
        if let Some(known) = position.and_then(|it| self.find(it)) {
            assert_eq!(self[known].parent, parent, "1: a log mixes two paths");
            return known;
        }
        let (id, seq) = (self.nodes.len(), self[parent].seq + 1);
        self.ids.extend(position.map(|it| (it, id)));
        self.nodes.push(Node { seq, parent, position, content, written, ..Node::default() });
        id
    }

    /// `None` for the position before the first record of a log or a copy.
    pub(super) fn find(&self, position: Position) -> Option<Id> {
        self.ids.get(&position).copied()
    }

    /// A record that a copy has.
    #[track_caller]
    pub(super) fn copied(&self, position: Position) -> Id {
        let id = self.find(position).filter(|&id| self[id].is_durable);
        id.unwrap_or_else(|| panic!("1: a copy has a record that was never durable: {position:?}"))
    }

    /// The records from `tip` back to the first.
    pub(super) fn path(&self, tip: Id) -> impl Iterator<Item = Id> {
        std::iter::successors(Some(tip), |&id| Some(self[id].parent)).take_while(|&id| id != ROOT)
    }

    /// The last record of `tip`'s path whose number is at most `seq`.
    pub(super) fn at(&self, tip: Id, seq: u64) -> Id {
        self.path(tip).find(|&id| self[id].seq <= seq).unwrap_or(ROOT)
    }

    pub(super) fn has(&self, tip: Id, id: Id) -> bool {
        self.at(tip, self[id].seq) == id
    }

    /// The number of the last record that two paths have in common.
    pub(super) fn common(&self, mut one: Id, mut other: Id) -> u64 {
        while one != other {
            // A parent has a lower id than its children.
            (one, other) = (one.min(other), self[one.max(other)].parent);
        }
        self[one].seq
    }

    /// The records of `tip`'s path, from number `first` on, that the path of `other` lacks.
    pub(super) fn lacking(&self, tip: Id, first: u64, other: Id) -> Vec<Id> {
        let first = first.max(self.common(tip, other) + 1);
        self.path(tip).take_while(|&id| self[id].seq >= first).collect()
    }

    /// Asserts that a checkpoint, whose payload names its record, is on the path of `tip`.
    #[track_caller]
    pub(super) fn assert_covers(&self, tip: Id, checkpoint: Option<&Checkpoint>) {
        let Some(Checkpoint { seq, payload, .. }) = checkpoint else { return };
        let named = payload[..].try_into().ok().map(Position::from_bytes);
        // Tolerated damage lowers a checkpoint, and keeps its payload.
        let named = named.filter(|it| it.seq() == *seq).map(|it| self.copied(it));
        assert!(named.is_none_or(|id| self.has(tip, id)), "1: a checkpoint of another path");
    }

    /// Asserts that a copy's records are consecutive records of one path. Returns the last.
    #[track_caller]
    pub(super) fn assert_path(&self, positions: impl IntoIterator<Item = Position>) -> Option<Id> {
        positions.into_iter().map(|position| self.copied(position)).reduce(|parent, id| {
            assert_eq!(self[id].parent, parent, "1: a copy mixes two paths");
            id
        })
    }
}

impl Index<Id> for Tree {
    type Output = Node;

    fn index(&self, id: Id) -> &Node {
        &self.nodes[id]
    }
}

impl IndexMut<Id> for Tree {
    fn index_mut(&mut self, id: Id) -> &mut Node {
        &mut self.nodes[id]
    }
}

/// An event that a log's files record, and that its copies inherit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fact {
    /// `truncate_after` removed this record.
    Cut(Id),
    /// A promotion, with a random number.
    Promotion(u64),
    /// A backup or a restore, with a random number.
    Copied(u64),
    /// The consumer with this index was created.
    Cursor(usize),
}

/// The facts in a machine's files. A power cut or a lost message leaves some of them uncertain.
#[derive(Clone, Debug, Default)]
pub(super) struct Knowledge {
    pub(super) sure: BTreeSet<Fact>,
    /// Includes `sure`.
    pub(super) maybe: BTreeSet<Fact>,
}

impl Knowledge {
    pub(super) fn add(&mut self, fact: Fact) {
        self.sure.insert(fact);
        self.maybe.insert(fact);
    }

    /// The files may have been replaced by those that `other` describes.
    pub(super) fn blur(&mut self, other: &Knowledge) {
        self.sure.retain(|fact| other.sure.contains(fact));
        self.maybe.extend(&other.maybe);
    }

    pub(super) fn forget_cursors(&mut self) {
        self.sure.retain(|fact| !matches!(fact, Fact::Cursor(_)));
    }

    pub(super) fn surely_supersedes(&self, source: &Knowledge) -> bool {
        self.sure.difference(&source.maybe).any(|fact| matches!(fact, Fact::Promotion(_)))
    }

    pub(super) fn may_supersede(&self, source: &Knowledge) -> bool {
        self.maybe.difference(&source.sure).any(|fact| matches!(fact, Fact::Promotion(_)))
    }
}
