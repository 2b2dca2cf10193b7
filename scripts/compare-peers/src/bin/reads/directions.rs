//! A log read backwards, and entered at a time, against the same read forwards by number.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Result, ensure};
use ringwal::{Batch, Log, Record, Seq};

use crate::rounds::{prepare_cache, print_row};
use crate::{Options, scattered};

const PAGE_RECORDS: u64 = 100;

/// Checks that `records` begins with those of `numbers`, which count from 0.
fn check(
    mut records: impl Iterator<Item = ringwal::Result<Record>>,
    numbers: impl Iterator<Item = u64>,
    options: &Options,
) -> Result<()> {
    for number in numbers {
        let record = records.next().transpose()?;
        let is_right = record.is_some_and(|it| options.is_record(number, it.data()));
        ensure!(is_right, "record {number} is missing or has changed");
    }
    Ok(())
}

pub fn compare(options: &Options) -> Result<()> {
    let dir = tempfile::tempdir_in(&options.dir)?;
    let log = Log::open(dir.path())?;
    for first in (0..options.records).step_by(options.batch.into()) {
        let mut batch = Batch::new();
        for number in first..first + u64::from(options.batch) {
            batch.push(options.record(number))?;
        }
        log.append(&batch)?;
    }
    log.close()?;
    let log = Log::builder(dir.path()).fast_open(true).index_bytes(0).open()?;
    let records = log.durable_seq().get();
    prepare_cache(dir.path(), options.cold)?;
    let time = |read: &dyn Fn() -> Result<()>| -> Result<Duration> {
        if options.cold {
            prepare_cache(dir.path(), true)?;
        }
        let start = Instant::now();
        read()?;
        Ok(start.elapsed())
    };

    println!("| records | forwards | backwards |");
    println!("|---|---|---|");
    print_row("all", 2, |at| match at {
        0 => time(&|| check(log.reader()?, 0..records, options)),
        _ => time(&|| check(log.reader()?.rev(), (0..records).rev(), options)),
    })?;
    let first = records - PAGE_RECORDS;
    print_row("the newest 100", 2, |at| match at {
        0 => time(&|| check(log.reader_from(Seq::new(first + 1))?, first..records, options)),
        _ => time(&|| check(log.reader()?.rev(), (first..records).rev(), options)),
    })?;

    println!();
    println!("| lookup | `get` | `seq_at_time` |");
    println!("|---|---|---|");
    let mut lookups = 0;
    print_row("without an index", 2, |at| {
        lookups += 1;
        let seq = Seq::new(1 + scattered(lookups) % records);
        if at == 0 {
            return time(&|| check([log.get(seq)].into_iter(), seq.get() - 1..seq.get(), options));
        }
        let written = SystemTime::UNIX_EPOCH + Duration::from_nanos(log.get(seq)?.time_nanos());
        time(&|| {
            let found = log.seq_at_time(written)?;
            let is_in_batch = found <= seq && seq.get() - found.get() < options.batch.into();
            ensure!(is_in_batch, "the time of record {seq} leads to record {found}");
            Ok(())
        })
    })
}
