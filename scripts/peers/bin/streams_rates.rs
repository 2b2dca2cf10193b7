//! Durable appends of 100 bytes to 1, 100 and 10,000 groups, in ringwal's streams and in
//! raft-engine, from 16 and 64 threads and from 1,000 tokio tasks. Both logs are new and grow.
//!
//!     run.sh streams_rates DIR [ROUNDS]
//!
//! raft-engine needs the entries of a group in order, so its callers would have to take turns for a
//! whole flush. To spare it that, it gets a group for each worker where there are fewer. It has
//! blocking calls only, so its tasks use `spawn_blocking`, with tokio's default of 512 threads:
//! 1,000 made it slower. After each measurement the log is opened again, and must have
//! as many records as were acknowledged.
use protobuf::well_known_types::BytesValue;
use raft_engine::{Config, Engine, LogBatch, MessageExt, ReadableSize};
use ringwal::streams::{Stream, Streams};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

const RECORD: [u8; 100] = [7; 100];
const WARM_UP: Duration = Duration::from_millis(200);
const MEASURED: Duration = Duration::from_millis(500);

type Res<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

struct Entry;

impl MessageExt for Entry {
    type Entry = BytesValue;
    fn index(entry: &BytesValue) -> u64 {
        let index = entry.get_value().first_chunk().expect("the record begins with its index");
        u64::from_le_bytes(*index)
    }
}

enum Groups {
    Ringwal(Vec<Stream>),
    RaftEngine(Engine),
}

impl Groups {
    fn open(dir: &Path, is_ringwal: bool, groups: usize) -> Res<Groups> {
        if is_ringwal {
            let streams = Streams::open(dir)?;
            let all = (0..groups as u64).map(|id| streams.stream(id));
            return Ok(Groups::Ringwal(all.collect::<Result<_, _>>()?));
        }
        Ok(Groups::RaftEngine(Engine::open(Config {
            dir: dir.to_string_lossy().into_owned(),
            batch_compression_threshold: ReadableSize(0),
            ..Default::default()
        })?))
    }

    fn append(&self, group: usize) -> Res<()> {
        match self {
            Groups::Ringwal(all) => _ = all[group % all.len()].append(RECORD)?,
            Groups::RaftEngine(engine) => {
                let index = engine.last_index(group as u64).unwrap_or(0) + 1;
                let (mut batch, mut entry) = (LogBatch::with_capacity(1), BytesValue::new());
                entry.set_value([&index.to_le_bytes(), &RECORD[8..]].concat());
                batch.add_entries::<Entry>(group as u64, &[entry])?;
                engine.write(&mut batch, true)?;
            }
        }
        Ok(())
    }

    async fn append_async(self: &Arc<Self>, group: usize) -> Res<()> {
        if let Groups::Ringwal(all) = &**self {
            return Ok(all[group % all.len()].append_async(&RECORD).await.map(drop)?);
        }
        let log = Arc::clone(self);
        tokio::task::spawn_blocking(move || log.append(group)).await?
    }

    fn records(&self) -> Res<u64> {
        match self {
            Groups::Ringwal(all) => all.iter().map(|stream| Ok(stream.range()?.end)).sum(),
            Groups::RaftEngine(engine) => {
                Ok(engine.raft_groups().into_iter().filter_map(|id| engine.last_index(id)).sum())
            }
        }
    }
}

/// Records per second.
fn rate(dir: &Path, is_ringwal: bool, groups: usize, workers: usize, by_tasks: bool) -> Res<f64> {
    std::fs::create_dir(dir)?;
    let log = Arc::new(Groups::open(dir, is_ringwal, groups)?);
    let runtime = tokio::runtime::Runtime::new()?;
    let from = Instant::now() + WARM_UP;
    let start = |worker: usize| {
        let log = Arc::clone(&log);
        let work = async move {
            let (mut all, mut measured) = (0, 0);
            for group in (worker..groups.max(workers)).step_by(workers).cycle() {
                if by_tasks { log.append_async(group).await? } else { log.append(group)? }
                all += 1;
                match Instant::now() {
                    now if now >= from + MEASURED => break,
                    now => measured += u64::from(now >= from),
                }
            }
            Res::Ok((all, measured))
        };
        match by_tasks {
            true => runtime.spawn(work),
            false => runtime.spawn_blocking(|| tokio::runtime::Handle::current().block_on(work)),
        }
    };
    let (mut all, mut measured) = (0, 0);
    for worker in (0..workers).map(start).collect::<Vec<_>>() {
        let counts = runtime.block_on(worker)??;
        (all, measured) = (all + counts.0, measured + counts.1);
    }
    drop((runtime, log));
    assert_eq!(Groups::open(dir, is_ringwal, groups)?.records()?, all, "records after recovery");
    std::fs::remove_dir_all(dir)?;
    Ok(measured as f64 / MEASURED.as_secs_f64())
}

fn main() -> Res<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let dir = Path::new(args.first().ok_or("streams_rates DIR [ROUNDS]")?).join("streams-rates");
    let rounds = args.get(1).map_or(Ok(5), |arg| arg.parse::<usize>())?.max(1);
    println!("workers kind    streams  x-raft-engine  range");
    for (workers, kind) in [(16, "threads"), (64, "threads"), (1000, "tasks")] {
        for groups in [1, 100, 10_000] {
            let mut ratios = Vec::new();
            for round in 0..rounds {
                let mut rates = [0.0; 2];
                for side in [round % 2, 1 - round % 2] {
                    rates[side] = rate(&dir, side == 0, groups, workers, kind == "tasks")?;
                }
                ratios.push(rates[0] / rates[1]);
            }
            ratios.sort_by(f64::total_cmp);
            let [least, median, most] = [0, rounds / 2, rounds - 1].map(|at| ratios[at]);
            println!("{workers:7} {kind:7} {groups:7}  {median:13.2}  {least:.2}..{most:.2}");
        }
    }
    Ok(())
}
