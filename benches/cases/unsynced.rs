//! Puts at a store's default durability, `Written`, against a loop of `write` calls.

use std::fs::{self, File};
use std::io::Write;
use std::time::{Duration, Instant};

use ringwal::Durability;
use ringwal::format::RecordHead;
use ringwal::kv::DataWal;

use crate::records::numbered;
use crate::rounds::{Bound, Figure, Outcome, Setup, interleave};

/// The length of one variant in one round.
const TIME: Duration = Duration::from_millis(400);
/// The first bytes of a record are its key.
const KEY_BYTES: usize = 8;

/// Returns the number of puts and their rate, which includes a last sync.
fn run(
    sync_every: u64,
    mut put: impl FnMut(&[u8]) -> Outcome<()>,
    sync: impl Fn() -> Outcome<()>,
) -> Outcome<(u64, f64)> {
    let start = Instant::now();
    let mut puts = 0;
    while puts % 100 > 0 || start.elapsed() < TIME {
        put(&numbered::<100>(puts))?;
        puts += 1;
        if puts % sync_every == 0 {
            sync()?;
        }
    }
    sync()?;
    Ok((puts, puts as f64 / start.elapsed().as_secs_f64()))
}

fn store_rate(setup: &Setup, sync_every: u64) -> Outcome<f64> {
    let dir = setup.new_dir()?;
    let store = DataWal::builder(dir.path()).durability(Durability::Written).open()?;
    let put = |record: &[u8]| Ok(store.put(&record[..KEY_BYTES], &record[KEY_BYTES..])?);
    let (puts, rate) = run(sync_every, put, || Ok(store.fsync()?))?;
    store.close()?;
    let store = DataWal::open(dir.path())?;
    for record in (0..puts).map(numbered::<100>) {
        assert_eq!(store.get(&record[..KEY_BYTES])?.as_deref(), Some(&record[KEY_BYTES..]));
    }
    Ok(rate)
}

/// A record after its length and its checksum.
fn framed(record: &[u8]) -> [u8; 108] {
    let mut frame = [0; 108];
    frame[..8].copy_from_slice(&RecordHead::of(record).to_bytes());
    frame[8..].copy_from_slice(record);
    frame
}

fn file_rate(setup: &Setup, sync_every: u64) -> Outcome<f64> {
    let dir = setup.new_dir()?;
    let path = dir.path().join("file");
    let file = File::create(&path)?;
    let put = |record: &[u8]| Ok((&file).write_all(&framed(record))?);
    let (puts, rate) = run(sync_every, put, || Ok(file.sync_data()?))?;
    let expected = (0..puts).flat_map(|put| framed(&numbered::<100>(put)));
    assert!(expected.eq(fs::read(path)?));
    Ok(rate)
}

pub(crate) fn puts(setup: &Setup) -> Outcome<Vec<Figure>> {
    let mut figures = Vec::new();
    let [unsynced, synced] = if setup.disk == "gp3" { [0.25, 1.36] } else { [0.29, 0.52] };
    for (name, sync_every, expected) in [
        ("unsynced puts, of a loop of writes", u64::MAX, unsynced),
        ("the same with a sync every 100 puts", 100, synced),
    ] {
        let [file, store] =
            interleave([&|_| file_rate(setup, sync_every), &|_| store_rate(setup, sync_every)])?;
        let ratio = store.over(&file);
        println!("{name}: {ratio}, at {:.0}/s", store.median());
        figures.push(Figure::new(name, ratio.median(), Bound::Speed(expected)));
    }
    Ok(figures)
}
