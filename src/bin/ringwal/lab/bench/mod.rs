//! `ringwal bench`: measures a log against the raw limits of its file system, and against the log
//! that one would write by hand, in one run.
//!
//! ```text
//! round 1: case 1: log, by hand and raw limits, in turns │ case 2: ... │ ... │ bandwidths
//! round 2: the same, and so on; then medians over rounds, ratios within rounds
//! age: an old log and a young one, interleaved
//! recovery: a raw read of a log's files, the log opened and read, and so on
//! ```
//!
//! 1. No figure of a log is shown unless every acknowledged record was compared after the log was
//!    reopened. One record that differs is an error, and no table is printed.
//! 2. Both sides of a ratio took short turns with each other. A baseline that several cases are
//!    compared with is shown as it was beside the first of them.
//! 3. The blocks of the baseline files are allocated before they are measured, and a log has
//!    prepared its segments: as many as it is configured to hold.
//! 4. Everything happens in a scratch directory that is removed at the end, except after a
//!    mismatch: then the log is kept for inspection.
//! 5. It uses the public API of the crate, as a service would, and no unsafe code.
//!
//! Threading: the baselines run on the main thread, appends on threads of their own, aged logs in
//! processes of their own.

mod aged;
mod args;
mod compare;
mod recovery;
mod report;
mod rounds;

use std::path::PathBuf;
use std::process::ExitCode;

use crate::lab::bench::report::results::Place;
use crate::lab::bench::report::{json, page, table};
use crate::lab::bench::rounds::{Bench, Beside};
use crate::lab::measure::machine::cache_drop::CacheDrop;
use crate::lab::measure::machine::cpu::BackgroundLoad;
use crate::lab::measure::machine::{Device, facts};
use crate::lab::measure::scratch::Scratch;
use crate::lab::measure::setting::Setting;
use crate::lab::report::result_file::ResultFile;
use crate::output::exit::Failure;
use crate::output::json::exact;
use crate::output::stdio::print;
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
    let stop = Stop::new();
    stop_on_signals(&stop).map_err(|error| Failure::Setup("signal handlers", error))?;
    let mut scratch = Scratch::new(args.dir.as_deref(), "bench")?;
    let device = Device::below(scratch.path());
    let open = |path: &Option<PathBuf>| path.as_deref().map(ResultFile::open).transpose();
    let (json, html) = (open(&args.json)?, open(&args.html)?);
    let cache_drop = CacheDrop::best(args.drop_caches);
    let (engine, duration, prepare) = (&args.engine, args.secs, args.prepare);
    let setting = Setting::new(engine, &device, &stop, duration);
    let setting = Setting { turn: args.turn(), cache_drop, prepare, ..setting };
    let beside = Beside { baselines: args.baselines, hand: args.by_hand, std: args.beside_std };
    let mut bench = Bench::new(&setting, scratch.path(), &cases, beside)?;
    let recovered_bytes = args.recovered_bytes();
    let background = BackgroundLoad::start(args.background)?;
    let measured = bench
        .measure(&cases, args.rounds)
        .and_then(|()| bench.measure_recoveries(&recoveries, (args.rounds, recovered_bytes)))
        .and_then(|()| bench.measure_ages(plans, args.rounds));
    drop(background);
    scratch.keep_evidence(&measured);
    measured?;
    let Bench { results, files, filesystem, .. } = bench;
    let place = Place {
        device: &device,
        filesystem: &filesystem,
        not_direct: files.not_direct.as_deref(),
        cache_drop,
    };
    let printed = print(table::Table { args, place: &place, results: &results });
    if json.is_some() || html.is_some() {
        let data = exact(json::to_json(args, &place, &results));
        json.map_or(Ok(()), |file| file.replace(&format!("{data:#}\n")))?;
        if let Some(file) = html {
            file.replace(&page::page(&results, &place, facts::of(scratch.path()), data).html()?)?;
        }
    }
    printed?;
    Ok(ExitCode::SUCCESS)
}
