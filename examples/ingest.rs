//! A small ingest service whose totals stay exact although it is killed repeatedly.
//!
//! ```text
//! producers --append--> event log --in order--> totals --every 200 events--> snapshot file
//!     ^                                                        then checkpoint, then truncate
//!     '-- resend the events that were not acknowledged before the kill
//! ```
//!
//! The supervisor starts this program as a child, reads its acknowledgements, and kills it with
//! SIGKILL. The next child loads the snapshot and replays the events after it. Each producer
//! resumes after its last acknowledged event, so it may resend an event that was stored. The log
//! detects duplicates, so each event counts once.
//!
//! Run it with `cargo run --release --example ingest`.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use ringwal::wal::{SignalEvent, WalConfig, WalHandle};

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// The number of producers.
const PRODUCERS: u64 = 4;
/// The number of events of each producer.
const EVENTS_PER_PRODUCER: u64 = 300;
/// The number of events between two snapshots.
const SNAPSHOT_EVERY: u64 = 100;
/// Acknowledgements before each kill. One more child then runs to completion.
const KILL_AFTER: [usize; 4] = [1, 100, 400, 200];

/// The environment variables that give a child its directory and each producer's position.
const DIR: &str = "RINGWAL_INGEST_DIR";
const RESUME: &str = "RINGWAL_INGEST_RESUME";

/// The result that the service computes from the events.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Totals {
    /// The sequence number of the last event that is included.
    seq: u64,
    /// The number of events.
    events: u64,
    /// The sum of their entity ids.
    sum: u64,
}

impl Totals {
    fn apply(&mut self, seq: u64, event: &SignalEvent) {
        assert_eq!(seq, self.seq + 1, "events come in order and without gaps");
        self.seq = seq;
        self.events += 1;
        self.sum += event.entity_id;
    }

    fn load(path: &Path) -> Outcome<Totals> {
        let Ok(text) = fs::read_to_string(path) else { return Ok(Totals::default()) };
        let numbers = text.split_whitespace().map(str::parse).collect::<Result<Vec<u64>, _>>()?;
        let [seq, events, sum] = numbers[..] else { return Err("a snapshot has 3 numbers".into()) };
        Ok(Totals { seq, events, sum })
    }

    /// Writes the snapshot atomically and durably.
    fn save(&self, path: &Path) -> Outcome<()> {
        let temp = path.with_extension("tmp");
        let mut file = File::create(&temp)?;
        write!(file, "{} {} {}", self.seq, self.events, self.sum)?;
        file.sync_all()?;
        fs::rename(&temp, path)?;
        Ok(File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()?)
    }
}

/// The totals after all events.
fn expected() -> Totals {
    let events = PRODUCERS * EVENTS_PER_PRODUCER;
    Totals { seq: events, events, sum: (0..events).sum() }
}

fn event(producer: u64, n: u64) -> SignalEvent {
    let entity_id = producer * EVENTS_PER_PRODUCER + n;
    SignalEvent { entity_id, signal_type: producer as u8, weight: 1.0, timestamp_nanos: n }
}

/// Loads the snapshot, opens the log, and replays the events after the snapshot.
fn start(dir: &Path) -> Outcome<(WalHandle, Totals)> {
    let mut totals = Totals::load(&dir.join("snapshot"))?;
    let config = WalConfig {
        dir: dir.to_path_buf(),
        segment_size: 64 << 10,
        batch_size: 256,
        batch_timeout: Duration::from_millis(5),
        dedup_window: Duration::from_secs(600),
    };
    let (wal, events, report) = WalHandle::open(config)?;
    for (seq, event) in (report.replayed_from..).zip(&events) {
        // After a crash between the snapshot and the checkpoint, the snapshot is ahead.
        if seq > totals.seq {
            totals.apply(seq, event);
        }
    }
    Ok((wal, totals))
}

/// The child: several producers, and one thread that applies the events that they appended.
fn serve(dir: &Path) -> Outcome<()> {
    let (wal, totals) = start(dir)?;
    let resume = std::env::var(RESUME)?;
    let resume = resume.split(',').map(str::parse).collect::<Result<Vec<u64>, _>>()?;
    let (sender, appended) = channel();
    std::thread::scope(|scope| {
        let wal = &wal;
        let producers: Vec<_> = (0..)
            .zip(resume)
            .map(|(producer, next)| {
                let sender = sender.clone();
                scope.spawn(move || {
                    for n in next..EVENTS_PER_PRODUCER {
                        let event = event(producer, n);
                        match wal.append(event)? {
                            0 => {} // a duplicate: it was appended before the kill
                            seq => sender.send((seq, event))?,
                        }
                        println!("acknowledged {producer} {n}");
                    }
                    Outcome::Ok(())
                })
            })
            .collect();
        drop(sender);
        let applied = apply(wal, totals, &appended, &dir.join("snapshot"));
        for producer in producers {
            producer.join().map_err(|_| "a producer panicked")??;
        }
        applied
    })?;
    Ok(wal.shutdown()?)
}

