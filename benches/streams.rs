//! The throughput of durable appends to 1, 100 and 10,000 streams, compared with one plain log and
//! with 100 separate logs. Also measures long-running compaction, opening time and memory.
//!
//! All sides of a ratio are interleaved in one run. `RINGWAL_BENCH_DIR` sets the directory (by
//! default the build directory, because `/tmp` may be in memory), `RINGWAL_BENCH_ROUNDS` the number
//! of rounds (5), and `RINGWAL_BENCH_SECS` the seconds per measurement (0.5). Arguments select
//! parts: `rates`, `age`, `open` (on Linux).
//!
//! In the first table, `x-plain` is throughput relative to one plain log, and `x-each` relative to
//! 100 separate logs. The row `lists` isolates the cost of indexing 10,000 streams: the appenders
//! of a plain log add each record to one of 10,000 lists.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ringwal::streams::{Stream, StreamBatch, Streams};
use ringwal::{Log, Seq};

type Outcome = Result<(), Box<dyn std::error::Error>>;

const RECORD: [u8; 100] = [7; 100];

fn number(name: &str, default: f64) -> f64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

fn new_dir() -> tempfile::TempDir {
    let dir = std::env::var("RINGWAL_BENCH_DIR").map(PathBuf::from);
    let dir = dir.unwrap_or_else(|_| PathBuf::from(env!("CARGO_TARGET_TMPDIR")));
    tempfile::tempdir_in(dir).expect("the directory takes files")
}

/// The logs or the streams that workers append to.
enum Side {
    Logs(Vec<Log>),
    Streams(Vec<Stream>),
    Lists(Log, Vec<List>),
}

/// The places of some records, in as many bytes as a stream takes for them.
type List = Arc<Mutex<Vec<[u32; 5]>>>;

fn note(lists: &[List], nth: usize, seq: Seq) {
    lists[nth % lists.len()].lock().expect("no worker fails").push([seq.get() as u32; 5]);
}

impl Side {
    fn append(&self, nth: usize) -> ringwal::Result<()> {
        match self {
            Side::Logs(logs) => logs[nth % logs.len()].append(RECORD).map(drop),
            Side::Streams(streams) => streams[nth % streams.len()].append(RECORD).map(drop),
            Side::Lists(log, lists) => log.append(RECORD).map(|seq| note(lists, nth, seq)),
        }
    }

    async fn append_async(&self, nth: usize) -> ringwal::Result<()> {
        let record = &RECORD[..];
        match self {
            Side::Logs(logs) => logs[nth % logs.len()].append_async(record).await.map(drop),
            Side::Streams(all) => all[nth % all.len()].append_async(record).await.map(drop),
            Side::Lists(log, all) => log.append_async(record).await.map(|seq| note(all, nth, seq)),
        }
    }

    /// How many records it has.
    fn records(&self) -> ringwal::Result<u64> {
        match self {
            Side::Logs(logs) => Ok(logs.iter().map(|log| log.durable_seq().get()).sum()),
            Side::Streams(streams) => streams.iter().map(|stream| Ok(stream.range()?.end)).sum(),
            Side::Lists(log, _) => Ok(log.durable_seq().get()),
        }
    }
}

/// What the workers of a measurement share.
struct Load {
    side: Side,
    is_over: AtomicBool,
    /// The acknowledged records of each worker.
    done: Vec<Counter>,
}

/// In a cache line of its own.
#[derive(Default)]
#[repr(align(64))]
struct Counter(AtomicU64);

impl Load {
    /// Where a worker appends, record by record. As in a service, each worker has streams of its
    /// own if there are enough.
    fn turns(&self, worker: usize) -> impl Iterator<Item = usize> {
        (worker..).step_by(self.done.len()).take_while(|_| !self.is_over.load(Ordering::Relaxed))
    }

    fn count(&self, worker: usize, appended: ringwal::Result<()>) {
        appended.expect("the disk takes appends");
        self.done[worker].0.fetch_add(1, Ordering::Relaxed);
    }

    fn acknowledged(&self) -> u64 {
        self.done.iter().map(|done| done.0.load(Ordering::Relaxed)).sum()
    }
}

