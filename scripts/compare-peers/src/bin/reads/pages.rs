//! Pages of records at random positions.

use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use protobuf::well_known_types::BytesValue;
use raft_engine::{Config, Engine, LogBatch, MessageExt, ReadableSize};
use ringwal::streams::{StreamBatch, Streams};
use ringwal::{Batch, Log, Seq};

use crate::rounds::{prepare_cache, print_row};
use crate::{Options, number_of, scattered};

/// The length of one contender's turn.
const TIME: Duration = Duration::from_millis(150);
/// The Raft group, and the stream.
const GROUP: u64 = 1;

/// A log whose records are numbered from 0.
enum Paged {
    Raft(Box<Engine>),
    Log(Log),
    Streams(Streams),
}

const CONTENDERS: [fn(&Path) -> Result<Paged>; 4] = [
    |dir| {
        let dir = dir.to_str().context("raft-engine needs a path in UTF-8")?.to_owned();
        let config =
            Config { dir, batch_compression_threshold: ReadableSize(0), ..Config::default() };
        Ok(Paged::Raft(Box::new(Engine::open(config)?)))
    },
    |dir| Ok(Paged::Log(Log::open(dir)?)),
    |dir| Ok(Paged::Log(Log::builder(dir).fast_open(true).open()?)),
    |dir| Ok(Paged::Streams(Streams::open(dir)?)),
];

struct Entries;

impl MessageExt for Entries {
    type Entry = BytesValue;

    fn index(entry: &BytesValue) -> u64 {
        number_of(entry.get_value()) + 1
    }
}

impl Paged {
    fn append(&self, records: impl Iterator<Item = Vec<u8>>) -> Result<()> {
        match self {
            Paged::Raft(engine) => {
                let entries: Vec<BytesValue> =
                    records.map(|value| BytesValue { value, ..BytesValue::new() }).collect();
                let mut batch = LogBatch::default();
                batch.add_entries::<Entries>(GROUP, &entries)?;
                engine.write(&mut batch, false)?;
            }
            Paged::Log(log) => {
                let mut batch = Batch::new();
                for record in records {
                    batch.push(record)?;
                }
                log.append(&batch)?;
            }
            Paged::Streams(streams) => {
                let mut batch = StreamBatch::new();
                for record in records {
                    batch.append(GROUP, record)?;
                }
                streams.write(&batch)?;
            }
        }
        Ok(())
    }

    fn read(&self, page: Range<u64>, options: &Options) -> Result<()> {
        let mut next = page.start;
        let mut check = |record: &[u8]| {
            ensure!(options.is_record(next, record), "record {next} has changed");
            next += 1;
            Ok(())
        };
        match self {
            Paged::Raft(engine) => {
                let mut found = Vec::new();
                let [from, to] = [page.start + 1, page.end + 1];
                engine.fetch_entries_to::<Entries>(GROUP, from, to, None, &mut found)?;
                for entry in found {
                    check(entry.get_value())?;
                }
            }
            Paged::Log(log) => {
                let reader = log.reader_from(Seq::new(page.start + 1))?;
                for record in reader.take((page.end - page.start) as usize) {
                    check(record?.data())?;
                }
            }
            Paged::Streams(streams) => {
                for entry in streams.find(GROUP)?.entries(page.clone())? {
                    check(entry?.data())?;
                }
            }
        }
        ensure!(next == page.end, "the page {page:?} ends at {next}");
        Ok(())
    }
}

pub fn compare(options: &Options) -> Result<()> {
    let parent = tempfile::tempdir_in(&options.dir)?;
    let dir = |at: usize| parent.path().join(at.to_string());
    let batches = || (0..options.records).step_by(options.batch.into());
    let mut logs = Vec::new();
    for (at, open) in CONTENDERS.iter().enumerate() {
        let log = open(&dir(at))?;
        for first in batches() {
            log.append((first..first + u64::from(options.batch)).map(|it| options.record(it)))?;
        }
        drop(log);
        logs.push(open(&dir(at))?);
    }
    prepare_cache(parent.path(), options.cold)?;

    let mut pages = 0;
    let mut time_page = |at: usize, len: u64| -> Result<Duration> {
        if options.cold {
            prepare_cache(&dir(at), true)?;
        }
        pages += 1;
        let first = scattered(pages) % (options.records - len + 1);
        let start = Instant::now();
        logs[at].read(first..first + len, options)?;
        Ok(start.elapsed())
    };
    println!("| records in a page | raft-engine | `reader_from` | after a fast open | `entries` |");
    println!("|---|---|---|---|---|");
    print_row("10, in the first 70 pages", logs.len(), |at| {
        Ok((0..10).map(|_| time_page(at, 10)).sum::<Result<Duration>>()? / 10)
    })?;
    if !options.cold {
        for log in &logs {
            batches().try_for_each(|first| log.read(first..first + 1, options))?;
        }
    }
    for len in [10, 100, 1000] {
        print_row(&len.to_string(), logs.len(), |at| {
            let mut time = Duration::ZERO;
            let mut count = 0;
            while time < TIME {
                time += time_page(at, len)?;
                count += 1;
            }
            Ok(time / count)
        })?;
    }
    Ok(())
}
