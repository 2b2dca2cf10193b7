//! A raw log or a key-value store on a simulated disk, and a model of every record ever written.

use std::collections::{BTreeMap, HashMap};

use futures_util::FutureExt;
use ringwal::format::State;
use ringwal::kv::DataWal;
use ringwal::replication::Batches;
use ringwal::{Batch, Consumers, Durability, Kind, Log, Position, Seq, SimDisk};
use support::rng::Rng;

use crate::{Plan, Result};

pub(super) type Content = BTreeMap<Vec<u8>, Vec<u8>>;

/// The records of all histories form a tree.
pub(super) type Tree = HashMap<Position, Node>;

pub(super) struct Node {
    /// `None` for the first record, and after `restart_at`.
    pub(super) parent: Option<Position>,
    pub(super) is_durable: bool,
    /// A store's keys and values after this record.
    pub(super) content: Content,
}

pub(super) enum Open {
    Raw(Log),
    Kv(DataWal),
}

pub(super) struct Machine {
    pub(super) disk: SimDisk,
    pub(super) open: Open,
    /// The records that the log retains.
    pub(super) records: BTreeMap<Seq, Position>,
    /// The log's `state` after the last change.
    pub(super) state: State,
    /// The last record, even if it was freed.
    last: Option<Position>,
    content: Content,
}

impl Machine {
    /// Opens the log on `disk`. `known` has the records that it may end with.
    pub(super) fn open(
        disk: SimDisk,
        is_kv: bool,
        tree: &mut Tree,
        known: Option<Position>,
    ) -> Machine {
        let open = match is_kv {
            true => Open::Kv(
                DataWal::builder("sim")
                    .durability(Durability::Synced)
                    .segment_bytes(4096)
                    .open_sim(&disk)
                    .unwrap(),
            ),
            false => Open::Raw(Log::builder("sim").segment_bytes(2048).open_sim(&disk).unwrap()),
        };
        let mut machine = Machine {
            disk,
            open,
            state: State::new([0; 16], 0, 1),
            records: BTreeMap::new(),
            last: known,
            content: Content::new(),
        };
        machine.observe(tree);
        machine.content = machine.last.map(|last| tree[&last].content.clone()).unwrap_or_default();
        machine
    }

    pub(super) fn last(&self) -> Option<Position> {
        self.last
    }

    pub(super) fn consumers(&self) -> Consumers {
        match &self.open {
            Open::Raw(log) => log.consumers(),
            Open::Kv(store) => store.consumers(),
        }
    }

    /// Brings the model up to date with the log.
    fn observe(&mut self, tree: &mut Tree) {
        let consumers = self.consumers();
        self.state = consumers.state().unwrap();
        let first_seq = Seq::new(self.state.first_seq);
        // `restart_at` syncs records and frees them in one call.
        for (_, freed) in self.records.extract_if(..first_seq, |_, _| true) {
            tree.get_mut(&freed).unwrap().is_durable = true;
        }
        let mut seq = self.records.last_key_value().map_or(first_seq, |(seq, _)| seq.next());
        let new: Vec<Position> = match &self.open {
            Open::Raw(log) => {
                let reader = log.at(Durability::Written).reader_from(seq).unwrap();
                reader.map(|record| record.unwrap().position()).collect()
            }
            Open::Kv(_) => {
                (seq.get()..).map_while(|it| consumers.position(Seq::new(it)).unwrap()).collect()
            }
        };
        for position in new {
            let parent = self.last.filter(|last| last.seq().next() == seq);
            tree.entry(position).or_insert(Node {
                parent,
                is_durable: false,
                content: self.content.clone(),
            });
            self.records.insert(seq, position);
            (self.last, seq) = (Some(position), seq.next());
        }
        while self.last.is_some_and(|last| last.seq() >= seq) {
            self.last = tree[&self.last.unwrap()].parent;
        }
        let durable = if let Open::Raw(log) = &self.open { log.durable_seq() } else { seq };
        let durable = self.records.range(..=durable).map(|(_, it)| *it);
        for position in durable.chain(self.last.filter(|it| it.seq() < first_seq)) {
            tree.get_mut(&position).unwrap().is_durable = true;
        }
    }

