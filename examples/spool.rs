//! A disk spool in front of an unreliable sink.
//!
//! ```sh
//! seq 1000 | cargo run --example spool -- produce /tmp/spool
//! cargo run --example spool -- forward /tmp/spool /tmp/delivered.txt
//! ```
//!
//! Each line of the producer's input stands for a request. A task answers it with `stored` once the
//! line is durable, with `refused` while the spool is full, or with `rejected` if it is too long.
//! The forwarder gathers lines and sends them to the sink. Either process may be killed at any
//! time: every stored line arrives exactly once.
//!
//! The forwarder can also be a thread of the producer, with `log.consumer_after`. It then gets
//! each line from memory, as soon as it is durable.

use std::io::{self, BufRead, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use ringwal::{Bookmark, Consumer, Error, Log, Record, Retention, TailFrom};
use tokio::task::JoinSet;

use crate::sink::Sink;

#[path = "spool/sink.rs"]
mod sink;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const CONSUMER: &str = "sink";
/// The spool keeps the default level. It is fast because these requests share their syncs.
const REQUESTS_MAX: usize = 1000;
/// Far below the spool's size. A line that can never fit would be refused like any on a full spool.
const LINE_BYTES_MAX: usize = 64 << 10;
/// One transaction of the sink has about this many lines, or those that arrive in this time.
const GATHER_RECORDS: usize = 1000;
const GATHER_TIME: Duration = Duration::from_millis(10);

/// The peak rate of `ringwal_written_bytes_total`. It includes padding: a line that is committed by
/// itself takes a whole block.
const BYTES_PER_SECOND: u64 = 200 << 10;
/// How long the sink may be down.
const OUTAGE_SECONDS: u64 = 3600;
/// Such an outage fills three quarters of the spool, which is where the alert fires.
const SPOOL_BYTES: u64 =
    if cfg!(test) { Retention::BYTES_MIN } else { BYTES_PER_SECOND * OUTAGE_SECONDS * 4 / 3 };

fn produce(dir: &Path) -> Outcome {
    let retention = Retention::new()
        .bytes(SPOOL_BYTES)
        .age(Duration::from_mins(1)) // for delivered lines only
        .beyond_checkpoint(true)
        .refuse_when_full(true);
    let log = Log::builder(dir).retention(retention).record_bytes_max(LINE_BYTES_MAX).open()?;
    let runtime = tokio::runtime::Runtime::new()?;
    let mut requests = JoinSet::new();
    for line in io::stdin().lock().split(b'\n') {
        requests.spawn_on(answer(log.clone(), line?), runtime.handle());
        while let Some(answered) = requests.try_join_next() {
            answered??;
        }
        if requests.len() == REQUESTS_MAX {
            runtime.block_on(requests.join_next()).expect("the set is not empty")??;
        }
    }
    for answered in runtime.block_on(requests.join_all()) {
        answered?;
    }
    Ok(log.close()?)
}

async fn answer(log: Log, line: Vec<u8>) -> Outcome {
    let status = match log.append_async(line.as_slice()).await {
        Ok(_) => "stored",
        // Nothing was written, so the client may try again. An HTTP server would answer 503.
        Err(Error::LogFull { .. } | Error::NoSpace { .. }) => "refused",
        Err(Error::RecordTooLarge { .. }) => "rejected",
        Err(error) => return Err(error.into()),
    };
    Ok(writeln!(io::stdout(), "{status} {}", String::from_utf8_lossy(&line))?)
}

fn forward(dir: &Path, target: &Path) -> Outcome {
    let sink = Sink::new(target);
    let mut consumer = resume(dir, &sink)?;
    while let Some(records) = gather(&mut consumer)? {
        let last = records[records.len() - 1].position();
        let bookmark = consumer.bookmark(last);
        transact(&sink, &bookmark, || sink.store(&records, &bookmark));
        // This only lets the spool free the records.
        consumer.commit(last)?;
    }
    Ok(())
}

/// Opens the consumer after the sink's last line.
fn resume(dir: &Path, sink: &Sink) -> Outcome<Consumer> {
    let consumers = Log::builder(dir).consumers();
    loop {
        let bookmark = match retry(|| sink.bookmark()) {
            Some(bytes) => Bookmark::from_bytes(&bytes)?,
            None => consumers.bookmark_before(TailFrom::First)?,
        };
        match Log::builder(dir).consumer_after(CONSUMER, &bookmark) {
            // The spool was restored, and has lost the sink's last lines.
            Err(error @ Error::Diverged { seq, last_common, .. }) => {
                let earlier = consumers.bookmark_past(&bookmark, &error)?;
                let lines = seq.get() - last_common.get();
                transact(sink, &earlier, || sink.undo(lines, &earlier));
            }
            opened => return Ok(opened?),
        }
    }
}

/// Repeats a transaction that stores `bookmark` until the sink has it. One that reports an error
/// may have succeeded.
fn transact(sink: &Sink, bookmark: &Bookmark, transaction: impl Fn() -> io::Result<()>) {
    retry(|| if sink.bookmark()? == Some(bookmark.to_bytes()) { Ok(()) } else { transaction() });
}

/// Waits for records, and then briefly for more, so that one transaction and one commit cover many.
fn gather(consumer: &mut Consumer) -> Outcome<Option<Vec<Record>>> {
    let Some(mut records) = consumer.next_batch()? else { return Ok(None) };
    let deadline = Instant::now() + GATHER_TIME;
    while records.len() < GATHER_RECORDS {
        let left = deadline.saturating_duration_since(Instant::now());
        let Some(batch) = consumer.next_batch_timeout(left)? else { break };
        records.extend(batch);
    }
    Ok(Some(records))
}

#[allow(clippy::disallowed_methods, reason = "it pauses before it retries")]
fn retry<T>(request: impl Fn() -> io::Result<T>) -> T {
    let mut pause = Duration::from_millis(1);
    loop {
        match request() {
            Ok(reply) => return reply,
            Err(error) => eprintln!("sink: {error}; trying again in {pause:?}"),
        }
        std::thread::sleep(pause);
        pause = (2 * pause).min(Duration::from_secs(5));
    }
}

fn main() -> Outcome {
    match &std::env::args_os().skip(1).collect::<Vec<_>>()[..] {
        [role, dir] if role == "produce" => produce(dir.as_ref()),
        [role, dir, target] if role == "forward" => forward(dir.as_ref(), target.as_ref()),
        _ => Err("usage: spool produce DIR | spool forward DIR TARGET".into()),
    }
}

#[cfg(test)]
#[path = "spool/tests.rs"]
mod tests;
