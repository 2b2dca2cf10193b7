//! `ringwal bench`: compares a log with raw file I/O and with a simple baseline WAL.
//!
//! ```text
//! round 1: case 1: log, baseline WAL and raw I/O, interleaved │ case 2: ... │ ... │ bandwidth
//! round 2: the same; ratios are computed within rounds, then medians over rounds
//! ingest: sustained appends with truncation, interleaved with large raw writes
//! recovery: read the log's files raw, then open and read the log
//! age: an old log and a young one, interleaved
//! ```
//!
//! 1. Results are shown only after the log was reopened and every acknowledged record verified. A
//!    single mismatch is an error, and no table is printed.
//! 2. Both sides of a ratio run in short interleaved time slices. A raw baseline that several cases
//!    share is reported as measured with the first of them.
//! 3. In every round, both sides of a comparison of writes get new files, which the same calls
//!    allocate. A growing log is compared with a baseline WAL that starts empty.
//! 4. All files are in a scratch directory. It is removed at the end, but kept after a mismatch.
//! 5. The benchmark uses the crate's public API, as a service would, and no unsafe code.
//!
//! Threading: raw baselines run on the main thread, appenders on their own threads, and aged logs
//! in child processes.

mod aged;
mod args;
mod compare;
mod recovery;
mod report;
mod rounds;

use std::path::PathBuf;
use std::process::ExitCode;

use ringwal::cli_support::note_change;

use crate::lab::bench::report::results::Environment;
use crate::lab::bench::report::{json, page, table};
use crate::lab::bench::rounds::{Bench, Comparisons};
use crate::lab::measure::machine::cache_drop::CacheDrop;
use crate::lab::measure::machine::cpu::BackgroundLoad;
use crate::lab::measure::machine::cpu_steal::StealMark;
use crate::lab::measure::machine::{Device, facts};
use crate::lab::measure::scratch::Scratch;
use crate::lab::measure::setting::Setting;
use crate::lab::report::result_file::ResultFile;
use crate::output::exit::Failure;
use crate::output::json::exact;
use crate::output::stdio::{print, say_also};
use crate::util::signal::{Stop, stop_on_signals};

pub(crate) use args::BenchArgs;

/// Runs the command.
pub(crate) fn run(args: &BenchArgs) -> Result<ExitCode, Failure> {
    if let Some(dir) = &args.aged_log {
        return aged::run_process(args, dir);
    }
    if let Some(paths) = &args.compare {
        return compare::run(paths, args.html.as_deref());
    }
    let (cases, recoveries, plans) = (args.cases()?, args.recoveries()?, args.plans()?);
    let ingests = args.ingests()?;
    let stop = Stop::new();
    stop_on_signals(&stop).map_err(|error| Failure::Setup("signal handlers", error))?;
    let mut scratch = Scratch::new(args.dir.as_deref(), "bench")?;
    let device = Device::below(scratch.path());
    let open = |path: &Option<PathBuf>| path.as_deref().map(ResultFile::open).transpose();
    let (json, html) = (open(&args.json)?, open(&args.html)?);
    note_change();
    let cache_drop = CacheDrop::best(args.drop_caches);
    let has_cold_opens = !recoveries.is_empty() || !plans.is_empty();
    if has_cold_opens && cache_drop == CacheDrop::WholeSystem {
        say_also(
            "ringwal: this run drops the caches of the whole system, which slows other programs; \
             to drop only the log's files, use --drop-caches false",
        );
    }
    let (engine, duration, prepare) = (&args.engine, args.secs, args.prepare);
    let setting = Setting::new(engine, &device, &stop, duration);
    let setting = Setting { slice: args.slice(), cache_drop, prepare, ..setting };
    let comparisons =
        Comparisons { baselines: args.baselines, wal: args.by_hand, std: args.beside_std };
    let mut bench = Bench::new(&setting, scratch.path(), &cases, comparisons);
    let recovered_bytes = args.recovered_bytes();
    let background = BackgroundLoad::start(args.background)?;
    let steal = StealMark::now();
    let measured = bench
        .measure(&cases, args.rounds)
        .and_then(|()| bench.measure_ingests(&ingests, args.rounds))
        .and_then(|()| bench.measure_recoveries(&recoveries, (args.rounds, recovered_bytes)))
        .and_then(|()| bench.measure_ages(plans, args.rounds));
    let steal = steal.since();
    drop(background);
    scratch.keep_evidence(&measured);
    let is_partial = matches!(measured, Err(Failure::Stopped(_))) && bench.results.keep_finished();
    let stopped = if is_partial { measured } else { Ok(measured?) };
    let backend = bench.backend()?;
    let Bench { results, not_direct, .. } = bench;
    let environment = Environment {
        device: &device,
        filesystem: &backend.filesystem,
        mount_warnings: &backend.warnings,
        not_direct: not_direct.as_deref(),
        is_synced: args.engine.is_synced(),
        cache_drop,
        steal,
    };
    let printed = print(table::Table { args, environment: &environment, results: &results });
    if json.is_some() || html.is_some() {
        let data = exact(json::to_json(args, &environment, &results));
        json.map_or(Ok(()), |file| file.replace(&format!("{data:#}\n")))?;
        if let Some(file) = html {
            let page = page::page(&results, &environment, facts::of(scratch.path()), data.0);
            file.replace(&page.html()?)?;
        }
    }
    stopped.and(printed)?;
    Ok(ExitCode::SUCCESS)
}