    pub(super) fn write(&mut self, rng: &mut Rng, tree: &mut Tree) {
        let value = rng.next_u64().to_le_bytes().to_vec();
        match &self.open {
            Open::Raw(log) => {
                let mut batch = Batch::new();
                for _ in 0..rng.between(1, 3) {
                    batch.push(&value).unwrap();
                }
                let durability =
                    if rng.percent(15) { Durability::Written } else { Durability::Synced };
                log.at(durability).append(&batch).unwrap();
            }
            Open::Kv(store) => {
                let key = vec![rng.below(8) as u8];
                if rng.percent(20) && self.content.remove(&key).is_some() {
                    store.delete(&key).unwrap();
                } else {
                    store.put(&key, &value).unwrap();
                    self.content.insert(key, value);
                }
            }
        }
        self.observe(tree);
    }

    /// Compacts a store. A raw log frees what a new checkpoint, which names its record, covers.
    pub(super) fn free(&mut self, rng: &mut Rng, tree: &mut Tree) {
        match &self.open {
            Open::Raw(log) => {
                let min = log.last_checkpoint().map_or(0, |it| it.seq.get());
                let seq = Seq::new(rng.between(min, log.durable_seq().get()));
                let Some(position) = self.records.get(&seq) else { return };
                if rng.percent(30) {
                    log.rotate().unwrap();
                }
                log.checkpoint_and_truncate(seq, position.to_bytes()).unwrap();
            }
            Open::Kv(store) => drop(store.compact().unwrap()),
        }
        self.observe(tree);
    }

    /// Truncates the tail of a raw log, or with `skips` restarts it at a later record.
    pub(super) fn cut(&mut self, rng: &mut Rng, tree: &mut Tree, skips: bool) {
        let Open::Raw(log) = &self.open else { return };
        let last = log.appended_seq().get();
        if skips {
            let _may_be_held = log.restart_at(Seq::new(last + rng.between(1, 3)), "");
        } else {
            let min =
                log.last_checkpoint().map_or(0, |it| it.seq.get()).max(last.saturating_sub(6));
            let seq = Seq::new(rng.between(min, last));
            log.truncate_after(seq).unwrap();
            self.records.retain(|kept, _| *kept <= seq);
            while self.last.is_some_and(|last| last.seq() > seq) {
                self.last = tree[&self.last.unwrap()].parent;
            }
        }
        self.observe(tree);
    }
}

/// Reads what a plan would restore, and asserts that it is a whole prefix of one history.
pub(super) fn assert_restores(plan: &Plan, tree: &Tree) -> Result<Vec<Batches>> {
    let mut all = Vec::new();
    let read = plan.read(|batches| {
        all.extend(batches);
        Ok(())
    });
    read.now_or_never().unwrap()?;
    let positions: Vec<_> = all.iter().flat_map(Batches::positions).collect();
    let numbers = (plan.first_seq.get()..=plan.last_seq.get()).map(Seq::new);
    assert!(positions.iter().map(Position::seq).eq(numbers), "{plan:?}");
    assert!(positions.windows(2).all(|it| tree[&it[1]].parent == Some(it[0])), "mixed: {plan:?}");
    let checkpoint = plan.point.checkpoint.as_ref();
    if plan.identity.kind == Some(Kind::Raw) {
        let covered = checkpoint.map_or(Seq::NONE, |it| it.seq);
        assert!(plan.first_seq <= covered.next() && covered <= plan.last_seq, "{plan:?}");
    }
    if let Some(Ok(named)) =
        checkpoint.map(|it| it.payload[..].try_into().map(Position::from_bytes))
    {
        let before = positions.first().and_then(|first| tree[first].parent);
        let is_ancestor = before == Some(named) || positions.contains(&named);
        assert!(positions.is_empty() || is_ancestor, "a foreign checkpoint: {plan:?}");
    }
    Ok(all)
}

/// Restores onto a new disk. Asserts that a store has the model's content.
pub(super) fn restored(plan: &Plan, tree: &Tree, rng: &mut Rng) -> SimDisk {
    let all = assert_restores(plan, tree).unwrap();
    let (disk, mut identity) = (SimDisk::new(rng.next_u64()), plan.identity);
    identity.id[..8].copy_from_slice(&rng.next_u64().to_le_bytes());
    let mut replica = Log::builder("sim").replica_sim(&disk).unwrap();
    replica.create(identity, plan.first_seq).unwrap();
    all.iter().for_each(|batches| replica.append(batches).unwrap());
    replica.retain(&plan.point).unwrap();
    replica.promote().unwrap();
    if identity.kind == Some(Kind::Kv) {
        let content = all.last().map(|last| tree[&last.last()].content.clone()).unwrap_or_default();
        let store = DataWal::builder("sim").segment_bytes(4096).open_sim(&disk).unwrap();
        assert_eq!(Content::from_iter(store.items().unwrap()), content, "{plan:?}");
    }
    disk
}
