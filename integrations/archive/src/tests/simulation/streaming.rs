//! Streams as the leader's application. Each stream counts as one key of the model's content.

use std::hash::{DefaultHasher, Hash, Hasher};

use ringwal::streams::Streams;
use ringwal::{Durability, RecoveryPolicy, Result, SimDisk};
use support::stream_model::{Act, Change, Model, apply, batch_of, contents};

use super::World;
use super::tree::Content;

/// A hash of each stream that exists.
pub(super) fn content_of(model: &Model) -> Content {
    std::array::from_fn(|key| {
        let Some(stream) = model.get(&(key as u64).into()) else { return 0 };
        let mut hasher = DefaultHasher::new();
        stream.hash(&mut hasher);
        hasher.finish() | 1
    })
}

impl World {
    pub(super) fn open_streams(&self, disk: &SimDisk, policy: RecoveryPolicy) -> Result<Streams> {
        let builder = Streams::builder("sim").durability(Durability::Written).shard(self.shard);
        builder.recovery(policy).segment_bytes(4096).disk(disk.holding_compaction()).open()
    }

    /// Compacts the streams, or writes one record.
    pub(super) fn write_streams(&mut self, at: usize, streams: &Streams) -> Option<Result<()>> {
        if self.rng.percent(30) {
            return self.run(at, |_| streams.compact().map(drop));
        }
        let mut model = contents(streams);
        let change = self.some_change(&model);
        apply(&mut model, &change);
        self.machines[at].content = content_of(&model);
        let level = if self.rng.percent(70) { Durability::Synced } else { Durability::Written };
        self.run(at, |world| {
            streams.at(level).write(&batch_of(&change))?;
            if level == Durability::Synced {
                let machine = &mut world.machines[at];
                machine.durable = world.tree[machine.tip].seq + 1;
            }
            Ok(())
        })
    }

    /// A change that has an effect, so that the model can tell its record from a copy.
    fn some_change(&mut self, model: &Model) -> Change {
        let id = self.rng.below(3).into();
        let stream = model.get(&id).cloned().unwrap_or_default();
        let data = self.rng.next_u64().to_le_bytes().to_vec();
        let act = match self.rng.below(10) {
            0 => Act::Meta(data),
            1 | 2 => Act::TruncateBefore(stream.first + self.rng.between(1, 2)),
            3 if !stream.records.is_empty() => {
                Act::TruncateAfter((stream.first + stream.records.len() as u64).checked_sub(2))
            }
            4 if model.contains_key(&id) => Act::Delete,
            _ => Act::Append(data),
        };
        vec![(id, act)]
    }
}
