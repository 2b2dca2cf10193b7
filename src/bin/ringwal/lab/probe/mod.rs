//! `ringwal probe`: grades a disk for typical workloads, in about 20 s.
//!
//! ```text
//! the kernel's facts ─► findings ─► verdict (pure) ─► text, JSON, a page
//! durable writes, the log itself ─►┘
//! ```
//!
//! 1. A fact that cannot be read is reported as unknown, never guessed.
//! 2. A probe uses at most [`DISK_BYTES_MAX`] in a temporary directory, which it removes even after
//!    a signal.
//! 3. Every acknowledged record is verified, as in `bench`.

mod args;
mod bandwidth;
mod findings;
mod json;
mod logs;
mod page;
mod raft;
mod several;
mod text;
mod verdict;
mod writes;

use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use ringwal::cli_support::note_change;
use ringwal::io::{QueueOptions, StdStorage, open_queue};

use crate::lab::measure::baseline::files::RawFile;
use crate::lab::measure::machine::Device;
use crate::lab::measure::machine::cpu_steal::StealMark;
use crate::lab::measure::machine::disk::Disk;
use crate::lab::measure::machine::host::Host;
use crate::lab::measure::machine::wake_up;
use crate::lab::measure::scratch::Scratch;
use crate::lab::measure::setting::Setting;
use crate::lab::probe::findings::{Findings, Io, Times};
use crate::lab::probe::several::Several;
use crate::lab::probe::verdict::Report;
use crate::lab::report::quantity::Bytes;
use crate::lab::report::result_file::ResultFile;
use crate::options::engine::EngineArgs;
use crate::output::exit::{FAILED, Failure};
use crate::output::json::exact;
use crate::output::progress::Progress;
use crate::output::stdio::{print, say_also};
use crate::util::mount::Mount;
use crate::util::signal::{Stop, stop_on_signals};
use crate::util::system::available_bytes;

pub(crate) use args::ProbeArgs;

/// The maximum disk space that a probe uses.
const DISK_BYTES_MAX: u64 = 512 << 20;
/// A measured log is full after this many bytes.
const LOG_BYTES_MAX: u64 = 128 << 20;

/// Runs the command.
pub(crate) fn run(args: &ProbeArgs) -> Result<ExitCode, Failure> {
    if let Some(only) = args.only
        && let Some(other) = args.require.iter().find(|it| it.name != only.name)
    {
        let what = format!("--only {} does not measure {other}: remove one of them", only.name);
        return Err(Failure::Request(what));
    }
    let stop = Stop::new();
    stop_on_signals(&stop).map_err(|error| Failure::Setup("signal handlers", error))?;
    // All of them first, so that a wrong path does not fail after minutes.
    args.dirs.iter().try_for_each(|dir| require_space(dir))?;
    let scratches = args.dirs.iter().map(|dir| Scratch::new(Some(dir), "probe"));
    let scratches: Vec<Scratch> = scratches.collect::<Result<_, _>>()?;
    let html = args.html.as_deref().map(ResultFile::open).transpose()?;
    note_change();
    let is_several = args.dirs.len() > 1;
    let (mut disks, mut printed) = (Vec::new(), Vec::new());
    let measured = args.dirs.iter().zip(scratches).try_for_each(|(dir, mut scratch)| {
        let findings = find(args, &stop, dir, scratch.path());
        scratch.keep_evidence(&findings);
        let findings = findings?;
        let disk = disks.push_mut(Report { verdict: verdict::judge(&findings), findings });
        if args.json {
            let object = exact(json::to_json(disk));
            let text = if is_several { format!("{object}\n") } else { format!("{object:#}\n") };
            printed.push(print(text));
        } else {
            printed.push(print(format_args!("{disk}{}", if is_several { "\n" } else { "" })));
        }
        Ok(())
    });
    // A signal or a failing disk does not discard the results of those before it.
    if let Some(first) = disks.first() {
        let several = Several { disks: &disks, missing: &args.dirs[disks.len()..] };
        if is_several && !args.json {
            printed.push(print(&several));
        }
        if let Some(file) = html {
            let page = if is_several { several.page() } else { page::page(first) };
            file.replace(&page.html()?)?;
        }
    }
    printed.into_iter().fold(measured, Result::and)?;
    let mut code = ExitCode::SUCCESS;
    for Report { findings, verdict } in &disks {
        let place = if is_several { format!(" in {}", findings.dir) } else { String::new() };
        for requirement in &args.require {
            if let Some(why) = requirement.missed_by(verdict) {
                say_also(format_args!("ringwal: {requirement} is not met{place}: {why}"));
                code = ExitCode::from(FAILED);
            }
        }
    }
    Ok(code)
}