/// The records per second that are acknowledged to `workers` threads or tokio tasks, and all
/// acknowledged records.
#[expect(clippy::disallowed_methods, reason = "a measurement lasts as long as it is asked to")]
fn rate(side: Side, workers: usize, by_tasks: bool) -> (f64, u64) {
    let secs = number("RINGWAL_BENCH_SECS", 0.5);
    let done = (0..workers).map(|_| Counter::default()).collect();
    let load = Arc::new(Load { side, is_over: AtomicBool::new(false), done });
    let runtime = tokio::runtime::Runtime::new().expect("the system has a runtime");
    let start = |worker| {
        let load = Arc::clone(&load);
        match by_tasks {
            true => runtime.spawn(async move {
                for nth in load.turns(worker) {
                    load.count(worker, load.side.append_async(nth).await);
                }
            }),
            false => runtime.spawn_blocking(move || {
                load.turns(worker).for_each(|nth| load.count(worker, load.side.append(nth)));
            }),
        }
    };
    let running: Vec<_> = (0..workers).map(start).collect();
    std::thread::sleep(Duration::from_secs_f64(secs / 4.0));
    let (before, since) = (load.acknowledged(), Instant::now());
    std::thread::sleep(Duration::from_secs_f64(secs));
    let rate = (load.acknowledged() - before) as f64 / since.elapsed().as_secs_f64();
    load.is_over.store(true, Ordering::Relaxed);
    for worker in running {
        runtime.block_on(worker).expect("no worker fails");
    }
    (rate, load.acknowledged())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    values[values.len() / 2]
}

/// What is measured.
#[derive(Clone, Copy)]
enum Way {
    Plain,
    Streams(u64),
    /// A plain log, and a list for each of 10,000 streams.
    Lists,
    /// A log for each of 100 streams.
    Each,
}

const WAYS: [Way; 6] =
    [Way::Plain, Way::Streams(1), Way::Streams(100), Way::Streams(10_000), Way::Lists, Way::Each];

impl Way {
    fn open(self, dir: &Path) -> ringwal::Result<Side> {
        Ok(match self {
            Way::Plain => Side::Logs(vec![Log::open(dir)?]),
            Way::Streams(count) => {
                let streams = Streams::open(dir)?;
                Side::Streams((0..count).map(|id| streams.stream(id)).collect::<Result<_, _>>()?)
            }
            Way::Lists => {
                Side::Lists(Log::open(dir)?, (0..10_000).map(|_| List::default()).collect())
            }
            // In small segments, or it would measure how they are prepared.
            Way::Each => {
                let open =
                    |id| Log::builder(dir.join(format!("{id}"))).segment_bytes(256 << 10).open();
                Side::Logs((0..100).map(open).collect::<Result<_, _>>()?)
            }
        })
    }

    fn rate(self, workers: usize, by_tasks: bool) -> ringwal::Result<f64> {
        let dir = new_dir();
        let (rate, acknowledged) = rate(self.open(dir.path())?, workers, by_tasks);
        // Opening verifies the checksum of every record.
        assert_eq!(self.open(dir.path())?.records()?, acknowledged, "records after recovery");
        Ok(rate)
    }
}

fn rates() -> Outcome {
    let rounds = number("RINGWAL_BENCH_ROUNDS", 5.0) as usize;
    println!("workers kind     streams  records/s  x-plain  x-each");
    for (workers, by_tasks) in [(16, false), (64, false), (1000, true)] {
        let kind = if by_tasks { "tasks" } else { "threads" };
        let mut found = vec![[0.0; WAYS.len()]; rounds];
        for (round, found) in found.iter_mut().enumerate() {
            // Vary the order in each round, because one side's writeback slows the next. These are
            // the rows of a balanced Latin square (Williams, 1949).
            for nth in 0..WAYS.len() {
                let step = if nth % 2 == 1 { nth.div_ceil(2) } else { WAYS.len() - nth / 2 };
                let at = (round + step) % WAYS.len();
                found[at] = WAYS[at].rate(workers, by_tasks)?;
            }
        }
        let median_of =
            |figure: &dyn Fn(&[f64; WAYS.len()]) -> f64| median(found.iter().map(figure).collect());
        for (at, way) in WAYS.iter().enumerate() {
            let streams = match way {
                Way::Plain => "plain".to_owned(),
                Way::Streams(count) => count.to_string(),
                Way::Lists => "lists".to_owned(),
                Way::Each => "each".to_owned(),
            };
            println!(
                "{workers:7} {kind:7} {streams:>8}  {:9.0}  {:7.2}  {:6.2}",
                median_of(&|found| found[at]),
                median_of(&|found| found[at] / found[0]),
                median_of(&|found| found[at] / found[WAYS.len() - 1]),
            );
        }
    }
    Ok(())
}

