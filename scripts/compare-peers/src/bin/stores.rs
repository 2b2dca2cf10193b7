//! Compares synced and unsynced puts of `ringwal::kv` and fjall, which also sorts its keys, and
//! unsynced puts of `ringwal::datawal` and the crate that it replaces.
//!
//! All have their default options, but `kv` is opened as `Written` for unsynced puts, and fjall is
//! built without compression. An unsynced put of each has reached the kernel when it returns.
//! In each round, the stores get new directories and alternate to go first. Each is reopened, and
//! every put is read back.
//!
//! Synced puts leave most of each block empty, so their cost includes compaction. Their runs
//! overwrite a fixed set of keys, and fail unless ringwal has compacted several times. On a slow
//! disk, pass more seconds for each run after the directory.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use ringwal::Durability;
use ringwal::kv::DataWal;

const ROUNDS: usize = 7;
/// The length of one store's run in a round.
const UNSYNCED_TIME: Duration = Duration::from_millis(400);
const SYNCED_TIME: Duration = Duration::from_secs(30);
/// The keys of a synced run. They take 12 MiB, so a compaction frees at most two segments.
const SYNCED_KEYS: u64 = 100_000;
/// Six segments, which take at least three compactions.
const FREED_BYTES_MIN: u64 = 6 * (32 << 20);

#[derive(Clone, Copy)]
struct Run {
    threads: u64,
    is_synced: bool,
    time: Duration,
}

trait Store: Sized + Sync {
    fn open(dir: &Path, is_synced: bool) -> Result<Self>;
    fn put(&self, key: &[u8], value: &[u8], is_synced: bool) -> Result<()>;
    fn sync(&self) -> Result<()>;
    fn has(&self, key: &[u8], value: &[u8]) -> Result<bool>;

    /// Fails if the run was too short to include the cost of compaction.
    fn require_compactions(&self) -> Result<()> {
        Ok(())
    }
}

struct Ringwal(DataWal);

impl Store for Ringwal {
    fn open(dir: &Path, is_synced: bool) -> Result<Ringwal> {
        let durability = if is_synced { Durability::Synced } else { Durability::Written };
        Ok(Ringwal(DataWal::builder(dir).durability(durability).open()?))
    }

    fn put(&self, key: &[u8], value: &[u8], _is_synced: bool) -> Result<()> {
        Ok(self.0.put(key, value)?)
    }

    fn sync(&self) -> Result<()> {
        Ok(self.0.fsync()?)
    }

    fn has(&self, key: &[u8], value: &[u8]) -> Result<bool> {
        Ok(self.0.get(key)?.as_deref() == Some(value))
    }

    fn require_compactions(&self) -> Result<()> {
        let freed = self.0.metrics().written_bytes.saturating_sub(self.0.stats().log_bytes);
        ensure!(freed >= FREED_BYTES_MIN, "compaction freed only {freed} bytes; pass more SECONDS");
        Ok(())
    }
}

struct Fjall {
    keyspace: Keyspace,
    database: Database,
}

impl Store for Fjall {
    fn open(dir: &Path, _is_synced: bool) -> Result<Fjall> {
        let database = Database::builder(dir).open()?;
        let keyspace = database.keyspace("puts", KeyspaceCreateOptions::default)?;
        Ok(Fjall { keyspace, database })
    }

    fn put(&self, key: &[u8], value: &[u8], is_synced: bool) -> Result<()> {
        self.keyspace.insert(key, value)?;
        if is_synced {
            self.sync()?;
        }
        Ok(())
    }

    fn sync(&self) -> Result<()> {
        Ok(self.database.persist(PersistMode::SyncData)?)
    }

    fn has(&self, key: &[u8], value: &[u8]) -> Result<bool> {
        Ok(self.keyspace.get(key)?.as_deref() == Some(value))
    }
}

/// Defines a store for one of the two crates with the API of datawal, which allows one writer.
macro_rules! datawal_store {
    ($name:ident, $store:ty) => {
        struct $name(Mutex<$store>);

        impl $name {
            fn lock(&self) -> MutexGuard<'_, $store> {
                self.0.lock().expect("a writer panicked")
            }
        }

        impl Store for $name {
            fn open(dir: &Path, _is_synced: bool) -> Result<$name> {
                Ok($name(Mutex::new(<$store>::open(dir)?)))
            }

            fn put(&self, key: &[u8], value: &[u8], _is_synced: bool) -> Result<()> {
                self.lock().put(key, value)
            }

            fn sync(&self) -> Result<()> {
                self.lock().fsync()
            }

            fn has(&self, key: &[u8], value: &[u8]) -> Result<bool> {
                Ok(self.lock().get(key)?.as_deref() == Some(value))
            }
        }
    };
}

