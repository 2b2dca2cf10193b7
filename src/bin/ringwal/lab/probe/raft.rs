//! Measures the writes of etcd's log, as the fio job for etcd does: small, buffered writes to a
//! preallocated file, each followed by `fdatasync`.
//!
//! The first write to each block also commits the file system's journal, so these syncs are slower
//! than those of a prepared file. At the end of its file, the job therefore takes a new one.

use std::fs;
use std::path::Path;
use std::time::Instant;

use crate::lab::measure::baseline::files::{RawFile, write_all_at};
use crate::lab::measure::machine::Mark;
use crate::lab::measure::records::content::fill;
use crate::lab::measure::sample::{Latencies, Sample};
use crate::lab::measure::scratch::remove_dir;
use crate::lab::measure::setting::{Setting, check_stop};
use crate::lab::probe::findings::{DurableWrites, Files, Job, Method, Times};
use crate::lab::probe::writes::row;
use crate::output::exit::Failure;

pub(crate) const JOB: Job =
    Job { files: Files::Preallocated, method: Method::Cached, size: 2300, depth: 1 };

const FILE_BYTES: u64 = 64 << 20;

/// Runs the job in a temporary directory under `dir`.
pub(crate) fn measure(setting: &Setting<'_>, dir: &Path) -> Result<DurableWrites, Failure> {
    let (mut sample, mut syncs) = (Sample::empty(), Latencies::new());
    while sample.spent.elapsed < setting.duration {
        let duration = setting.duration - sample.spent.elapsed;
        sample.add(fill_file(&Setting { duration, ..*setting }, &dir.join("raft"), &mut syncs)?);
    }
    Ok(DurableWrites { sync: Times::of(&syncs), ..row(setting, JOB, &sample) })
}

fn fill_file(setting: &Setting<'_>, dir: &Path, syncs: &mut Latencies) -> Result<Sample, Failure> {
    fs::create_dir(dir).map_err(|error| Failure::Raw(dir.to_path_buf(), error))?;
    let raw = RawFile::unwritten(dir.join("raw-buffered"), FILE_BYTES)?;
    let failed = |error| Failure::Raw(raw.path.clone(), error);
    let mut buf = [0; JOB.size];
    fill(&mut buf, 0);
    let mut latencies = Latencies::new();
    let mark = Mark::now(setting.device);
    for at in (0..=FILE_BYTES - JOB.size as u64).step_by(JOB.size) {
        check_stop(setting.stop)?;
        let started = Instant::now();
        write_all_at(&raw.file, &buf, at).map_err(failed)?;
        let written = Instant::now();
        raw.file.sync_data().map_err(failed)?;
        syncs.note(written);
        latencies.note(started);
        if mark.elapsed() >= setting.duration {
            break;
        }
    }
    let spent = mark.spent(setting.device, mark.elapsed());
    let writes = latencies.count();
    drop(raw);
    remove_dir(dir)?;
    Ok(Sample { records: writes, writes, latencies, spent, ..Sample::empty() })
}