/// Applies events in the order of their numbers; writes snapshots and checkpoints, and truncates.
fn apply(
    wal: &WalHandle,
    mut totals: Totals,
    appended: &Receiver<(u64, SignalEvent)>,
    snapshot: &Path,
) -> Outcome<()> {
    let mut early = BTreeMap::new();
    for (seq, event) in appended {
        early.insert(seq, event);
        while let Some(event) = early.remove(&(totals.seq + 1)) {
            totals.apply(totals.seq + 1, &event);
            if totals.seq.is_multiple_of(SNAPSHOT_EVERY) {
                totals.save(snapshot)?;
                // The log keeps the events of the last `dedup_window`, which may be resent.
                wal.checkpoint_and_truncate(totals.seq)?;
            }
        }
    }
    Ok(())
}

/// The supervisor: runs children by `command` until the producers have no events left, and kills
/// all but the last child. Returns the totals after a final replay.
fn supervise(dir: &Path, command: impl Fn() -> Command) -> Outcome<Totals> {
    let mut resume = [0; PRODUCERS as usize];
    for kill_after in KILL_AFTER.into_iter().chain([usize::MAX]) {
        let mut child = command()
            .env(DIR, dir)
            .env(RESUME, resume.map(|n: u64| n.to_string()).join(","))
            .stdout(Stdio::piped())
            .spawn()?;
        let acks = read_acks(&mut child, kill_after, &mut resume)?;
        let status = child.wait()?;
        println!("a child acknowledged {acks} events and ended with {status}");
        if kill_after == usize::MAX && !status.success() {
            return Err(format!("the last child failed: {status}").into());
        }
    }
    let (wal, totals) = start(dir)?;
    wal.shutdown()?;
    Ok(totals)
}

/// Reads acknowledgements until the child ends, and kills it after `kill_after` of them.
fn read_acks(child: &mut Child, kill_after: usize, resume: &mut [u64]) -> Outcome<usize> {
    let stdout = child.stdout.take().ok_or("the child has no output")?;
    let mut acks = 0;
    for line in BufReader::new(stdout).lines() {
        let line = line?;
        let Some(ack) = line.strip_prefix("acknowledged ") else { continue };
        let Some((producer, n)) = ack.split_once(' ') else { continue };
        let (producer, n): (usize, u64) = (producer.parse()?, n.parse()?);
        resume[producer] = n + 1;
        acks += 1;
        if acks == kill_after {
            child.kill()?; // SIGKILL
        }
    }
    Ok(acks)
}

fn main() -> Outcome<()> {
    if let Some(dir) = std::env::var_os(DIR) {
        return serve(&PathBuf::from(dir));
    }
    let dir = tempfile::tempdir()?;
    let program = std::env::current_exe()?;
    let totals = supervise(dir.path(), || Command::new(&program))?;
    assert_eq!(totals, expected(), "every event counts once");
    println!("{totals:?}: as expected");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The children are this test binary again.
    // Checks promise 11.
    #[test]
    fn a_service_that_is_killed_again_and_again_has_exact_totals() {
        if let Some(dir) = std::env::var_os(DIR) {
            println!(); // the test harness leaves its line open
            return serve(Path::new(&dir)).unwrap();
        }
        let dir = tempfile::tempdir().unwrap();
        let command = || {
            let mut command = Command::new(std::env::current_exe().unwrap());
            let name = "tests::a_service_that_is_killed_again_and_again_has_exact_totals";
            command.args([name, "--exact", "--nocapture"]);
            command
        };
        let totals = supervise(dir.path(), command).unwrap();
        assert_eq!(totals, expected());
        let found = ringwal::wal::reader::recover(&dir.path().join("wal")).unwrap();
        assert!(found.after_checkpoint().len() < found.events.len(), "it set checkpoints");
        assert_eq!(found.first_seq, 1, "every event is still in the window");
    }
}
