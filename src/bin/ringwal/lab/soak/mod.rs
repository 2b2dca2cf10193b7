//! `ringwal soak`: runs a key-value log for hours and verifies it against an in-memory oracle.
//!
//! ```text
//! generator ─► workload ─► writer, here or in a process that is killed ─► store
//!                 │                     │ replies
//!                 ▼                     ▼
//!              oracle ──── compared with every reply, and with the store after each restart
//! ```
//!
//! | folder | content |
//! |---|---|
//! | `workload` | the seeded operations, their records, and the oracle |
//! | `run` | open-close cycles, the writer (local or a child process), and the checks |
//! | `report` | the time series, resource bounds, plot, page and progress lines |
//!
//! 1. *Answers*: a get returns the last value put, or nothing after a delete. A delete finds its
//!    key. No operation fails.
//! 2. *Restarts*: after a clean close, every key and value is there, and no other.
//! 3. *Kills*: every acknowledged operation survives, synced or not, because a put survives a
//!    process crash. Of the unanswered operations, only a prefix takes effect.
//! 4. *Bounds*: memory, descriptors and segments stay within a margin of their peak in the first
//!    half of the run.
//!
//! It does not test power loss, which needs a simulated disk or a power switch.

mod args;
mod report;
mod run;
mod workload;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use crate::lab::measure::machine::facts;
use crate::lab::report::result_file::ResultFile;
use crate::lab::report::rows::printable;
use crate::lab::soak::report::lines::{output_failure, say};
use crate::lab::soak::report::time_series::TimeSeries;
use crate::lab::soak::report::{bounds, page, plot};
use crate::lab::soak::run::Run;
use crate::lab::soak::run::writer::open_store;
use crate::lab::soak::workload::Workload;
use crate::lab::soak::workload::generator::Generator;
use crate::output::exit::Failure;
use crate::output::stdio::say_also;
use crate::util::signal::{Stop, stop_on_signals};

pub(crate) use args::{SoakArgs, WriterArgs};
pub(crate) use run::child::run as run_writer;

/// Runs the command.
pub(crate) fn run(args: &SoakArgs) -> Result<ExitCode, Failure> {
    args.check_rows()?;
    let generator = Generator::new(args.files()?)?;
    let stop = Stop::new();
    stop_on_signals(&stop).map_err(|error| Failure::Setup("signal handlers", error))?;
    let seed = match args.seed {
        Some(seed) => seed,
        None => getrandom::u64()
            .map_err(|error| Failure::Setup("random seed", io::Error::other(error.to_string())))?,
    };
    let dir = create_dirs(args)?;
    let open = || {
        let html = args.html.as_deref().map(ResultFile::open).transpose()?;
        let store = open_store(&dir, &args.store)?;
        // Last, because it replaces the series of an earlier run.
        let csv = args.log_dir.join("soak.csv");
        let series = TimeSeries::create(csv.clone()).map_err(|error| Failure::Raw(csv, error))?;
        Ok::<_, Failure>((html, store, series))
    };
    let (html, store, series) = open().inspect_err(|_| {
        // The directory was created above, and would block the next run.
        let _kept = fs::remove_dir_all(&dir);
    })?;
    let backend = store.backend().clone();
    say(format_args!("soak of {} with --seed {seed}\n{backend}", printable(dir.display())));

    let workload = Workload::new(seed, generator, args.compact_every);
    let mut run = Run::new(args, &dir, &stop, (seed, workload, series));
    let cycles = run.run_cycles(store);
    let finished = finish(&mut run, &args.log_dir);
    let ended_early = stop.reason().map(|reason| format!("ended early by {reason}"));
    if let Some(line) = &ended_early {
        say(format_args!("{line}"));
    }
    let outcome = cycles.and_then(|keys| finished.map(|()| keys));
    let written = html.map_or(Ok(()), |file| {
        let shown = outcome.as_ref().map_err(ToString::to_string).copied();
        let refused = backend.refused.iter().map(ToString::to_string);
        let warnings = ended_early.into_iter().chain(backend.warnings).chain(refused).collect();
        let mut facts = facts::of(&dir);
        facts.push(("backend", format!("{}, {}", backend.kind, backend.strategy)));
        facts.push(("seed", seed.to_string()));
        file.replace(&page::page(&run.series.rows, shown, warnings, facts).html()?)
    });
    match outcome {
        Ok(keys) => {
            say(format_args!("clean: verified {keys} keys and their values"));
            fs::remove_dir_all(&dir).map_err(|error| Failure::Raw(dir, error))?;
            match output_failure() {
                Some(failure) => Err(failure),
                None => written.map(|()| ExitCode::SUCCESS),
            }
        }
        Err(failure) => {
            let dir = dir.display();
            say_also(format_args!("ringwal: the store is kept in {dir}; the seed was {seed}"));
            if let Some(unprinted) = output_failure() {
                say_also(format_args!("ringwal: {unprinted}"));
            }
            Err(failure)
        }
    }
}

/// Creates the directories of a run, and returns the new, empty directory of the store.
fn create_dirs(args: &SoakArgs) -> Result<PathBuf, Failure> {
    let dir = args.work_dir.join("store");
    for dir in [&args.log_dir, &args.work_dir] {
        fs::create_dir_all(dir).map_err(|error| Failure::Raw(dir.clone(), error))?;
    }
    fs::create_dir(&dir).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => Failure::Request(format!(
            "{}: the store of an earlier run exists, or something else with its name: use another \
             --work-dir, or if you no longer need it, remove it",
            dir.display()
        )),
        _ => Failure::Raw(dir.clone(), error),
    })?;
    Ok(dir)
}

/// Writes the last row and the plot, and checks the bounds.
fn finish(run: &mut Run<'_>, log_dir: &Path) -> Result<(), Failure> {
    run.add_row(None)?;
    let (operations, digest) = run.operations();
    say(format_args!("operations: {operations}, digest {digest}"));
    let svg = log_dir.join("soak.svg");
    let drawn = plot::draw(&svg, &run.series.rows);
    drawn.map_err(|error| Failure::Raw(svg, io::Error::other(error.to_string())))?;
    let bounds = match bounds::bounds(&run.series.rows) {
        Ok(bounds) => bounds,
        Err(reason) => {
            say(format_args!("bounds: not judged, {reason}"));
            return Ok(());
        }
    };
    bounds.iter().for_each(|bound| say(format_args!("bound: {bound}")));
    let broken = bounds.iter().filter(|bound| !bound.holds()).map(ToString::to_string);
    let broken: Vec<_> = broken.collect();
    broken.is_empty().ok_or_else(|| Failure::Invariant(broken.join("; ")))
}
