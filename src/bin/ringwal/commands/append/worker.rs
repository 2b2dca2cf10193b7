//! A worker thread: appends the records of each chunk and acknowledges them.
//!
//! 1. A worker keeps at most `window` appends in flight, and then waits for the oldest.
//! 2. Otherwise it waits for input and for its oldest append at once. Waiting only for input would
//!    withhold an acknowledgement, and waiting only for the append would leave the disk idle.
//! 3. It acknowledges a record only after the log returned `Ok` for it.
//! 4. When it stops, it still waits for its pending appends and acknowledges those that succeed.
//! 5. After a signal or a failure of standard output, it appends all that has been read, because
//!    the input cannot take it back.

use std::collections::VecDeque;
use std::io;
use std::num::NonZeroUsize;
use std::sync::OnceLock;
use std::time::Instant;

use crossbeam_channel::{Receiver, TryRecvError, bounded, never, select};
use hdrhistogram::Histogram;
use ringwal::{Commit, Error, Log, Seq};

use crate::commands::append::acks::Acks;
use crate::commands::append::input::{Chunk, Message};
use crate::output::exit::Failure;
use crate::output::progress::Progress;
use crate::output::records::Digest;
use crate::util::signal::Stop;

/// State shared by all workers.
#[derive(Debug)]
pub(crate) struct AppendRun<'a> {
    pub(crate) log: &'a Log,
    pub(crate) chunks: Receiver<Message>,
    /// Ends the input.
    pub(crate) stop: &'a Stop,
    /// Ends the workers, even if records are left.
    pub(crate) abort: &'a Stop,
    pub(crate) progress: &'a Progress,
    pub(crate) window: NonZeroUsize,
    pub(crate) acks: bool,
    pub(crate) ack_failure: OnceLock<io::Error>,
}

impl AppendRun<'_> {
    pub(crate) fn fail(&self) {
        self.abort.stop("a failure");
        self.stop.stop("a failure");
    }

    /// A stop lifts the window. With one sync per record, storing what has been read could take
    /// minutes, and a supervisor would kill the process first.
    fn window(&self) -> usize {
        if self.stop.is_stopped() { usize::MAX } else { self.window.get() }
    }
}

/// The results of one worker, or of several combined.
#[derive(Debug)]
pub(crate) struct Tally {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    /// The lowest and highest acknowledged sequence number.
    pub(crate) seqs: Option<(Seq, Seq)>,
    /// Nanoseconds from the append until the worker learned that the record was durable.
    pub(crate) wait_nanos: Histogram<u64>,
}

impl Tally {
    pub(crate) fn new() -> Tally {
        let histogram = Histogram::new(3);
        // The valid range is 0 to 5.
        let wait_nanos = histogram.expect("three significant digits are valid");
        Tally { records: 0, bytes: 0, seqs: None, wait_nanos }
    }

    pub(crate) fn add(&mut self, other: &Tally) {
        self.records += other.records;
        self.bytes += other.bytes;
        if let Some((first, last)) = other.seqs {
            self.seqs = Some(match self.seqs {
                Some((least, greatest)) => (least.min(first), greatest.max(last)),
                None => (first, last),
            });
        }
        self.wait_nanos += &other.wait_nanos;
    }

    fn record(&mut self, seq: Seq, bytes: usize, since: Instant) {
        self.records += 1;
        self.bytes += bytes as u64;
        let (least, greatest) = self.seqs.unwrap_or((seq, seq));
        self.seqs = Some((least.min(seq), greatest.max(seq)));
        let nanos = u64::try_from(since.elapsed().as_nanos()).unwrap_or(u64::MAX);
        // The histogram resizes itself, so recording cannot fail; `saturating_record` would not
        // resize.
        let _ = self.wait_nanos.record(nanos);
    }
}

/// Appends until the input ends, the run is aborted or an operation fails, which aborts the run.
pub(crate) fn run(run_state: &AppendRun<'_>) -> (Tally, Result<(), Failure>) {
    let acks = Acks::new(run_state.stop, &run_state.ack_failure);
    let mut worker = Worker { run_state, acks, tally: Tally::new(), pending: VecDeque::new() };
    let mut result = worker.append_all();
    match result {
        Ok(()) => {}
        // Nothing follows this error, and the other workers may hold records that precede it.
        Err(Failure::Input(_)) => _ = run_state.stop.stop("a failure"),
        Err(_) => run_state.fail(),
    }
    while !worker.pending.is_empty() {
        let acknowledged = worker.acknowledge_oldest();
        if result.is_ok() {
            result = acknowledged;
        }
    }
    worker.acks.flush();
    (worker.tally, result)
}

/// An append not yet acknowledged.
#[derive(Debug)]
struct Pending {
    commit: Commit,
    digest: Option<Digest>,
    bytes: usize,
    since: Instant,
    /// Disconnects when `commit` completes or fails. It exists only once the worker needs it.
    ended: Option<Receiver<()>>,
}

impl Pending {
    fn ended(&mut self) -> &Receiver<()> {
        self.ended.get_or_insert_with(|| {
            let (running, ended) = bounded(0);
            self.commit.on_done(move |_| drop(running));
            ended
        })
    }
}

struct Worker<'a> {
    run_state: &'a AppendRun<'a>,
    acks: Acks<'a>,
    tally: Tally,
    pending: VecDeque<Pending>,
}

