//! A TCP collector with a disk spool in front of an unreliable sink.
//!
//! ```sh
//! cargo run --example spool -- collect /tmp/spool 127.0.0.1:7070 &
//! seq 1000 | nc -N 127.0.0.1 7070
//! cargo run --example spool -- forward /tmp/spool /tmp/delivered.txt
//! ```
//!
//! A client sends lines, and need not wait for their replies, which come in the same order:
//! `stored SEQ` once the line is durable, or `rejected` if it is too long. While the spool is full,
//! the collector stops reading, so TCP holds the clients back. The forwarder gathers lines and
//! sends them to the sink.
//!
//! Either process may be killed at any time: every stored line arrives exactly once. A line whose
//! reply was lost may be stored too, so a client that sends it again needs an id in its lines.
//!
//! The forwarder can also be a thread of the collector, with `log.consumer_after`. It then gets
//! each line from memory, as soon as it is durable.

use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use ringwal::{Bookmark, Commit, Consumer, Error, Log, Record, Retention, TailFrom};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::tcp::ReadHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::sink::Sink;

#[path = "spool/sink.rs"]
mod sink;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const CONSUMER: &str = "sink";
/// Further clients wait until a connection ends.
const CONNECTIONS_MAX: usize = 900;
/// The spool keeps the default level. It is fast because each connection has up to this many lines
/// in flight, which share their syncs.
const UNANSWERED_MAX: usize = 1000;
const LINE_BYTES_MAX: usize = 64 << 10;
/// The time between two attempts while space or descriptors are short.
const PAUSE: Duration = Duration::from_millis(200);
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

fn open(dir: &Path) -> ringwal::Result<Log> {
    // The age applies only to delivered lines.
    let retention = Retention::spool(SPOOL_BYTES).age(Duration::from_mins(1));
    Log::builder(dir).retention(retention).record_bytes_max(LINE_BYTES_MAX).open()
}

/// Serves connections until the log fails.
#[tokio::main]
async fn collect(log: &Log, address: &str) -> Outcome {
    let listener = TcpListener::bind(address).await?;
    println!("listening on {}", listener.local_addr()?);
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((socket, _)) => drop(connections.spawn(serve(log.clone(), socket))),
                Err(error) => {
                    eprintln!("cannot accept a connection: {error}");
                    sleep(PAUSE).await;
                }
            },
            Some(served) = connections.join_next() => match served? {
                Ok(()) => {}
                Err(error) if error.is::<Error>() => return Err(error),
                Err(error) => eprintln!("a connection has failed: {error}"),
            },
        }
    }
}

/// Stores a connection's lines in order, and meanwhile answers those that are durable.
async fn serve(log: Log, mut socket: TcpStream) -> Outcome {
    socket.set_nodelay(true)?;
    let (input, mut output) = socket.split();
    let (tickets, mut unanswered) = mpsc::channel(UNANSWERED_MAX);
    let receive = async move {
        let (mut input, mut line) = (BufReader::new(input), Vec::new());
        while read_line(&mut input, &mut line).await? {
            tickets.send(submit(&log, &line).await).await?;
        }
        Outcome::Ok(())
    };
    let answer = async move {
        let mut gathered = Vec::new();
        while unanswered.recv_many(&mut gathered, UNANSWERED_MAX).await > 0 {
            let mut replies = Vec::new();
            for submitted in gathered.drain(..) {
                match submitted {
                    Err(Error::RecordTooLarge { .. }) => writeln!(replies, "rejected")?,
                    ticket => {
                        let seq = ticket?.await?;
                        writeln!(replies, "stored {seq}")?;
                    }
                }
            }
            output.write_all(&replies).await?;
        }
        Outcome::Ok(())
    };
    tokio::try_join!(receive, answer).map(drop)
}

/// Repeats a refused line until the spool takes it. The connection's next line must wait, because
/// it might fit where this one does not, and so overtake it.
async fn submit(log: &Log, line: &[u8]) -> ringwal::Result<Commit> {
    loop {
        match log.submit_async(line).await {
            Err(error) if error.is_out_of_space() => sleep(PAUSE).await,
            submitted => return submitted,
        }
    }
}

/// Reads a line without its newline. Of one that is too long, it keeps just enough to show that.
/// Returns false at the end of the input, where an unfinished line is a client's broken write.
async fn read_line(input: &mut BufReader<ReadHalf<'_>>, line: &mut Vec<u8>) -> io::Result<bool> {
    const KEPT_BYTES: usize = LINE_BYTES_MAX + 1;
    line.clear();
    while input.take(KEPT_BYTES as u64).read_until(b'\n', line).await? > 0 {
        if line.pop_if(|byte| *byte == b'\n').is_some() {
            return Ok(true);
        }
        line.truncate(KEPT_BYTES);
    }
    Ok(false)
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
        [role, dir, address] if role == "collect" => {
            collect(&open(dir.as_ref())?, &address.to_string_lossy())
        }
        [role, dir, target] if role == "forward" => forward(dir.as_ref(), target.as_ref()),
        _ => Err("usage: spool collect DIR ADDRESS | spool forward DIR TARGET".into()),
    }
}

#[cfg(test)]
#[path = "spool/tests.rs"]
mod tests;
