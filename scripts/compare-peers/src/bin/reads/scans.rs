//! Iteration over a store in which a third of the keys were overwritten.

use std::path::Path;
use std::time::Instant;

use anyhow::{Result, ensure};
use fjall::{Database, Keyspace, KeyspaceCreateOptions};
use ringwal::Durability;
use ringwal::kv::DataWal;

use crate::rounds::{prepare_cache, print_row};
use crate::{Options, number_of, scattered};

struct Stores {
    ringwal: DataWal,
    fjall: Keyspace,
    _database: Database,
}

impl Stores {
    fn open(parent: &Path) -> Result<Stores> {
        let database = Database::builder(parent.join("fjall")).open()?;
        let fjall = database.keyspace("scans", KeyspaceCreateOptions::default)?;
        let ringwal = DataWal::builder(parent.join("ringwal")).durability(Durability::Written);
        Ok(Stores { ringwal: ringwal.open()?, fjall, _database: database })
    }
}

pub fn compare(options: &Options) -> Result<()> {
    let parent = tempfile::tempdir_in(&options.dir)?;
    let keys = options.records;
    let stores = Stores::open(parent.path())?;
    for number in (0..keys).chain((0..keys).step_by(3)).map(scattered) {
        let key = u128::from(number).to_le_bytes();
        stores.ringwal.put(key, options.record(number))?;
        stores.fjall.insert(key, options.record(number))?;
    }
    // fjall would otherwise keep the newest keys in memory.
    stores.fjall.rotate_memtable_and_wait()?;
    drop(stores);
    let stores = Stores::open(parent.path())?;
    let read_only = DataWal::open_read_only(parent.path().join("ringwal"))?;

    println!("| scan | fjall | `iter` | read-only |");
    println!("|---|---|---|---|");
    print_row("for each key", 3, |at| {
        prepare_cache(parent.path(), options.cold)?;
        let mut right = 0;
        let mut check = |key: &[u8], value: &[u8]| {
            right += u64::from(options.is_record(number_of(key), value));
        };
        let start = Instant::now();
        if at == 0 {
            for item in stores.fjall.iter() {
                let (key, value) = item.into_inner()?;
                check(&key, &value);
            }
        } else {
            let items = if at == 1 { stores.ringwal.iter()? } else { read_only.iter() };
            for item in items {
                let (key, value) = item?;
                check(&key, &value);
            }
        }
        ensure!(right == keys, "a scan has returned {right} of {keys} values");
        Ok(start.elapsed().div_f64(keys as f64))
    })
}
