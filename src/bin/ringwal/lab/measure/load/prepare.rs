//! Waits for a new log to prepare its segments, so that it starts in the steady state of a log that
//! recycles segments.
//!
//! ```text
//! record 0 of thread 0 ─ active segment ─ spare ─ spare ─ ... │ threads start, warm up, ...
//! ```
//!
//! The baselines overwrite preallocated blocks, so for fairness the log gets its configured number
//! of segments. It must create any further ones during the measurement.
//!
//! 1. The first record is verified like all others, but not measured.
//! 2. The wait ends if a spare is refused. The log itself then reports the full disk.
//!
//! Threading: runs on the main thread, before the appenders start.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use ringwal::Log;

use crate::lab::measure::setting::Setting;
use crate::output::exit::Failure;

/// The time limit for one segment: 64 GiB at half a GiB per second.
const SEGMENT_WITHIN: Duration = Duration::from_secs(128);

const POLL: Duration = Duration::from_millis(1);

/// Waits until the log in `dir` has prepared its segments. It must have its first record.
pub(crate) fn prepare(setting: &Setting<'_>, (log, dir): (&Log, &Path)) -> Result<(), Failure> {
    // The active segment and the spares.
    let held = 1 + setting.prepared_segments().1 as u64;
    let (mut seen, mut since) = (0, Instant::now());
    loop {
        let metrics = log.metrics();
        if metrics.spares_refused > 0 || metrics.spares_prepared >= held {
            return Ok(());
        }
        if metrics.spares_prepared > seen {
            (seen, since) = (metrics.spares_prepared, Instant::now());
        } else if since.elapsed() > SEGMENT_WITHIN {
            // If the log has failed, `close` returns the cause.
            log.close()?;
            let what = format!(
                "{}: no segment was prepared within {} s; lower --segment-bytes",
                dir.display(),
                SEGMENT_WITHIN.as_secs()
            );
            let source = io::Error::new(io::ErrorKind::TimedOut, what);
            return Err(Failure::Setup("preparing the log", source));
        }
        setting.pause(POLL)?;
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    use crate::lab::measure::machine::Device;
    use crate::options::engine::tests::parse;
    use crate::util::signal::Stop;

    /// The result with these options, and the number of prepared segments.
    fn prepared(more: &[&str], bytes: usize, stop: &Stop) -> (Result<u64, Failure>, u64) {
        let parent = tempfile::tempdir().unwrap();
        let engine = parse(more);
        let device = Device::below(parent.path());
        let setting = Setting::new(&engine, &device, stop, Duration::ZERO);
        let dir = parent.path().join("log");
        let log = engine.prepared(&dir, setting.prepared_segments()).open().unwrap();
        let seq = log.append(vec![7; bytes]).unwrap().get();
        let prepared = prepare(&setting, (&log, &dir)).map(|()| seq);
        (prepared, log.metrics().spares_prepared)
    }

    #[test]
    fn a_log_has_all_the_segments_that_it_holds() {
        for (bytes, spares) in [(100, "1"), (100, "0"), (100, "5"), (300_000, "3")] {
            let options = ["--segment-bytes", "1MiB", "--spare-segments", spares];
            let (seq, segments) = prepared(&options, bytes, &Stop::new());
            assert_eq!((seq.unwrap(), segments), (1, 1 + spares.parse::<u64>().unwrap()));
        }
        let (seq, segments) = prepared(&["--segment-bytes", "1MiB"], 100, &Stop::new());
        assert_eq!((seq.unwrap(), segments), (1, 2), "the engine holds one by default");
    }

    #[test]
    fn prepare_replaces_the_configured_segments_with_one() {
        let (dir, stop) = (tempfile::tempdir().unwrap(), Stop::new());
        let engine = parse(&["--segment-bytes", "1MiB", "--spare-segments", "3"]);
        let device = Device::below(dir.path());
        let mut setting = Setting::new(&engine, &device, &stop, Duration::ZERO);
        setting.prepare = Some(4 << 20);
        let log = engine.prepared(dir.path(), setting.prepared_segments()).open().unwrap();
        for _ in 0..3 {
            log.append(vec![7; 1 << 20]).unwrap();
        }
        prepare(&setting, (&log, dir.path())).unwrap();
        assert_eq!((log.segments().len(), log.metrics().spares_prepared), (1, 1));
    }

    #[test]
    fn a_signal_ends_the_wait() {
        let stop = Stop::new();
        stop.stop("SIGTERM");
        let options = ["--segment-bytes", "64MiB", "--spare-segments", "16"];
        let (ended, segments) = prepared(&options, 100, &stop);
        assert_matches!(ended, Err(Failure::Stopped("SIGTERM")));
        assert!(segments < 17);
    }
}
