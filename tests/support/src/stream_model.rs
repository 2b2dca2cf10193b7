//! A model of streams as maps, and a generator of random changes.

use std::collections::BTreeMap;

use ringwal::Error;
use ringwal::streams::{StreamBatch, StreamId, Streams};

use crate::rng::Rng;

/// The streams that exist.
pub type Model = BTreeMap<StreamId, ModelStream>;

#[derive(Clone, Debug, Default, Hash, PartialEq)]
pub struct ModelStream {
    pub first: u64,
    pub records: Vec<Vec<u8>>,
    pub meta: Vec<u8>,
}

#[derive(Clone, Debug)]
pub enum Act {
    Append(Vec<u8>),
    Meta(Vec<u8>),
    TruncateAfter(Option<u64>),
    TruncateBefore(u64),
    Delete,
}

/// The changes of one call, all or none.
pub type Change = Vec<(StreamId, Act)>;

impl ModelStream {
    fn next(&self) -> u64 {
        self.first + self.records.len() as u64
    }

    fn apply(&mut self, act: &Act) {
        match act {
            Act::Append(data) => self.records.push(data.clone()),
            Act::Meta(meta) => self.meta.clone_from(meta),
            Act::TruncateAfter(index) => {
                let kept = index.map_or(0, |index| (index + 1).saturating_sub(self.first));
                self.records.truncate(kept as usize);
            }
            Act::TruncateBefore(index) => {
                let gone = index.saturating_sub(self.first).min(self.records.len() as u64);
                self.records.drain(..gone as usize);
                self.first = self.first.max(*index);
            }
            Act::Delete => *self = ModelStream::default(),
        }
    }
}

pub fn apply(model: &mut Model, change: &Change) {
    for (id, act) in change {
        let stream = model.entry(id.clone()).or_default();
        stream.apply(act);
        if *stream == ModelStream::default() {
            model.remove(id);
        }
    }
}

/// Reads the contents of all streams.
pub fn contents(streams: &Streams) -> Model {
    let ids = streams.ids().unwrap();
    let model = contents_of(streams, &ids);
    assert!(model.keys().eq(&ids), "a stream in the list does not exist");
    model
}

/// Reads the contents of those streams that exist, in two ways. It causes no write or sync.
pub fn contents_of(streams: &Streams, ids: &[StreamId]) -> Model {
    let of = |id: &StreamId| {
        let stream = match streams.find(id) {
            Ok(stream) => stream.with_queued_reads(),
            Err(Error::NoStream { .. }) => return None,
            Err(error) => panic!("{id}: {error}"),
        };
        let range = stream.range().unwrap();
        let entries: Vec<_> = stream.entries(..).unwrap().map(Result::unwrap).collect();
        assert!(entries.iter().map(|entry| entry.index()).eq(range.clone()), "{id}");
        let records: Vec<_> = entries.into_iter().map(|entry| entry.into_data()).collect();
        for (index, record) in range.clone().zip(&records) {
            assert_eq!(stream.read(index).unwrap().data(), record, "{id} {index}");
        }
        let meta = stream.meta().unwrap().to_vec();
        Some((id.clone(), ModelStream { first: range.start, records, meta }))
    };
    ids.iter().filter_map(of).collect()
}

/// A random change that is valid for the current state of these streams.
pub fn change(rng: &mut Rng, model: &Model, ids: &[StreamId]) -> Change {
    let mut now = model.clone();
    let count = if rng.percent(25) { rng.between(2, 6) } else { 1 };
    let mut one = || {
        let id = ids[rng.below(ids.len() as u64) as usize].clone();
        let stream = now.get(&id).cloned().unwrap_or_default();
        let act = match rng.below(20) {
            0..=11 => Act::Append(vec![rng.below(256) as u8; rng.below(700) as usize]),
            12..=13 => Act::Meta(vec![rng.below(256) as u8; rng.below(50) as usize]),
            14 => Act::TruncateAfter(None),
            15..=16 => Act::TruncateAfter(Some(rng.between(stream.first, stream.next()))),
            17..=18 => Act::TruncateBefore(rng.between(stream.first, stream.next() + 2)),
            _ => Act::Delete,
        };
        let changed = vec![(id, act)];
        apply(&mut now, &changed);
        changed
    };
    (0..count).flat_map(|_| one()).collect()
}

pub fn batch_of(change: &Change) -> StreamBatch {
    let mut batch = StreamBatch::new();
    for (id, act) in change {
        match act {
            Act::Append(data) => batch.append(id, data),
            Act::Meta(meta) => batch.set_meta(id, meta),
            Act::TruncateAfter(index) => batch.truncate_after(id, *index),
            Act::TruncateBefore(index) => batch.truncate_before(id, *index),
            Act::Delete => batch.delete(id),
        }
        .unwrap();
    }
    batch
}
