//! The settings that all measurements of a run share.

use std::time::Duration;

use crossbeam_channel::RecvTimeoutError;

use crate::lab::measure::machine::Device;
use crate::lab::measure::machine::cache_drop::CacheDrop;
use crate::options::engine::EngineArgs;
use crate::output::exit::Failure;
use crate::util::signal::Stop;

#[derive(Clone, Copy)]
pub(crate) struct Setting<'a> {
    pub(crate) engine: &'a EngineArgs,
    pub(crate) device: &'a Device,
    pub(crate) stop: &'a Stop,
    pub(crate) duration: Duration,
    /// The length of a time slice in interleaved measurements.
    pub(crate) slice: Duration,
    /// The measurement of a log ends early once the log has written this many bytes.
    pub(crate) bytes_max: u64,
    pub(crate) cache_drop: CacheDrop,
    /// The value of `--prepare`: one segment of this size replaces the configured segments.
    pub(crate) prepare: Option<u64>,
}

impl<'a> Setting<'a> {
    /// A setting with a single time slice, no byte limit, and advisory cache drops.
    pub(crate) fn new(
        engine: &'a EngineArgs,
        device: &'a Device,
        stop: &'a Stop,
        duration: Duration,
    ) -> Setting<'a> {
        let (slice, cache_drop) = (Duration::MAX, CacheDrop::Advised);
        Setting {
            engine,
            device,
            stop,
            duration,
            slice,
            bytes_max: u64::MAX,
            cache_drop,
            prepare: None,
        }
    }

    /// The segment size and the number of spares of a prepared log.
    pub(crate) fn prepared_segments(&self) -> (u64, usize) {
        self.prepare.map_or(self.engine.segments(), |bytes| (bytes, 0))
    }

    /// The total size of the prepared segments.
    pub(crate) fn prepared_bytes(&self) -> u64 {
        let (bytes, spares) = self.prepared_segments();
        bytes.saturating_mul(1 + spares as u64)
    }

    /// The setting for the warm-up, which lets discards and throttling from previous work finish.
    pub(crate) fn warm_up(&self) -> Setting<'a> {
        Setting { duration: (self.duration / 4).min(WARM_UP_MAX), ..*self }
    }

    /// Waits for `time`. Returns an error as soon as a signal stops the run.
    pub(crate) fn pause(&self, time: Duration) -> Result<(), Failure> {
        match self.stop.receiver().recv_timeout(time) {
            Err(RecvTimeoutError::Timeout) => Ok(()),
            _ => Err(stopped(self.stop)),
        }
    }
}

const WARM_UP_MAX: Duration = Duration::from_millis(500);

/// Returns an error if a signal has stopped the run.
pub(crate) fn check_stop(stop: &Stop) -> Result<(), Failure> {
    if stop.is_stopped() { Err(stopped(stop)) } else { Ok(()) }
}

fn stopped(stop: &Stop) -> Failure {
    Failure::Stopped(stop.reason().unwrap_or("a signal"))
}
