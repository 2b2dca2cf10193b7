//! Kills a series of writer processes on one log of streams, while compaction runs.
//!
//! A writer has several threads, each with its own streams. A thread's changes follow from its seed
//! and from the state of its streams at open, so the parent knows every possible state. The writer
//! reports the state that it found and each acknowledgement:
//!
//! | line | says |
//! |---|---|
//! | `opened DIGEST...` | what the streams of each thread were |
//! | `ok THREAD N` | its first `N` changes survive a kill |
//! | `closed` | everything does |
//! | `end` | there is nothing more to do |

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use ringwal::streams::{StreamId, Streams};
use ringwal::{BackendKind, Commit, Durability};

use crate::points::{self, Point};
use crate::process::{self, Deaths, Moment, number, tell};
use support::rng::Rng;
use support::stream_model::{Change, Model, apply, batch_of, change, contents, contents_of};

const CYCLES: u64 = 60;
const SEED: u64 = 1;
const THREADS: u64 = 3;
const STEPS: usize = 40;
/// The most changes of a thread that it has not waited for.
const PENDING_MAX: usize = 6;

/// A thread of a writer, as its seed makes it.
#[derive(Clone, Debug)]
struct Worker {
    rng: Rng,
    ids: Vec<StreamId>,
    model: Model,
}

impl Worker {
    /// With its part of what the log has.
    fn new(seed: u64, cycle: u64, thread: u64, found: &Model) -> Worker {
        let ids: Vec<StreamId> = (0..6)
            .map(|n| StreamId::from(thread * 1000 + n))
            .chain((0..2).map(|n| StreamId::from(format!("thread {thread}, stream {n}"))))
            .collect();
        let has = |id: &StreamId| Some((id.clone(), found.get(id)?.clone()));
        let model = ids.iter().filter_map(has).collect();
        Worker { rng: Rng::of_step(seed, cycle * THREADS + thread), ids, model }
    }

    /// Its next change, with which its streams are as `model` says.
    fn next(&mut self) -> Change {
        let change = change(&mut self.rng, &self.model, &self.ids);
        apply(&mut self.model, &change);
        change
    }

    fn run(mut self, thread: u64, streams: &Streams) -> ringwal::Result<()> {
        // Other numbers than those that the parent draws, too.
        let mut how = self.rng.clone();
        let mut pending: Vec<(Commit, usize)> = Vec::new();
        for done in 1..=STEPS {
            let batch = batch_of(&self.next());
            // Both survive a kill.
            let level = how.pick(&[Durability::Synced, Durability::Written]);
            match how.below(4) {
                0 => pending.push((streams.at(level).submit(&batch)?, done)),
                1 => {
                    streams.at(level).write(&batch)?;
                    tell(&format!("ok {thread} {done}"));
                }
                _ => pending.push((streams.submit(&batch)?, done)),
            }
            if how.percent(10) {
                assert_eq!(contents_of(streams, &self.ids), self.model, "thread {thread}");
            }
            while pending.len() > PENDING_MAX || done == STEPS && !pending.is_empty() {
                let (commit, done) = pending.remove(0);
                commit.wait()?;
                tell(&format!("ok {thread} {done}"));
            }
        }
        Ok(())
    }
}

fn digest(model: &Model) -> u64 {
    let mut hasher = DefaultHasher::new();
    model.hash(&mut hasher);
    hasher.finish()
}

/// When a writer dies.
#[derive(Clone, Copy, Debug)]
enum End {
    Moment(Moment),
    /// At one of its system calls, counted from the beginning.
    Point(Point),
}

fn end_of(rng: &mut Rng) -> End {
    let after = Duration::from_micros(rng.below(2000));
    match rng.percent(40) {
        true => {
            let lines = rng.pick(&[1, 10, 100, 200]);
            End::Moment(Moment { lines: rng.below(lines + 1), more: after })
        }
        false => {
            let call = 1 + rng.pick(&[40, 200, 600]);
            End::Point(Point {
                call: rng.between(1, call),
                after: rng.percent(50).then_some(after),
            })
        }
    }
}

/// The process that the test starts and kills.
fn write(which: &str) {
    let (seed, cycle) = which.split_once(' ').unwrap();
    let (seed, cycle): (u64, u64) = (seed.parse().unwrap(), cycle.parse().unwrap());
    let dir = PathBuf::from(std::env::var("RINGWAL_WRITER_DIR").unwrap());
    let uring = std::env::var("RINGWAL_WRITER_URING").unwrap() == "1";
    let mut rng = Rng::of_step(!seed, cycle);
    if let End::Point(point) = end_of(&mut rng) {
        match points::watch(point, |call| tell(&format!("kill streams {call}"))) {
            Ok(()) => points::arm(true),
            // In this case the writer ends when it has no more to do.
            Err(error) => tell(&format!("unwatched {error}")),
        }
    }
    match live(&dir, (seed, cycle), &mut rng, uring) {
        Ok(()) => tell("end"),
        Err(error) => tell(&format!("failed {error}")),
    }
    process::wait_for_death();
}

