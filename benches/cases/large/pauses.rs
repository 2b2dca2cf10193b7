//! The longest pause of a writer that overwrites one counter, while another thread goes through all
//! keys or streams. The logs are on a tmpfs, so that the disk causes no pauses.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use ringwal::Durability;
use ringwal::kv::DataWal;
use ringwal::streams::Streams;

use crate::large::{KEYS, ROUNDS, STREAMS, fill_store, fill_streams, verify_store, verify_streams};
use crate::rounds::{Bound, Figure, Outcome, Samples, Setup, interleave_for};

const COUNTER: &str = "counter";
/// The time between two writes. Each takes a block, so at full speed they would fill the tmpfs.
const PACED: Duration = Duration::from_micros(100);
/// Only backpressure limits the writer.
const FULL_SPEED: Duration = Duration::ZERO;

/// The writer of a counter.
struct Writer<'a> {
    /// Sets the counter, and returns once that is acknowledged.
    write: &'a dyn Fn([u8; 8]) -> ringwal::Result<()>,
    count: Cell<u64>,
}

impl<'a> Writer<'a> {
    fn new(write: &'a dyn Fn([u8; 8]) -> ringwal::Result<()>) -> Writer<'a> {
        Writer { write, count: Cell::new(0) }
    }

    /// The longest write while `work` runs, in milliseconds.
    fn beside(&self, pace: Duration, work: impl FnOnce() -> Outcome<()> + Send) -> Outcome<f64> {
        thread::scope(|scope| {
            let (worker, mut longest) = (scope.spawn(work), Duration::ZERO);
            while !worker.is_finished() {
                self.count.set(self.count.get() + 1);
                let start = Instant::now();
                (self.write)(self.value())?;
                longest = longest.max(start.elapsed());
                if !pace.is_zero() {
                    thread::park_timeout(pace);
                }
            }
            worker.join().expect("the worker does not panic")?;
            Ok(longest.as_secs_f64() * 1e3)
        })
    }

    fn value(&self) -> [u8; 8] {
        self.count.get().to_le_bytes()
    }
}

/// Repeats `step` until compaction has freed every segment that exists now.
fn whole_pass<T>(dir: &Path, step: impl Fn() -> ringwal::Result<T>) -> Outcome<()> {
    let files = dir.read_dir()?.map(|entry| Ok(entry?.path()));
    let mut files = files.collect::<Outcome<Vec<PathBuf>>>()?;
    files.retain(|path| path.extension().is_some_and(|extension| extension == "seg"));
    let newest = files.into_iter().max().ok_or("the log has no segment")?;
    let mut outcome = Ok(());
    support::poll_until(|| {
        outcome = step().map(drop);
        outcome.is_err() || matches!(newest.try_exists(), Ok(false))
    });
    Ok(outcome?)
}

fn figures(log: &str, work: [&str; 4], pauses: [Samples; 4]) -> Vec<Figure> {
    let figure = |(work, pauses): (&str, Samples)| {
        let name = format!("longest pause in ms during {work} with {log}");
        println!("{name}: {pauses}");
        Figure::new(name, pauses.quantile(1.0), Bound::AtMost(200.0))
    };
    work.into_iter().zip(pauses).map(figure).collect()
}

fn of_store(setup: &Setup, keys: u64) -> Outcome<Vec<Figure>> {
    let dirs = [tempfile::tempdir_in(&setup.tmpfs)?, tempfile::tempdir_in(&setup.tmpfs)?];
    let builder = |dir| DataWal::builder(dir).durability(Durability::Written);
    let manual = builder(&dirs[0]).compact_above_percent(None).open()?;
    let automatic = builder(&dirs[1]).open()?;
    fill_store(&manual, keys)?;
    fill_store(&automatic, keys)?;
    let puts = (|value| manual.put(COUNTER, value), |value| automatic.put(COUNTER, value));
    let writers = [Writer::new(&puts.0), Writer::new(&puts.1)];
    let iterate = || {
        let items = manual.iter()?.try_fold(0, |items, item| item.map(|_| items + 1))?;
        assert!(items >= keys);
        Ok(())
    };
    let pauses = interleave_for(
        ROUNDS,
        [
            &|_| writers[0].beside(PACED, || Ok(manual.snapshot().map(drop)?)),
            &|_| writers[0].beside(PACED, iterate),
            &|_| writers[0].beside(PACED, || whole_pass(manual.dir(), || manual.compact())),
            &|_| writers[1].beside(FULL_SPEED, || whole_pass(automatic.dir(), || Ok(()))),
        ],
    )?;
    for (store, writer) in [&manual, &automatic].into_iter().zip(&writers) {
        store.close()?;
        let store = DataWal::open(store.dir())?;
        verify_store(&store, keys)?;
        assert_eq!(store.get(COUNTER)?.as_deref(), Some(&writer.value()[..]));
    }
    let work = ["a snapshot", "iter", "compact", "background compaction"];
    Ok(figures(&format!("{keys} keys"), work, pauses))
}

fn of_streams(setup: &Setup, count: u64) -> Outcome<Vec<Figure>> {
    let dir = tempfile::tempdir_in(&setup.tmpfs)?;
    let streams = Streams::open(&dir)?.at(Durability::Written);
    fill_streams(&streams, count)?;
    // Each write also adds a stream to the table of streams and removes it, so it needs that lock.
    let set = |value| {
        let _unused = streams.stream("unused")?;
        streams.stream(COUNTER)?.set_meta(value)?.wait().map(drop)
    };
    let writer = Writer::new(&set);
    let pauses = interleave_for(
        ROUNDS,
        [
            &|_| writer.beside(PACED, || Ok(streams.ids().map(drop)?)),
            &|_| writer.beside(PACED, || Ok(streams.stats().map(drop)?)),
            &|_| writer.beside(PACED, || whole_pass(dir.path(), || streams.compact())),
            &|_| writer.beside(FULL_SPEED, || whole_pass(dir.path(), || Ok(()))),
        ],
    )?;
    streams.close()?;
    let streams = Streams::open(&dir)?;
    verify_streams(&streams, count)?;
    assert_eq!(*streams.find(COUNTER)?.meta()?, writer.value());
    let work = ["ids", "stats", "compact", "background compaction"];
    Ok(figures(&format!("{count} streams"), work, pauses))
}

pub(crate) fn store(setup: &Setup) -> Outcome<Vec<Figure>> {
    Ok(of_store(setup, KEYS[0])?.into_iter().chain(of_store(setup, KEYS[1])?).collect())
}

pub(crate) fn streams(setup: &Setup) -> Outcome<Vec<Figure>> {
    Ok(of_streams(setup, STREAMS[0])?.into_iter().chain(of_streams(setup, STREAMS[1])?).collect())
}
