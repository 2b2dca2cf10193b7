//! Two sinks of a store or of streams: one counts the writes, and one mirrors the content.
//!
//! They share a consumer, which is often removed, so that compaction frees what it has not read.
//! They then start again, and see old data only as copies. The model knows a copy as a record that
//! leaves the content unchanged.

use std::collections::BTreeMap;
use std::time::Duration;

use ringwal::kv::KvRecord;
use ringwal::streams::{Step, StreamId};
use ringwal::{
    Bookmark, Consumer, ConsumerError, Consumers, Error, Kind, Record, Result, TailFrom,
};
use support::stream_model::ModelStream;

use super::streaming::content_of;
use super::tree::{Content, Id};
use super::{Event, World, run_histories};

const NAME: &str = "mirror";
const SEEDS_DEFAULT: u64 = 16;

#[derive(Default)]
pub(super) struct Mirror {
    is_running: bool,
    has_begun: bool,
    /// The records since the last start, from which both sinks compute their state.
    received: Vec<Record>,
    bookmark: Option<Bookmark>,
    /// The last record of a salvage. The model lacks the content after each of those.
    salvaged: Id,
}

impl Mirror {
    pub(super) fn new(is_running: bool) -> Mirror {
        Mirror { is_running, ..Mirror::default() }
    }

    /// Starts again on a salvage whose last record is `tip`, in a new tree.
    pub(super) fn note_salvage(&mut self, tip: Id) {
        *self = Mirror { salvaged: tip, has_begun: true, ..Mirror::new(self.is_running) };
    }
}

fn is_write(kind: Kind, record: &Record) -> bool {
    if kind == Kind::Kv {
        return !matches!(KvRecord::parse(record.data()).unwrap(), KvRecord::Copy { .. });
    }
    !matches!(Step::of(record.data()).unwrap().1, Step::Copy { .. } | Step::BeginningCopy { .. })
}

fn mirror_store(records: &[Record]) -> Content {
    let mut content = Content::default();
    for record in records {
        match KvRecord::parse(record.data()).unwrap() {
            KvRecord::Put { key, value } | KvRecord::Copy { key, value } => {
                content[usize::from(key[0])] = u64::from_le_bytes(value.try_into().unwrap());
            }
            KvRecord::Delete { key } => content[usize::from(key[0])] = 0,
        }
    }
    content
}

#[derive(Default)]
struct MirroredStream {
    first: u64,
    meta: Vec<u8>,
    records: BTreeMap<u64, Vec<u8>>,
}

fn mirror_streams(records: &[Record]) -> Content {
    let mut streams: BTreeMap<StreamId, MirroredStream> = BTreeMap::new();
    for record in records {
        let (id, step) = Step::of(record.data()).unwrap();
        let stream = streams.entry(id).or_default();
        match step {
            Step::Record { index, data } | Step::Copy { index, data } => {
                stream.records.insert(index, data.to_vec());
            }
            Step::Beginning { first, meta } | Step::BeginningCopy { first, meta } => {
                stream.records.retain(|index, _| *index >= first);
                stream.first = first;
                stream.meta = meta.to_vec();
            }
            Step::End { next } => stream.records.retain(|index, _| *index < next),
            Step::Deletion => *stream = MirroredStream::default(),
        }
    }
    let streams = streams.into_iter().map(|(id, MirroredStream { first, meta, records })| {
        (id, ModelStream { first, meta, records: records.into_values().collect() })
    });
    content_of(&streams.filter(|(_, stream)| *stream != ModelStream::default()).collect())
}

impl World {
    /// Sometimes lets the sinks read from the leader.
    pub(super) fn run_mirror(&mut self) {
        if !self.mirror.is_running {
            return;
        }
        if !std::mem::replace(&mut self.mirror.has_begun, true) {
            // Later, other consumers hold most segments, so that few originals are freed.
            (0..self.rng.between(10, 30)).for_each(|_| self.write(self.leader));
        }
        if !self.rng.percent(15) {
            return;
        }
        let consumers = self.consumers(self.leader);
        let outcome = self.run(self.leader, |world| {
            world.feed_mirror(&consumers)?;
            if world.rng.percent(60) {
                consumers.remove(NAME)?;
            }
            Ok::<(), Error>(())
        });
        outcome.transpose().unwrap();
    }

    pub(super) fn assert_mirror_catches_up(&mut self) {
        if self.mirror.is_running {
            let consumers = self.service(self.leader).open.consumers();
            assert!(self.feed_mirror(&consumers).unwrap(), "15: a mirror stalls");
        }
    }

    /// Reads the durable records and checks both sinks. Returns whether those were all.
    fn feed_mirror(&mut self, consumers: &Consumers) -> Result<bool> {
        let mut consumer = self.resume_mirror(consumers)?;
        let mut last = consumer.committed();
        while let Some(record) = consumer.next_timeout(Duration::ZERO)? {
            last = record.position();
            self.mirror.received.push(record);
            self.mirror.bookmark = Some(consumer.bookmark(last));
        }
        note!(self, "the mirror has read up to {}", last.seq());
        self.assert_writes_are_counted();
        let tip = self.machines[self.leader].tip;
        let has_all = last.seq().get() == self.tree[tip].seq;
        if has_all {
            let received = &self.mirror.received;
            let mirror = if self.kind == Kind::Kv { mirror_store } else { mirror_streams };
            assert_eq!(mirror(received), self.tree[tip].content, "15: a mirror differs");
            let writes = received.iter().filter(|record| is_write(self.kind, record));
            if mirror(&Vec::from_iter(writes.cloned())) != mirror(received) {
                self.count(Event::MirroredCopy);
            }
        }
        consumer.commit(last)?;
        Ok(has_all)
    }

    /// Opens the consumer. If the log does not continue what they have, the sinks start again.
    fn resume_mirror(&mut self, consumers: &Consumers) -> Result<Consumer> {
        let limits = self.limits();
        // Without a history, nothing shows that a freed record was another one.
        if let Some(bookmark) = self.mirror.bookmark.as_ref().filter(|_| !self.faults.forgets) {
            match consumers.open_after(NAME, bookmark, limits) {
                Err(
                    Error::Diverged { .. }
                    | Error::Unmatched { .. }
                    | Error::Consumer(ConsumerError::Lost { .. }),
                ) => {}
                opened => return opened,
            }
        }
        note!(self, "the mirror starts again");
        self.mirror.received.clear();
        self.mirror.bookmark = None;
        consumers.open_after(NAME, consumers.bookmark_before(TailFrom::First)?, limits)
    }

    fn assert_writes_are_counted(&self) {
        let mut counted = Vec::new();
        let mut written = Vec::new();
        for record in &self.mirror.received {
            let id = self.tree.copied(record.position());
            if id <= self.mirror.salvaged {
                continue;
            }
            if is_write(self.kind, record) {
                counted.push(record.seq());
            }
            if self.tree[id].content != self.tree[self.tree[id].parent].content {
                written.push(record.seq());
            }
        }
        assert_eq!(counted, written, "15: a sink counts other records than the writes");
    }
}

#[test]
fn random_histories_of_a_store_count_its_writes_and_mirror_it() {
    run_histories(SEEDS_DEFAULT, Some(Kind::Kv), &[Event::MirroredCopy]);
}

#[test]
fn random_histories_of_streams_count_their_writes_and_mirror_them() {
    run_histories(SEEDS_DEFAULT, Some(Kind::Streams), &[Event::MirroredCopy]);
}