datawal_store!(Replacement, ringwal::datawal::DataWal);
datawal_store!(Datawal, datawal::DataWal);

fn main() -> Result<()> {
    let dir = PathBuf::from(std::env::args_os().nth(1).context("usage: stores DIR [SECONDS]")?);
    let synced_time = match std::env::args().nth(2) {
        Some(seconds) => Duration::from_secs(seconds.parse().context("SECONDS")?),
        None => SYNCED_TIME,
    };
    println!("| puts | threads | ringwal | peer | its rate | ringwal's rate, relative to that |");
    println!("|---|---|---|---|---|---|");
    for (is_synced, threads) in [(false, 1), (false, 16), (true, 1), (true, 16)] {
        let time = if is_synced { synced_time } else { UNSYNCED_TIME };
        compare::<Ringwal, Fjall>("fjall", &dir, Run { threads, is_synced, time })?;
    }
    let run = Run { threads: 1, is_synced: false, time: UNSYNCED_TIME };
    compare::<Replacement, Datawal>("datawal", &dir, run)
}

/// Prints one row of the table.
fn compare<Own: Store, Peer: Store>(peer: &str, dir: &Path, run: Run) -> Result<()> {
    let stores = [puts_per_second::<Own>, puts_per_second::<Peer>];
    let mut rates = [Vec::new(), Vec::new()];
    for round in 0..ROUNDS {
        for at in [round % 2, (round + 1) % 2] {
            rates[at].push(stores[at](dir, run)?);
        }
    }
    let ratios = rates[0].iter().zip(&rates[1]).map(|(own, other)| own / other);
    let [low, median, high] = spread(ratios.collect());
    let [own, other] = rates.map(|rates| spread(rates)[1]);
    let puts = if run.is_synced { "synced" } else { "unsynced" };
    let threads = run.threads;
    let ratio = format!("{median:.2} ({low:.2}–{high:.2})");
    println!("| {puts} | {threads} | {own:.0}/s | {peer} | {other:.0}/s | {ratio} |");
    Ok(())
}

/// The lowest value, the median and the highest.
fn spread(mut values: Vec<f64>) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    [0, values.len() / 2, values.len() - 1].map(|at| values[at])
}

/// A key and its value. The keys are distinct, and in no order.
fn entry(thread: u64, nth: u64) -> ([u8; 16], [u8; 100]) {
    let scattered = nth.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let key = (u128::from(scattered) << 64 | u128::from(thread)).to_be_bytes();
    let mut value = [7; 100];
    value[..16].copy_from_slice(&key);
    (key, value)
}

/// The time includes a last sync.
fn puts_per_second<S: Store>(parent: &Path, run: Run) -> Result<f64> {
    let Run { threads, is_synced, time } = run;
    let keys_of_thread = if is_synced { SYNCED_KEYS / threads } else { u64::MAX };
    let dir = tempfile::tempdir_in(parent)?;
    let store = S::open(dir.path(), is_synced)?;
    let start = Instant::now();
    let put = |thread| -> Result<u64> {
        let mut count = 0;
        while start.elapsed() < time {
            let (key, value) = entry(thread, count % keys_of_thread);
            store.put(&key, &value, is_synced)?;
            count += 1;
        }
        Ok(count)
    };
    let counts = thread::scope(|scope| -> Result<Vec<u64>> {
        let writers: Vec<_> = (0..threads).map(|thread| scope.spawn(move || put(thread))).collect();
        writers.into_iter().map(|writer| writer.join().expect("a writer panicked")).collect()
    })?;
    store.sync()?;
    let time = start.elapsed();
    if is_synced {
        store.require_compactions()?;
    }
    drop(store);

    let store = S::open(dir.path(), is_synced)?;
    for (thread, &count) in (0..).zip(&counts) {
        for nth in 0..count.min(keys_of_thread) {
            let (key, value) = entry(thread, nth);
            ensure!(store.has(&key, &value)?, "put {nth} of thread {thread} is lost or changed");
        }
    }
    Ok(counts.iter().sum::<u64>() as f64 / time.as_secs_f64())
}
