//! Measures the durable bandwidth of a log, under the load of `bench --mode ingest`.

use std::path::Path;

use crate::lab::measure::ingest::{IngestCase, WIDE_WINDOW_BYTES, measure_briefly, mib_per_second};
use crate::lab::measure::scratch::remove_dir;
use crate::lab::measure::setting::Setting;
use crate::lab::probe::findings::Bandwidth;
use crate::output::exit::Failure;

/// With records this large, the disk is the limit, and not the thread that appends.
pub(crate) const LARGE_RECORD_BYTES: usize = 64 << 10;

/// Measures a new log in `dir`, and removes it.
pub(crate) fn measure(setting: &Setting<'_>, dir: &Path) -> Result<Bandwidth, Failure> {
    let case = IngestCase {
        size: LARGE_RECORD_BYTES,
        window: WIDE_WINDOW_BYTES / LARGE_RECORD_BYTES,
        retained_bytes: setting.bytes_max,
    };
    let sample = measure_briefly(setting, dir, case)?;
    remove_dir(dir)?;
    let mib_per_second = mib_per_second(&sample, case.size).expect("every slice has a record");
    Ok(Bandwidth { mib_per_second, compared: sample.records })
}
