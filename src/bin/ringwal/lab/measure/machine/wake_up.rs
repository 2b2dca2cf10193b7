//! Measures thread wake-up latency, the part of append latency that is not due to the disk.

use std::time::{Duration, Instant};

use crossbeam_channel::bounded;

use crate::lab::measure::sample::Latencies;
use crate::lab::measure::setting::Setting;
use crate::output::exit::Failure;

/// The sleep before each wake-up. It matches the flush time of a fast disk, so the CPU enters the
/// same idle state as during an append.
const ASLEEP: Duration = Duration::from_micros(500);

/// Repeatedly wakes a sleeping thread, and records the time from the wake call until the thread
/// runs.
pub(crate) fn measure(setting: &Setting<'_>) -> Result<Latencies, Failure> {
    let (wake, woken) = bounded::<Instant>(1);
    let sleeper = std::thread::Builder::new().name("sleeper".into()).spawn(move || {
        let mut latencies = Latencies::new();
        woken.iter().for_each(|since| latencies.note(since));
        latencies
    });
    let sleeper = sleeper.map_err(|error| Failure::Setup("wake-up test thread", error))?;
    let (started, mut result) = (Instant::now(), Ok(()));
    // At least once, however busy the machine is.
    let mut wakes = 0;
    while result.is_ok() && (wakes == 0 || started.elapsed() < setting.duration) {
        wakes += 1;
        let gone = |_| Failure::Invariant("the wake-up test thread has exited".to_owned());
        result = setting.pause(ASLEEP).and_then(|()| wake.send(Instant::now()).map_err(gone));
    }
    drop(wake);
    let latencies = sleeper.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    result.map(|()| latencies)
}

#[cfg(test)]
mod tests {
    use super::*;

    use std::path::Path;

    use crate::lab::measure::machine::Device;
    use crate::options::engine::EngineArgs;
    use crate::util::signal::Stop;

    #[test]
    fn a_thread_is_woken_until_the_time_is_over_or_a_signal_comes() {
        let (engine, device, stop) =
            (EngineArgs::default(), Device::below(Path::new(".")), Stop::new());
        let setting = Setting::new(&engine, &device, &stop, Duration::from_millis(5));
        assert!(measure(&setting).unwrap().count() > 0);
        stop.stop("SIGINT");
        assert!(matches!(measure(&setting), Err(Failure::Stopped("SIGINT"))));
    }
}