fn live(dir: &Path, of: (u64, u64), rng: &mut Rng, uring: bool) -> ringwal::Result<()> {
    let kind = if uring && rng.percent(50) { BackendKind::Uring } else { BackendKind::Std };
    let segment_bytes = rng.pick(&[4096, 16_384, 65_536]);
    let streams = Streams::builder(dir)
        .backend(kind)
        .segment_bytes(segment_bytes)
        .cache_bytes(rng.pick(&[0, 1 << 20]))
        .open()?;
    let found = contents(&streams);
    let workers: Vec<Worker> =
        (0..THREADS).map(|thread| Worker::new(of.0, of.1, thread, &found)).collect();
    let digests: Vec<_> = workers.iter().map(|worker| digest(&worker.model).to_string()).collect();
    tell(&format!("opened {}", digests.join(" ")));
    thread::scope(|scope| {
        let streams = &streams;
        let workers: Vec<_> = (0..)
            .zip(workers)
            .map(|(thread, worker)| scope.spawn(move || worker.run(thread, streams)))
            .collect();
        // The compactor frees half-dead segments by itself; this is for those that are less dead.
        for _ in 0..rng.below(10) {
            streams.compact()?;
        }
        workers.into_iter().try_for_each(|worker| worker.join().expect("a worker's check failed"))
    })?;
    streams.close()?;
    tell("closed");
    Ok(())
}

/// What the streams of one thread may be.
#[derive(Debug)]
struct Expected {
    /// As they were found, and after each change since then.
    states: Vec<Model>,
    acknowledged: usize,
}

impl Expected {
    /// The state with this digest, unless it lacks something.
    fn found(&self, digest: u64) -> Option<&Model> {
        self.states[self.acknowledged..].iter().find(|state| self::digest(state) == digest)
    }
}

/// Takes in a line of a writer.
fn hear(line: &str, of: (u64, u64), all: &mut [Expected]) -> Result<(), String> {
    let not_a_line = || format!("the writer says: {line}");
    let (what, rest) = line.split_once(' ').unwrap_or((line, ""));
    let numbers: Vec<u64> = rest.split(' ').map_while(|word| word.parse().ok()).collect();
    match (what, numbers.as_slice()) {
        ("opened", digests) if digests.len() == all.len() => {
            for ((thread, expected), digest) in (0..).zip(all).zip(digests) {
                let least = expected.acknowledged;
                let found = expected.found(*digest).ok_or_else(|| {
                    format!("the streams of thread {thread} are in no state after change {least}")
                })?;
                let mut worker = Worker::new(of.0, of.1, thread, found);
                let mut states = vec![worker.model.clone()];
                states.extend((0..STEPS).map(|_| {
                    worker.next();
                    worker.model.clone()
                }));
                *expected = Expected { states, acknowledged: 0 };
            }
        }
        ("ok", &[thread, done]) => {
            let expected = all.get_mut(thread as usize).ok_or_else(not_a_line)?;
            expected.acknowledged = expected.acknowledged.max(done as usize);
        }
        ("closed", []) => all.iter_mut().for_each(|expected| expected.acknowledged = STEPS),
        ("end" | "kill", _) => {}
        _ => return Err(not_a_line()),
    }
    Ok(())
}

// Checks promise 11.
#[test]
fn killed_writers_of_streams_lose_nothing_and_the_next_one_goes_on() {
    if let Ok(which) = std::env::var("RINGWAL_WRITER") {
        return write(&which);
    }
    let name = "killed_writers_of_streams_lose_nothing_and_the_next_one_goes_on";
    let uring = support::uring_runs(name);
    let seed = number("RINGWAL_KILL_SEED").unwrap_or(SEED);
    let cycles = number("RINGWAL_KILL_CYCLES").unwrap_or(CYCLES);
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("log");
    let nothing = || Expected { states: vec![Model::new()], acknowledged: 0 };
    let mut all: Vec<Expected> = (0..THREADS).map(|_| nothing()).collect();
    let (mut deaths, started) = (Deaths::default(), Instant::now());
    for cycle in 1..=cycles {
        let variables = [
            ("RINGWAL_WRITER", format!("{seed} {cycle}")),
            ("RINGWAL_WRITER_DIR", dir.to_str().unwrap().to_owned()),
            ("RINGWAL_WRITER_URING", if uring { "1" } else { "" }.to_owned()),
        ];
        let kill_at = match end_of(&mut Rng::of_step(!seed, cycle)) {
            End::Moment(moment) => Some(moment),
            End::Point(_) => None,
        };
        let child = process::start(name, &variables);
        let heard =
            process::hear(child, kill_at, &mut deaths, |line| hear(line, (seed, cycle), &mut all));
        if let Err(broken) = heard {
            panic!(
                "seed {seed}, cycle {cycle}: {broken}\nthe directory: {}\nrun again with: \
                 RINGWAL_KILL_SEED={seed} RINGWAL_KILL_CYCLES={cycles} cargo test --test kill \
                 {name}",
                parent.keep().display()
            );
        }
    }
    let found = contents(&Streams::open(&dir).unwrap());
    let records: usize = found.values().map(|stream| stream.records.len()).sum();
    for (thread, expected) in (0..).zip(&all) {
        let worker = Worker::new(seed, 0, thread, &found);
        assert!(expected.found(digest(&worker.model)).is_some(), "thread {thread}");
    }
    let seconds = started.elapsed().as_secs_f64();
    println!("{cycles} writers killed in {seconds:.0} s, {records} records left; where:");
    deaths.print();
}
