//! Counters in a memtable, which a log makes durable until it is written to a table.
//!
//! `cargo run --example memtable -- DIR` adds 10,000 to the counters in `DIR`. The comments mark
//! the four rules of "A WAL in front of a memtable" in `docs/durability.md`. The tests in
//! `memtable/tests.rs` cut the power at each I/O call, and restore backups.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ringwal::{Builder, Log, Restore, Seq};
use serde::{Deserialize, Serialize};
use tokio::task::{JoinSet, spawn_blocking};

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The sums of the records after the previous table, up to `last_seq`.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Table {
    last_seq: u64,
    sums: BTreeMap<u64, u64>,
}

impl Table {
    fn apply(&mut self, seq: Seq, key: u64) {
        self.last_seq = seq.get();
        *self.sums.entry(key).or_default() += 1;
    }
}

/// The service's own files. A test replaces them with a model that follows a simulated disk.
trait Files {
    /// All tables, oldest first.
    fn load(&self) -> io::Result<Vec<Table>>;

    /// Stores a table atomically and durably.
    async fn store(&self, table: Arc<Table>) -> io::Result<()>;
}

struct State {
    tables: Vec<Arc<Table>>,
    /// How many of `tables` are in the files. The next one is waiting for that.
    stored: usize,
    memtable: Table,
}

struct Counters<F> {
    log: Log,
    files: F,
    state: Mutex<State>,
}

impl<F: Files> Counters<F> {
    fn open(builder: Builder, files: F, mut warn: impl FnMut(String)) -> Outcome<Counters<F>> {
        let tables: Vec<_> = files.load()?.into_iter().map(Arc::new).collect();
        let in_tables = Seq::new(tables.last().map_or(0, |table| table.last_seq));
        let mut memtable = Table { last_seq: in_tables.get(), ..Table::default() };
        let log = builder.open_restoring(|step| {
            // Rule 2: a crash can come between a table and its checkpoint.
            if let Restore::Record(record) = step
                && record.seq() > in_tables
            {
                let key = record.data().try_into().expect("the log has only records of `add`");
                memtable.apply(record.seq(), u64::from_le_bytes(key));
            }
            Ok(())
        })?;
        // Rule 3: the replay has begun after the checkpoint, so the records between are missing.
        if log.last_checkpoint().is_some_and(|checkpoint| checkpoint.seq > in_tables) {
            return Err("the tables are older than the log; restore a later copy of them".into());
        }
        // Rule 4: new records would get numbers that the tables have, and rule 2 would skip them.
        // Only a restore causes this, so a warning at any other start shows that rule 1 is broken.
        if log.durable_seq() < in_tables {
            warn(format!("the log ends at {}, and the tables at {in_tables}", log.durable_seq()));
            log.restart_at(in_tables.next(), "")?;
        }
        let state = State { stored: tables.len(), tables, memtable };
        Ok(Counters { log, files, state: Mutex::new(state) })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }

    /// Adds 1 to a counter, durably.
    async fn add(&self, key: u64) -> ringwal::Result<Seq> {
        // With a permit, the append does not wait for the queue while it holds the lock.
        let permit = self.log.reserve(size_of::<u64>()).await?;
        let commit = {
            let mut state = self.state();
            let commit = permit.submit(key.to_le_bytes())?;
            state.memtable.apply(commit.seq(), key);
            commit
        };
        commit.await
    }

    /// The sum of all counters. A read waits too, or a crash could undo what it reports.
    async fn sum(&self) -> ringwal::Result<u64> {
        let (sum, last_seq) = {
            let state = self.state();
            let tables = state.tables.iter().map(|table| &**table).chain([&state.memtable]);
            (tables.flat_map(|table| table.sums.values()).sum(), state.memtable.last_seq)
        };
        self.log.wait_durable_async(Seq::new(last_seq)).await?;
        Ok(sum)
    }

    /// Writes the memtable out, and frees its records. Call this from one task at a time.
    async fn write_table(&self) -> Outcome {
        let table = {
            let state = &mut *self.state();
            // A table whose write has failed comes first, or a checkpoint would pass it.
            if state.stored == state.tables.len() && !state.memtable.sums.is_empty() {
                let sums = std::mem::take(&mut state.memtable.sums);
                state.tables.push(Arc::new(Table { last_seq: state.memtable.last_seq, sums }));
            }
            let Some(table) = state.tables.get(state.stored) else { return Ok(()) };
            Arc::clone(table)
        };
        let last_seq = Seq::new(table.last_seq);
        // Rule 1: otherwise a power cut could leave the tables ahead of the log.
        self.log.wait_durable_async(last_seq).await?;
        self.files.store(table).await?;
        self.state().stored += 1;
        self.log.checkpoint_and_truncate_async(last_seq, "").await?;
        Ok(())
    }
}

/// A directory with one JSON file for each table.
struct Directory(PathBuf);

impl Files for Directory {
    fn load(&self) -> io::Result<Vec<Table>> {
        let mut tables: Vec<Table> = Vec::new();
        for entry in fs::read_dir(&self.0)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "json") {
                tables.push(serde_json::from_slice(&fs::read(path)?)?);
            }
        }
        tables.sort_by_key(|table| table.last_seq);
        Ok(tables)
    }

    async fn store(&self, table: Arc<Table>) -> io::Result<()> {
        let dir = self.0.clone();
        let write = move || {
            let mut file = File::create(dir.join("partial"))?;
            file.write_all(&serde_json::to_vec(&*table)?)?;
            file.sync_all()?;
            fs::rename(dir.join("partial"), dir.join(format!("{}.json", table.last_seq)))?;
            if cfg!(unix) { File::open(dir)?.sync_all() } else { Ok(()) }
        };
        spawn_blocking(write).await?
    }
}

async fn serve(counters: Arc<Counters<Directory>>) -> Outcome {
    let mut clients = JoinSet::new();
    for key in 0..100 {
        let counters = Arc::clone(&counters);
        clients.spawn(async move {
            for _ in 0..100 {
                counters.add(key).await?;
            }
            Outcome::Ok(())
        });
    }
    // This task writes tables while the clients run.
    while !clients.is_empty() {
        tokio::time::sleep(Duration::from_millis(20)).await;
        counters.write_table().await?;
        while let Some(ended) = clients.try_join_next() {
            ended??;
        }
    }
    println!("the sum is {}", counters.sum().await?);
    Ok(())
}

fn main() -> Outcome {
    let dir = PathBuf::from(std::env::args_os().nth(1).ok_or("usage: memtable DIR")?);
    let files = Directory(dir.join("tables"));
    fs::create_dir_all(&files.0)?;
    // Rule 4 would accept a new log in place of a lost one. Creating the log also syncs `dir`.
    let builder = Log::builder(dir.join("log")).create_if_missing(files.load()?.is_empty());
    let counters = Arc::new(Counters::open(builder, files, |text| eprintln!("warning: {text}"))?);
    tokio::runtime::Runtime::new()?.block_on(serve(Arc::clone(&counters)))?;
    Ok(counters.log.close()?)
}

#[cfg(test)]
#[path = "memtable/tests.rs"]
mod tests;
