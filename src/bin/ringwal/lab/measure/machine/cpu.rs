//! The CPU time of this process, and the busy loops of `--hogs`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::output::exit::Failure;
use crate::util::system::cpu_clock::CpuClock;

/// The CPU clocks of the running busy loops.
static BUSY: Mutex<Vec<CpuClock>> = Mutex::new(Vec::new());

fn busy() -> MutexGuard<'static, Vec<CpuClock>> {
    BUSY.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The CPU time of the process, excluding the busy loops.
///
/// This reads clocks instead of summing the threads in `/proc`. With a thousand threads that scan
/// takes much of a measurement, and would count CPU time for records that are not counted.
pub(super) fn cpu_time() -> Option<Duration> {
    let busy: Duration = busy().iter().map(|clock| clock.read()).sum::<Option<_>>()?;
    Some(CpuClock::of_process()?.read()?.saturating_sub(busy))
}

/// Threads that spin until this is dropped. A process has at most one such load at a time.
#[derive(Debug)]
pub(crate) struct BackgroundLoad {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl BackgroundLoad {
    pub(crate) fn start(count: u32) -> Result<BackgroundLoad, Failure> {
        let mut background = BackgroundLoad { stop: Arc::default(), threads: Vec::new() };
        for _ in 0..count {
            let stop = background.stop.clone();
            let thread = std::thread::Builder::new().name("bench-hog".into());
            let thread = thread.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
            let thread = thread.map_err(|error| Failure::Setup("busy thread", error))?;
            busy().extend(CpuClock::of_thread(&thread));
            background.threads.push(thread);
        }
        Ok(background)
    }
}

impl Drop for BackgroundLoad {
    fn drop(&mut self) {
        busy().clear();
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // The loop cannot panic.
            let _ended = thread.join();
        }
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_busy_loop_is_not_that_of_the_process() {
        let (_background, enough) = (BackgroundLoad::start(1).unwrap(), Duration::from_millis(20));
        let (process, busy) = (CpuClock::of_process().unwrap(), busy()[0]);
        let started = std::time::Instant::now();
        while busy.read().unwrap() < enough {
            assert!(started.elapsed().as_secs() < 600, "the busy loop does not run");
            std::thread::yield_now();
        }
        assert!(cpu_time().unwrap() + enough <= process.read().unwrap());
    }
}
