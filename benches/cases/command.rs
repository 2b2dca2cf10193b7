//! The cases that `ringwal bench` measures: tasks, threads, a growing log and sustained ingest. The
//! command interleaves the log with its baseline, and verifies every acknowledged record.

use std::process::{Command, Stdio};

use serde_json::Value;

use crate::rounds::{Bound, Figure, Outcome, Samples, Setup, geometric_mean};

/// Runs the command, and returns the last result in its list `key`. With `--grow`, that is the
/// growing log's.
fn bench(setup: &Setup, key: &str, args: &str) -> Outcome<Value> {
    let dir = setup.new_dir()?;
    let json = dir.path().join("results.json");
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringwal"));
    command.arg("bench").arg(dir.path()).arg("--json").arg(&json).args(args.split(' '));
    let status =
        command.args(["--rounds", "5", "--floors", "false"]).stdout(Stdio::null()).status()?;
    if !status.success() {
        return Err(format!("ringwal bench {args} failed: {status}").into());
    }
    let mut results: Value = serde_json::from_slice(&std::fs::read(json)?)?;
    Ok(results[key].as_array_mut().and_then(Vec::pop).ok_or("ringwal bench reported no result")?)
}

/// One field of every round.
fn field(result: &Value, pointer: &str) -> Outcome<Samples> {
    let rounds = result["rounds"].as_array().ok_or("ringwal bench reported no rounds")?;
    let values: Option<_> = rounds.iter().map(|round| round.pointer(pointer)?.as_f64()).collect();
    Ok(Samples(values.ok_or_else(|| format!("ringwal bench reported no {pointer}"))?))
}

/// Measures appenders that wait for each record, in `mib` of prepared space. Returns the throughput
/// relative to the baseline WAL.
fn appenders(setup: &Setup, mib: u32, load: &str) -> Outcome<f64> {
    let result = bench(setup, "cases", &format!("{load} --secs 0.25 --prepare {mib}MiB"))?;
    let median = |pointer| field(&result, pointer).map(|samples| samples.median());
    let ratio = field(&result, "/ratio_to_by_hand")?;
    let mut rounds = result["rounds"].as_array().into_iter().flatten();
    let is_outgrown = rounds.any(|round| round["outgrown"] == true);
    println!(
        "{load}: {ratio} of the baseline; {:.0} and {:.0} appends/s; p99 {:.0} and {:.0} µs{}",
        median("/acked_per_second")?,
        median("/by_hand/acked_per_second")?,
        median("/p99_micros")?,
        median("/by_hand/p99_micros")?,
        if is_outgrown { "; a round outgrew the prepared space" } else { "" }
    );
    Ok(ratio.median())
}

fn lowest(ratios: &[f64]) -> f64 {
    ratios.iter().copied().fold(f64::INFINITY, f64::min)
}

/// Tokio tasks, relative to a channel and a writer thread.
pub(crate) fn tasks(setup: &Setup) -> Outcome<Vec<Figure>> {
    let of =
        |(count, mib)| appenders(setup, mib, &format!("--mode tasks --threads {count} --size 100"));
    let loads = [(16, 64), (256, 128), (1000, 192), (4000, 256)];
    let ratios = loads.into_iter().map(of).collect::<Outcome<Vec<_>>>()?;
    let busy = appenders(setup, 192, "--mode tasks --threads 1000 --size 100 --hogs 2")?;
    Ok(vec![
        Figure::new("tasks, of the baseline: mean", geometric_mean(&ratios), Bound::Speed(1.27)),
        Figure::new("tasks, of the baseline: lowest", lowest(&ratios), Bound::Speed(0.96)),
        // The rounds can vary by a factor of 2.5, so this is the worst one that was seen.
        Figure::new("tasks next to two busy loops, of the baseline", busy, Bound::Speed(1.17)),
    ])
}

/// Blocking threads, relative to group commit by a leader.
pub(crate) fn threads(setup: &Setup) -> Outcome<Vec<Figure>> {
    let of =
        |(count, size, mib)| appenders(setup, mib, &format!("--threads {count} --size {size}"));
    let loads = [(1, 100, 64), (16, 100, 64), (64, 100, 64), (256, 100, 64), (16, 16_384, 384)];
    let ratios = loads.into_iter().map(of).collect::<Outcome<Vec<_>>>()?;
    Ok(vec![Figure::new("threads, of the baseline: lowest", lowest(&ratios), Bound::Speed(1.0))])
}

/// A new log with default options, relative to a baseline that appends to an empty file.
pub(crate) fn growing(setup: &Setup) -> Outcome<Vec<Figure>> {
    // The command also runs a prepared pair. Without space, its logs would allocate during the
    // slices of the growing pair.
    let of = |(mode, count, mib)| {
        appenders(setup, mib, &format!("--grow --mode {mode} --threads {count} --size 100"))
    };
    let loads =
        [("blocking", 1, 64), ("blocking", 16, 64), ("tasks", 256, 128), ("tasks", 1000, 192)];
    let ratios = loads.into_iter().map(of).collect::<Outcome<Vec<_>>>()?;
    let name = "a growing log, of a growing baseline: lowest";
    Ok(vec![Figure::new(name, lowest(&ratios), Bound::Speed(1.18))])
}

/// Sustained ingest with truncations, relative to a loop of 4 MiB writes and syncs.
pub(crate) fn ingest(setup: &Setup) -> Outcome<Vec<Figure>> {
    let of = |size: u32| {
        let result = bench(setup, "ingests", &format!("--mode ingest --size {size} --secs 0.5"))?;
        let ratio = field(&result, "/ratio_to_raw_write")?;
        println!(
            "ingest {size:>5} B: {ratio} of a raw write and sync; {:.0} and {:.0} MiB/s",
            field(&result, "/mib_per_second")?.median(),
            field(&result, "/raw_mib_per_second")?.median()
        );
        let name = format!("ingest of {size} B records, of a raw write and sync");
        Ok(Figure::new(name, ratio.median(), Bound::Speed(0.83)))
    };
    [1024, 16_384].into_iter().map(of).collect()
}
