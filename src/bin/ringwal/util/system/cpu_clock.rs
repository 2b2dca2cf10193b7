//! The CPU time of a thread or of the process. Only Linux is asked.

pub(crate) use platform::CpuClock;

#[cfg(target_os = "linux")]
mod platform {
    use std::os::unix::thread::JoinHandleExt;
    use std::thread::JoinHandle;
    use std::time::Duration;

    /// The CPU-time clock of a thread or of the process.
    #[derive(Clone, Copy, Debug)]
    pub(crate) struct CpuClock(libc::clockid_t);

    impl CpuClock {
        pub(crate) fn of_process() -> Option<CpuClock> {
            Some(CpuClock(libc::CLOCK_PROCESS_CPUTIME_ID))
        }

        pub(crate) fn of_thread(thread: &JoinHandle<()>) -> Option<CpuClock> {
            let (thread, mut clock) = (thread.as_pthread_t() as libc::pthread_t, 0);
            // SAFETY: the handle is borrowed, so the thread is neither joined nor detached. The
            // call writes one number to a local.
            let code = unsafe { libc::pthread_getcpuclockid(thread, &raw mut clock) };
            (code == 0).then_some(CpuClock(clock))
        }

        /// `None` once its thread has ended.
        pub(crate) fn read(self) -> Option<Duration> {
            nix::time::ClockId::from_raw(self.0).now().ok().map(Duration::from)
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod platform {
    #[derive(Clone, Copy, Debug)]
    pub(crate) enum CpuClock {}

    impl CpuClock {
        pub(crate) fn of_process() -> Option<CpuClock> {
            None
        }

        pub(crate) fn of_thread(_thread: &std::thread::JoinHandle<()>) -> Option<CpuClock> {
            None
        }

        pub(crate) fn read(self) -> Option<std::time::Duration> {
            match self {}
        }
    }
}