/// Fails if the disk is known to have too little free space.
fn require_space(dir: &Path) -> Result<(), Failure> {
    match available_bytes(dir) {
        Some(available) if available < DISK_BYTES_MAX => {
            let (dir, available, needed) =
                (dir.display(), Bytes(available as f64), Bytes(DISK_BYTES_MAX as f64));
            let what = format!(
                "{dir} has {available} free, and a probe takes up to {needed}: free some space"
            );
            let error = io::Error::new(io::ErrorKind::StorageFull, what);
            Err(Failure::Setup("disk space", error))
        }
        _ => Ok(()),
    }
}

/// Collects the findings about `named`, with temporary files in `dir`.
fn find(args: &ProbeArgs, stop: &Stop, named: &Path, dir: &Path) -> Result<Findings, Failure> {
    let (engine, device) = (EngineArgs::default(), Device::below(dir));
    let share = |of: f64| Setting {
        bytes_max: LOG_BYTES_MAX,
        ..Setting::new(&engine, &device, stop, args.secs.mul_f64(of).max(Duration::from_millis(1)))
    };
    // `--only` keeps the rows with one write in flight, which show stalls and ignored syncs.
    let rest = if args.only.is_some() { BESIDE_ONLY } else { 1.0 };
    let share_of = |appenders: Option<usize>, usual: f64| match args.only {
        Some(only) if only.appenders == appenders => Some(share(ONLY_SHARE)),
        Some(_) if appenders != Some(1) => None,
        _ => Some(share(usual * rest)),
    };
    let depths = if args.only.is_some() { &writes::DEPTHS[..1] } else { &writes::DEPTHS[..] };
    let steps = writes::SIZES.len() * depths.len() + 2 + logs::LOADS.len();
    let progress = Progress::of_measurements(steps as u64);
    let steal = StealMark::now();
    let at = SystemTime::now();
    let unit = RawFile::direct_unit(&dir.join("raw-unit")).map(|unit| unit.to_string());
    let wake_up = wake_up::measure(&share(WAKE_UP_SHARE))?;
    let missing =
        || Failure::Request("wake-up latency could not be measured: raise --secs".to_owned());
    let wake_up = Times::of(&wake_up).ok_or_else(missing)?;
    let mut writes = writes::measure(&share(WRITE_SHARE * rest), depths, dir, &progress)?;
    if let Some(setting) = share_of(None, RAFT_SHARE) {
        writes.measured.push(raft::measure(&setting, dir)?);
    }
    let mut logs = Vec::new();
    for load in logs::LOADS {
        progress.add(1);
        if let Some(setting) = share_of(Some(load.0), LOG_SHARE) {
            logs.push(logs::measure(&setting, &dir.join("log"), load)?);
        }
    }
    // This comes last, because it can use up the credits that the latencies depend on.
    progress.add(1);
    let bandwidth = bandwidth::measure(&share(BANDWIDTH_SHARE * rest), &dir.join("ingest"))?;
    // Only now, because ext4 shows `fast_commit` once a sync has used it.
    let storage = Arc::new(StdStorage::new(dir));
    let (_, backend) = open_queue(storage, &QueueOptions::default(), "raw-auto")?;
    Ok(Findings {
        dir: named.display().to_string(),
        at,
        host: Host::read(),
        disk: Disk::below(dir),
        mount: Mount::of(dir),
        io: Io::new(&backend, unit),
        wake_up,
        writes: writes.measured,
        left_out: writes.left_out,
        logs,
        bandwidth,
        steal: steal.since(),
    })
}

/// The share of `--secs` for each measurement. The rest is for preparation and verification.
const WAKE_UP_SHARE: f64 = 0.015;
const WRITE_SHARE: f64 = 0.01;
const RAFT_SHARE: f64 = 0.15;
const LOG_SHARE: f64 = 0.06;
/// Reading its records back takes as long again.
const BANDWIDTH_SHARE: f64 = 0.05;
const ONLY_SHARE: f64 = 0.72;
/// With `--only`, the other rows keep this part of their shares.
const BESIDE_ONLY: f64 = 0.4;
