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
mod findings;
mod json;
mod logs;
mod page;
mod raft;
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
/// A measurement of the log ends early after this many bytes.
const LOG_BYTES_MAX: u64 = 128 << 20;

/// Runs the command.
pub(crate) fn run(args: &ProbeArgs) -> Result<ExitCode, Failure> {
    let stop = Stop::new();
    stop_on_signals(&stop).map_err(|error| Failure::Setup("signal handlers", error))?;
    require_space(&args.dir)?;
    let mut scratch = Scratch::new(Some(&args.dir), "probe")?;
    let html = args.html.as_deref().map(ResultFile::open).transpose()?;
    note_change();
    let findings = find(args, &stop, scratch.path());
    scratch.keep_evidence(&findings);
    drop(scratch);
    let findings = findings?;
    let verdict = verdict::judge(&findings);
    let printed = match args.json {
        true => print(format_args!("{:#}\n", exact(json::to_json(&findings, &verdict)))),
        false => print(text::Text { findings: &findings, verdict: &verdict }),
    };
    if let Some(file) = html {
        file.replace(&page::page(&findings, &verdict).html()?)?;
    }
    printed?;
    let mut code = ExitCode::SUCCESS;
    for requirement in &args.require {
        if let Some(why) = requirement.missed_by(&verdict) {
            say_also(format_args!("ringwal: {requirement} is not met: {why}"));
            code = ExitCode::from(FAILED);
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

/// Collects the findings, with temporary files in `dir`.
fn find(args: &ProbeArgs, stop: &Stop, dir: &Path) -> Result<Findings, Failure> {
    let (engine, device) = (EngineArgs::default(), Device::below(dir));
    let share = |of: f64| Setting {
        bytes_max: LOG_BYTES_MAX,
        ..Setting::new(&engine, &device, stop, args.secs.mul_f64(of).max(Duration::from_millis(1)))
    };
    let steps = writes::SIZES.len() * writes::DEPTHS.len() + 1 + logs::LOADS.len();
    let progress = Progress::of_measurements(steps as u64);
    let steal = StealMark::now();
    let at = SystemTime::now();
    let unit = RawFile::direct_unit(&dir.join("raw-unit")).map(|unit| unit.to_string());
    let wake_up = wake_up::measure(&share(WAKE_UP_SHARE))?;
    let missing =
        || Failure::Request("wake-up latency could not be measured: raise --secs".to_owned());
    let wake_up = Times::of(&wake_up).ok_or_else(missing)?;
    let measured = writes::measure(&share(WRITE_SHARE), dir, &progress).and_then(|mut writes| {
        writes.measured.push(raft::measure(&share(RAFT_SHARE), dir)?);
        progress.add(1);
        Ok((writes, logs::measure(&share(LOG_SHARE), dir, &progress)?))
    });
    progress.clear();
    let (writes, logs) = measured?;
    // Only now, because ext4 shows `fast_commit` once a sync has used it.
    let storage = Arc::new(StdStorage::new(dir));
    let (_, backend) = open_queue(storage, &QueueOptions::default(), "raw-auto")?;
    Ok(Findings {
        dir: args.dir.display().to_string(),
        at,
        host: Host::read(),
        disk: Disk::below(dir),
        mount: Mount::of(dir),
        io: Io::new(&backend, unit),
        wake_up,
        writes: writes.measured,
        left_out: writes.left_out,
        logs,
        steal: steal.since(),
    })
}

/// The share of `--secs` for each measurement. The rest is for preparation and verification.
const WAKE_UP_SHARE: f64 = 0.015;
const WRITE_SHARE: f64 = 0.0125;
const RAFT_SHARE: f64 = 0.15;
const LOG_SHARE: f64 = 0.075;