/// Streams that keep their last records, for 16 times as long as they are. One more stream is never
/// truncated, so compaction has to carry it along.
fn age() -> Outcome {
    const IDLE_RECORDS: u64 = 50_000;
    println!("streams  live-MB  log-MB      copies/record  young-rec/s  old-rec/s");
    for count in [1, 100, 10_000] {
        let (dir, kept) = (new_dir(), 200_000 / count);
        let streams = Streams::builder(dir.path()).segment_bytes(4 << 20).open()?;
        let all: Vec<Stream> = (0..count).map(|id| streams.stream(id)).collect::<Result<_, _>>()?;
        let idle = streams.stream(count)?;
        (0..IDLE_RECORDS).try_for_each(|_| idle.submit(RECORD).map(drop))?;
        let (mut rates, mut truncations) = (Vec::new(), 0);
        let rounds = kept * 16;
        for round in 0..rounds {
            if round % (rounds / 16).max(1) == 0 {
                rates.push((Instant::now(), 0));
            }
            for stream in &all {
                let (index, commit) = stream.submit(RECORD)?;
                drop(commit);
                if index > kept && index % (kept / 10).max(1) == 0 {
                    let mut purge = StreamBatch::new();
                    drop(streams.submit(purge.truncate_before(stream.id(), index - kept)?)?);
                    truncations += 1;
                }
            }
            if let Some((_, appended)) = rates.last_mut() {
                *appended += count;
            }
        }
        streams.flush()?;
        rates.push((Instant::now(), 0));
        let speed = |at: usize| rates[at].1 as f64 / (rates[at + 1].0 - rates[at].0).as_secs_f64();
        let (stats, metrics) = (streams.stats()?, streams.metrics());
        let appended = rounds * count + IDLE_RECORDS;
        // Truncations are records as well.
        let copied = metrics.records.saturating_sub(appended + truncations) as f64;
        println!(
            "{count:7}  {:7.1}  {:6.1}  {:17.2}  {:11.0}  {:9.0}",
            stats.live_bytes as f64 / 1e6,
            stats.log_bytes as f64 / 1e6,
            copied / appended as f64,
            speed(1),
            speed(rates.len() - 2),
        );
        streams.close()?;
    }
    Ok(())
}

/// Opens streams, and prints how many seconds that took and the memory of this process in bytes.
fn opened(dir: &str) -> Outcome {
    let since = Instant::now();
    let _streams = Streams::open(dir)?;
    let secs = since.elapsed().as_secs_f64();
    let status = std::fs::read_to_string("/proc/self/status")?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = resident.and_then(|size| size.split_whitespace().next()).ok_or("no VmRSS")?;
    println!("{secs} {}", kib.parse::<u64>()? * 1024);
    Ok(())
}

/// Opens logs in a process of their own, which has no memory from writing them.
fn open() -> Outcome {
    println!("streams  records  open-s      ns/record  memory-MB");
    let sizes = [(0, 0), (1, 1_000_000), (100, 10_000), (10_000, 100), (100_000, 1)];
    let mut memory = Vec::new();
    for (count, each) in sizes {
        let dir = new_dir();
        let streams = Streams::open(dir.path())?;
        for id in 0..count {
            let stream = streams.stream(id)?;
            for _ in 0..each {
                drop(stream.submit(RECORD)?);
            }
        }
        streams.close()?;
        let mut child = Command::new(std::env::current_exe()?);
        child.arg("opened").arg(dir.path()).stderr(Stdio::inherit());
        let told = String::from_utf8(child.output()?.stdout)?;
        let (secs, bytes) = told.trim().split_once(' ').ok_or("the process failed")?;
        let (secs, bytes): (f64, f64) = (secs.parse()?, bytes.parse()?);
        let records = count * each;
        let nanos = ((secs * 1e9) as u64).checked_div(records);
        let nanos = nanos.map_or("-".to_owned(), |nanos| nanos.to_string());
        println!("{count:7}  {records:7}  {secs:6.2}  {nanos:>13}  {:9.1}", bytes / 1e6);
        memory.push(bytes);
    }
    let record = (memory[1] - memory[0]) / 1e6;
    let stream = (memory[4] - memory[0]) / 1e5 - record;
    println!("memory: {record:.0} bytes for each live record, {stream:.0} for each stream");
    Ok(())
}

fn main() -> Outcome {
    let args: Vec<String> = std::env::args().skip(1).filter(|arg| !arg.starts_with("--")).collect();
    if let [part, dir] = args.as_slice()
        && part == "opened"
    {
        return opened(dir);
    }
    let takes = |part: &str| args.is_empty() || args.iter().any(|arg| arg == part);
    if takes("rates") {
        rates()?;
    }
    if takes("age") {
        age()?;
    }
    if takes("open") {
        open()?;
    }
    Ok(())
}
