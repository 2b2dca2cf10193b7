//! `kinds DIR FROM TO close|exit` checks that a log of each kind holds the numbers below `FROM`,
//! and adds those below `TO`. With `exit`, it closes nothing, as if it were killed.
//!
//! The logs have their default options. State machines are in `machine.rs`.

use std::any::Any;
use std::ops::Range;

use ringwal::replication::ShardId;
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{BackendKind, Builder, Durability, Log, Retention, datawal, kv};

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

/// An open log, which closes when it is dropped.
type Handle = Box<dyn Any>;

/// The lengths vary, so that batches end in all parts of a block.
fn value(number: u64) -> Vec<u8> {
    number.to_le_bytes().repeat(1 + number as usize * 37 % 700)
}

fn raw(builder: Builder, numbers: Range<u64>) -> Outcome<Log> {
    let log = builder.open()?;
    let records = log.reader()?.collect::<Result<Vec<_>, _>>()?;
    assert!(records.iter().map(|record| record.data()).eq((0..numbers.start).map(value)));
    for number in numbers {
        // Mixed levels leave gaps in a dense segment.
        let level = if number % 7 == 0 { Durability::Synced } else { Durability::Written };
        log.at(level).append(value(number))?;
    }
    Ok(log)
}

/// A dense log whose last block still has the batches that a cut has removed.
fn cut(numbers: Range<u64>) -> Outcome<Handle> {
    let log = raw(Log::builder("cut").durability(Durability::Written), numbers)?;
    let last = log.appended_seq();
    for _ in 0..100 {
        log.append("removed")?;
    }
    log.truncate_after(last)?;
    Ok(Box::new(log))
}

fn events(numbers: Range<u64>) -> Outcome<Handle> {
    events_in(WalConfig { dir: "events".into(), ..WalConfig::default() }, numbers)
}

/// A close replaces the last segment with a copy, because it is a single block.
fn small_events(numbers: Range<u64>) -> Outcome<Handle> {
    let config = WalConfig { dir: "small-events".into(), ..WalConfig::default() };
    events_in(WalConfig { segment_size: 4096, ..config }, numbers)
}

fn events_in(config: WalConfig, numbers: Range<u64>) -> Outcome<Handle> {
    let (wal, events, _) = WalHandle::open(config)?;
    assert!(events.iter().map(|event| event.entity_id).eq(0..numbers.start));
    for entity_id in numbers {
        wal.append(SignalEvent { entity_id, signal_type: 3, weight: 0.25, timestamp_nanos: 9 })?;
    }
    Ok(Box::new(wal))
}

fn store(numbers: Range<u64>) -> Outcome<Handle> {
    let store = kv::DataWal::open("kv")?;
    for number in 0..numbers.start {
        assert_eq!(store.get(number.to_le_bytes())?, Some(value(number)));
    }
    store.compact()?;
    for number in numbers {
        store.put(number.to_le_bytes(), "overwritten")?;
        store.put(number.to_le_bytes(), value(number))?;
    }
    Ok(Box::new(store))
}

fn datawal_store(numbers: Range<u64>) -> Outcome<Handle> {
    let mut store = datawal::DataWal::open("datawal".as_ref())?;
    for number in 0..numbers.start {
        assert_eq!(store.get(&number.to_le_bytes())?, Some(value(number)));
    }
    for number in numbers {
        store.put(&number.to_le_bytes(), &value(number))?;
    }
    Ok(Box::new(store))
}

fn streams(numbers: Range<u64>) -> Outcome<Handle> {
    let streams = Streams::open("streams")?;
    let orders = streams.stream("orders")?;
    let entries = orders.entries(..)?.collect::<Result<Vec<_>, _>>()?;
    assert!(entries.iter().map(|entry| entry.data()).eq((0..numbers.start).map(value)));
    for number in numbers {
        orders.append(value(number))?;
    }
    Ok(Box::new(streams))
}

fn main() -> Outcome<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [dir, from, to, end] = &args[..] else {
        return Err("usage: kinds DIR FROM TO close|exit".into());
    };
    let numbers = from.parse()?..to.parse()?;
    std::fs::create_dir_all(dir)?;
    std::env::set_current_dir(dir)?;

    let spool = Retention::new().bytes(1 << 30).beyond_checkpoint(true).refuse_when_full(true);
    let mut handles: Vec<Handle> = Vec::new();
    for builder in [
        Log::builder("raw"),
        Log::builder("raw-std").backend(BackendKind::Std),
        Log::builder("written").durability(Durability::Written),
        Log::builder("written-std").durability(Durability::Written).backend(BackendKind::Std),
        Log::builder("shard").shard(ShardId::new(7)),
        Log::builder("spool").retention(spool),
    ] {
        handles.push(Box::new(raw(builder, numbers.clone())?));
    }
    for kind in [cut, events, small_events, store, datawal_store, streams] {
        handles.push(kind(numbers.clone())?);
    }
    if end == "exit" {
        std::process::exit(0);
    }
    Ok(())
}
