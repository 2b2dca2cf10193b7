//! A thread that ends the pauses of tasks.
//!
//! Tokio's timer rounds up to milliseconds. That would lengthen short pauses, and wake independent
//! tasks in groups, which flatters group commit.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use tokio::sync::oneshot;

use crate::output::exit::Failure;

/// The thread ends when this is stopped or dropped.
pub(super) struct Timer(Sender<Request>);

enum Request {
    /// Drop the sender at this time, which wakes its task.
    Wake(Instant, oneshot::Sender<()>),
    Stop,
}

impl Timer {
    pub(super) fn start() -> Result<Timer, Failure> {
        let (sender, requests) = unbounded();
        let thread = thread::Builder::new().name("timer".to_owned());
        let started = thread.spawn(move || serve(&requests));
        started.map_err(|error| Failure::Setup("timer thread", error))?;
        Ok(Timer(sender))
    }

    pub(super) async fn sleep(&self, time: Duration) {
        let (wake, woken) = oneshot::channel();
        if self.0.send(Request::Wake(Instant::now() + time, wake)).is_ok() {
            let _dropped = woken.await;
        }
    }

    /// Ends all pauses at once, also future ones.
    pub(super) fn stop(&self) {
        let _or_has_stopped = self.0.send(Request::Stop);
    }
}

fn serve(requests: &Receiver<Request>) {
    let mut sleepers = BTreeMap::<Instant, Vec<_>>::new();
    loop {
        let request = match sleepers.first_key_value() {
            Some((&due, _)) if due <= Instant::now() => Err(RecvTimeoutError::Timeout),
            Some((&due, _)) => requests.recv_deadline(due),
            None => requests.recv().map_err(RecvTimeoutError::from),
        };
        match request {
            Ok(Request::Wake(due, wake)) => sleepers.entry(due).or_default().push(wake),
            Err(RecvTimeoutError::Timeout) => drop(sleepers.pop_first()),
            Ok(Request::Stop) | Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_short_pause_overtakes_a_long_one_and_stopping_ends_all() {
        const SHORT: Duration = Duration::from_millis(2);
        const LONG: Duration = Duration::from_secs(600);
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut context = Context::from_waker(Waker::noop());
        let timer = Timer::start().unwrap();
        let start = Instant::now();
        let mut long = pin!(timer.sleep(LONG));
        assert!(long.as_mut().poll(&mut context).is_pending());
        runtime.block_on(timer.sleep(SHORT));
        assert!(start.elapsed() >= SHORT && long.as_mut().poll(&mut context).is_pending());
        timer.stop();
        runtime.block_on(timer.sleep(LONG));
        runtime.block_on(long);
        assert!(start.elapsed() < LONG);
    }
}
