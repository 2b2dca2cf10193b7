//! The peak resident memory while a log is opened, relative to that while it was written.

use std::path::Path;

use ringwal::Durability;
use ringwal::kv::{DataReader, DataWal};
use ringwal::streams::Streams;

use crate::large::{KEYS, ROUNDS, STREAMS, fill_store, fill_streams, verify_store, verify_streams};
use crate::process::{in_child, memory_mib};
use crate::rounds::{Bound, Figure, Outcome, Samples, Setup, interleave_for};

/// The first argument of a child process.
pub(crate) const CHILD: &str = "memory-child";

/// Runs one step, and prints its peak. Verification does not count towards the peak.
pub(crate) fn child(step: &str, size: u64, dir: &Path) -> Outcome<()> {
    let peak = || memory_mib("VmHWM:");
    let mib = match step {
        "writing a store" => {
            fill_store(&DataWal::builder(dir).durability(Durability::Written).open()?, size)
                .and_then(|()| peak())?
        }
        "opening a store" => {
            let (store, mib) = (DataWal::open(dir)?, peak()?);
            verify_store(&store, size).map(|()| mib)?
        }
        "opening a DataReader" => {
            assert_eq!(DataReader::open(dir)?.len() as u64, size);
            peak()?
        }
        "writing streams" => {
            // A full cache would add 64 MiB to the writer's peak, and flatter the ratio.
            let streams = Streams::builder(dir).cache_bytes(0).open()?;
            fill_streams(&streams, size).and_then(|()| peak())?
        }
        "opening streams" => {
            let (streams, mib) = (Streams::open(dir)?, peak()?);
            verify_streams(&streams, size).map(|()| mib)?
        }
        _ => return Err(format!("there is no step {step}").into()),
    };
    println!("{mib}");
    Ok(())
}

/// Compares each later step with the first, which writes the log.
fn compare(setup: &Setup, steps: &[&str], sizes: [u64; 2], unit: &str) -> Outcome<Vec<Figure>> {
    let peaks = |size| -> Outcome<Vec<f64>> {
        let dir = setup.new_dir()?;
        steps.iter().map(|step| Ok(in_child(CHILD, step, dir.path(), size)?[0])).collect()
    };
    let samples = interleave_for(ROUNDS, [&|_| peaks(sizes[0]), &|_| peaks(sizes[1])])?;
    let mut figures = Vec::new();
    for (size, rounds) in sizes.into_iter().zip(samples) {
        let of_step = |at: usize| Samples(rounds.0.iter().map(|peaks| peaks[at]).collect());
        for (at, step) in steps.iter().enumerate().skip(1) {
            let (opening, writing) = (of_step(at), of_step(0));
            let name = format!("peak memory while {step} with {size} {unit}, of writing");
            println!("{name}: {opening} MiB against {writing} MiB");
            figures.push(Figure::new(name, opening.over(&writing).median(), Bound::AtMost(1.25)));
        }
    }
    Ok(figures)
}

pub(crate) fn store(setup: &Setup) -> Outcome<Vec<Figure>> {
    compare(setup, &["writing a store", "opening a store", "opening a DataReader"], KEYS, "keys")
}

pub(crate) fn streams(setup: &Setup) -> Outcome<Vec<Figure>> {
    compare(setup, &["writing streams", "opening streams"], STREAMS, "ids")
}
