//! Random runs that erase streams beside iterators and a consumer with a lag limit.

use std::time::Duration;

use ringwal::{Consumer, ConsumerOptions, TailFrom};

use super::*;

const LAG_BYTES_MAX: u64 = 2 * SEGMENT_BYTES;

/// A run, and what holds segments in it.
struct Erasing {
    world: World,
    streams: Streams,
    readers: Vec<Kept>,
    /// `None` while the consumer is closed.
    consumer: Option<Consumer>,
    /// The text in the records of each stream that was deleted.
    secrets: Vec<String>,
    /// What `compact` has added to the segment files since it last found nothing holding them.
    growth_bytes: i64,
}

impl Erasing {
    fn new(seed: u64) -> Erasing {
        let mut world = World::new(seed);
        let streams = world.open();
        let mut run = Erasing {
            world,
            streams,
            readers: Vec::new(),
            consumer: None,
            secrets: Vec::new(),
            growth_bytes: 0,
        };
        // Each erasure must copy these, which puts the consumer over its limit.
        run.write(vec![(StreamId::from("kept"), Act::Append(vec![7; 900]))], 40);
        run.toggle_consumer();
        run
    }

    fn step(&mut self) {
        match self.world.rng.below(20) {
            0..=4 => self.world.change(&self.streams, &mut Vec::new()).unwrap(),
            5..=8 => self.write_and_delete(),
            9..=13 => self.compact(),
            14 => self.begin_read(),
            15 => self.finish_read(),
            16..=17 => self.consume(),
            18 => self.toggle_consumer(),
            _ => self.crash(),
        }
    }

    fn write(&mut self, change: Change, times: u64) {
        for _ in 0..times {
            self.streams.write(&batch_of(&change)).unwrap();
            self.world.changes.push(change.clone());
        }
        self.world.durable = self.world.changes.len();
    }

    /// The stream can be larger than a segment, and can be emptied first.
    fn write_and_delete(&mut self) {
        let id = StreamId::from("erased");
        let secret = format!("secret {:04}", self.secrets.len());
        let records = self.world.rng.between(1, 12);
        self.write(vec![(id.clone(), Act::Append(secret.repeat(80).into_bytes()))], records);
        let is_emptied = self.world.rng.percent(25);
        if is_emptied {
            self.write(vec![(id.clone(), Act::TruncateAfter(None))], 1);
        }
        assert_eq!(self.streams.stream(&id).unwrap().delete().is_err(), is_emptied);
        self.world.changes.push(vec![(id, Act::Delete)]);
        self.world.durable = self.world.changes.len();
        self.secrets.push(secret);
    }

    fn compact(&mut self) {
        self.streams.flush().unwrap();
        let before = self.segment_file_bytes();
        let done = self.streams.compact().unwrap();
        self.growth_bytes += self.segment_file_bytes() - before;
        // Each iterator can keep the originals of one call's copies, and so can a closed consumer
        // up to its limit. The active segment's file has its full size from the start.
        let bound = (2 * self.readers.len() as u64 + 2) * SEGMENT_BYTES + LAG_BYTES_MAX;
        assert!(self.growth_bytes <= bound as i64, "{} bytes more: {done:?}", self.growth_bytes);
        if self.readers.is_empty() {
            self.growth_bytes = 0;
        }
        assert!(self.consumer.is_none() || !self.is_lost(), "an open consumer is lost");
        if !done.deleted_remain {
            self.assert_erased();
        }
    }

    /// The size of all segment files, including those that are only pinned.
    fn segment_file_bytes(&self) -> i64 {
        let disk = &self.world.disk;
        let segments = disk.names().into_iter().filter(|name| name.starts_with("wal-"));
        segments.map(|name| disk.content(&name).unwrap().len() as i64).sum()
    }

    fn assert_erased(&self) {
        for name in self.world.disk.names() {
            let content = self.world.disk.content(&name).unwrap();
            let text = String::from_utf8_lossy(&content);
            let found = self.secrets.iter().find(|secret| text.contains(*secret));
            assert_eq!(found, None, "in {name}");
        }
    }

    fn begin_read(&mut self) {
        let id = StreamId::from("kept");
        let entries = self.streams.stream(&id).unwrap().entries(..).unwrap();
        self.readers.push((entries, self.world.now().remove(&id).unwrap().records));
    }

    fn finish_read(&mut self) {
        if !self.readers.is_empty() {
            let (entries, records) = self.readers.remove(0);
            assert!(entries.map(|entry| entry.unwrap().into_data()).eq(records));
            self.growth_bytes = 0;
        }
    }

    fn is_lost(&self) -> bool {
        self.streams.consumers().list().unwrap().iter().any(|it| it.error.is_some())
    }

    fn toggle_consumer(&mut self) {
        if self.consumer.take().is_some() {
            return;
        }
        let consumers = self.streams.consumers();
        // Otherwise the end of the log may not be durable.
        self.streams.flush().unwrap();
        if self.is_lost() {
            consumers.reset("mirror", TailFrom::END).unwrap();
        }
        let options = ConsumerOptions::new().lag_bytes_max(Some(LAG_BYTES_MAX));
        self.consumer = Some(consumers.open_with("mirror", options).unwrap());
    }

    fn consume(&mut self) {
        let Some(consumer) = &mut self.consumer else { return };
        self.streams.flush().unwrap();
        let records = std::iter::from_fn(|| consumer.next_timeout(Duration::ZERO).unwrap());
        if let Some(last) = records.last() {
            consumer.commit(last.position()).unwrap();
        }
    }

    fn crash(&mut self) {
        self.world.disk = self.world.disk.crash();
        self.readers.clear();
        self.consumer = None;
        self.streams = self.world.open();
        self.toggle_consumer();
    }

    /// Once nothing holds them, one call erases all deleted streams.
    fn finish(mut self) {
        self.readers.clear();
        self.consumer = None;
        self.streams.consumers().remove("mirror").unwrap();
        let has_evidence = self.world.disk.names().iter().any(|name| name.starts_with("torn-"));
        assert_eq!(self.streams.compact().unwrap().deleted_remain, has_evidence);
        if !has_evidence {
            self.assert_erased();
        }
        assert_eq!(contents(&self.streams), self.world.now());
    }
}

#[test]
fn erasures_lose_no_open_consumer_and_add_little_to_the_files_that_iterators_pin() {
    seeds::assert_each_seed(12, |seed| {
        let mut run = Erasing::new(seed);
        for _ in 0..50 {
            run.step();
        }
        run.finish();
    });
}
