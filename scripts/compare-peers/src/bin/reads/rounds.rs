//! Interleaves the contenders, and prepares the page cache for them.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use ringwal::io::{Access, StdStorage, Storage};

const ROUNDS: usize = 7;

/// Prints a row with the time of contender 0, and that of each other one relative to it.
pub fn print_row(
    label: &str,
    contenders: usize,
    mut measure: impl FnMut(usize) -> Result<Duration>,
) -> Result<()> {
    let mut micros = vec![Vec::new(); contenders];
    for round in 0..ROUNDS {
        for turn in 0..contenders {
            let at = (round + turn) % contenders;
            micros[at].push(measure(at)?.as_secs_f64() * 1e6);
        }
    }
    print!("| {label} | {:.2} µs |", spread(micros[0].clone())[1]);
    for own in &micros[1..] {
        let ratios = own.iter().zip(&micros[0]).map(|(own, peer)| own / peer);
        let [low, median, high] = spread(ratios.collect());
        print!(" {median:.2} ({low:.2}–{high:.2}) |");
    }
    println!();
    Ok(())
}

/// The lowest value, the median and the highest.
fn spread(mut values: Vec<f64>) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    [0, values.len() / 2, values.len() - 1].map(|at| values[at])
}

/// Syncs the files below `dir`, and either evicts them from the page cache or reads them into it.
pub fn prepare_cache(dir: &Path, is_cold: bool) -> Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            prepare_cache(&entry.path(), is_cold)?;
            continue;
        }
        let mut file = match File::open(entry.path()) {
            // Its open log or store has removed it.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            opened => opened?,
        };
        file.sync_all()?;
        if is_cold {
            let name = entry.file_name();
            StdStorage::new(dir).open(&name.to_string_lossy(), Access::Read)?.drop_cache();
        } else {
            io::copy(&mut file, &mut io::sink())?;
        }
    }
    Ok(())
}