impl Worker<'_> {
    fn append_all(&mut self) -> Result<(), Failure> {
        while let Some(chunk) = self.next_chunk()? {
            let before = self.tally.records;
            for record in chunk.records() {
                if self.run_state.abort.is_stopped() {
                    return Ok(());
                }
                if self.run_state.window() == 1 {
                    self.append_and_wait(record)?;
                } else {
                    self.append(record)?;
                }
            }
            self.run_state.progress.add(self.tally.records - before);
        }
        Ok(())
    }

    /// Returns the next chunk, or `None` at the end of the input or when the run is aborted.
    fn next_chunk(&mut self) -> Result<Option<Chunk>, Failure> {
        loop {
            if self.run_state.abort.is_stopped() {
                return Ok(None);
            }
            match self.run_state.chunks.try_recv() {
                Ok(message) => return message.map(Some).map_err(Failure::Input),
                Err(TryRecvError::Disconnected) => return Ok(None),
                Err(TryRecvError::Empty) => {}
            }
            if self.pending.front().is_some_and(|oldest| oldest.commit.is_done()) {
                self.acknowledge_oldest()?;
                continue;
            }
            self.acks.flush();
            let oldest = match self.pending.front_mut() {
                Some(oldest) => oldest.ended(),
                None => &never(),
            };
            select! {
                recv(self.run_state.chunks) -> message => return match message {
                    Ok(message) => message.map(Some).map_err(Failure::Input),
                    Err(_) => Ok(None),
                },
                recv(self.run_state.abort.receiver()) -> _ => return Ok(None),
                recv(oldest) -> _ => {}
            }
            self.acknowledge_oldest()?;
        }
    }

    fn append_and_wait(&mut self, record: &[u8]) -> Result<(), Failure> {
        let since = Instant::now();
        let seq = self.run_state.log.append(record)?;
        self.tally.record(seq, record.len(), since);
        if self.run_state.acks {
            self.acks.add(seq, Digest::of(record));
        }
        Ok(())
    }

    fn append(&mut self, record: &[u8]) -> Result<(), Failure> {
        let digest = self.run_state.acks.then(|| Digest::of(record));
        let since = Instant::now();
        let commit = loop {
            match self.run_state.log.try_submit(record) {
                // Blocking for queue capacity would delay the pending acknowledgements.
                Err(Error::QueueFull) if !self.pending.is_empty() => self.acknowledge_oldest()?,
                Err(Error::QueueFull) => break self.run_state.log.submit(record)?,
                other => break other?,
            }
        };
        self.pending.push_back(Pending { commit, digest, bytes: record.len(), since, ended: None });
        while self.pending.front().is_some_and(|oldest| oldest.commit.is_done()) {
            self.acknowledge_oldest()?;
        }
        if self.pending.len() >= self.run_state.window() {
            self.acknowledge_oldest()?;
        }
        Ok(())
    }

    /// Waits for the oldest append and acknowledges it.
    fn acknowledge_oldest(&mut self) -> Result<(), Failure> {
        let Some(oldest) = self.pending.pop_front() else { return Ok(()) };
        if !oldest.commit.is_done() {
            // A kill during the wait would lose the acknowledgements of durable records.
            self.acks.flush();
        }
        let seq = oldest.commit.wait()?;
        self.tally.record(seq, oldest.bytes, oldest.since);
        if let Some(digest) = oldest.digest {
            self.acks.add(seq, digest);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use std::time::Duration;

    /// A simulated log commits nothing until it is told to.
    #[cfg(feature = "sim")]
    #[test]
    fn a_worker_takes_input_while_its_oldest_append_is_in_flight() {
        let log = Log::builder("sim").disk(&ringwal::SimDisk::new(1)).open().unwrap();
        let (input, chunks) = bounded(0);
        let run_state = AppendRun {
            log: &log,
            chunks,
            stop: &Stop::new(),
            abort: &Stop::new(),
            progress: &Progress::new(None, true),
            window: NonZeroUsize::new(1024).unwrap(),
            acks: false,
            ack_failure: OnceLock::new(),
        };
        std::thread::scope(|scope| {
            let worker = scope.spawn(|| run(&run_state));
            for seq in 1..=20 {
                let mut chunk = Chunk::default();
                chunk.push(b"record");
                if input.send_timeout(Ok(chunk), Duration::from_secs(60)).is_err() {
                    break;
                }
                support::poll_until(|| log.appended_seq() == Seq::new(seq));
            }
            let durable_seq = log.durable_seq();
            log.flush().unwrap();
            drop(input);
            let (tally, result) = worker.join().unwrap();
            assert!(result.is_ok());
            assert_eq!((durable_seq, tally.records), (Seq::NONE, 20));
        });
    }

    #[test]
    fn tallies_keep_waits_of_any_length_and_add_up() {
        let (mut one, mut two) = (Tally::new(), Tally::new());
        let Some(long_ago) = Instant::now().checked_sub(Duration::from_secs(5)) else {
            return crate::output::stdio::say_also(format_args!(
                "SKIPPED tallies_keep_waits_of_any_length: the machine just started"
            ));
        };
        one.record(Seq::new(2), 10, long_ago);
        two.record(Seq::new(1), 5, Instant::now());
        one.add(&two);
        assert_eq!((one.records, one.bytes), (2, 15));
        assert_eq!(one.seqs, Some((Seq::new(1), Seq::new(2))));
        assert!(one.wait_nanos.max() >= 4_990_000_000, "{}", one.wait_nanos.max());
    }
}
