//! Runs a blocking call on a thread of its own, for an async caller on any runtime. Such calls
//! sync a file, which costs more than starting a thread.

use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::task::{Poll, Waker};

use crate::error::{Error, Result};
use crate::sync::{Mutex, thread};
use crate::wakers::run_callback;

/// The result of the helper thread, and the waker of its future.
struct Call<T> {
    outcome: Option<Result<T>>,
    waker: Option<Waker>,
}

/// Runs `call` for the log in `dir`. Its argument tells whether the future was dropped, and only
/// then may it return `None`. Everything that it owns is dropped before the future completes.
pub(crate) async fn on_helper_thread<T: Send + 'static>(
    dir: PathBuf,
    call: impl FnOnce(&dyn Fn() -> bool) -> Option<Result<T>> + Send + 'static,
) -> Result<T> {
    let shared = Arc::new(Mutex::new(Call { outcome: None, waker: None }));
    let (theirs, path) = (Arc::clone(&shared), dir.clone());
    let run = move || {
        let is_dropped = || Arc::strong_count(&theirs) == 1;
        let outcome = catch_unwind(AssertUnwindSafe(|| call(&is_dropped))).unwrap_or_else(|_| {
            let source = io::Error::other("a helper thread panicked; this is a defect");
            Some(Err(Error::io("write to", path, source)))
        });
        let mut call = theirs.lock();
        call.outcome = outcome;
        let waker = call.waker.take();
        drop(call);
        run_callback(|| waker.into_iter().for_each(Waker::wake));
    };
    let started = thread::Builder::new().name("ringwal-note".to_owned()).spawn(run);
    started.map_err(|source: io::Error| Error::io("start a thread", dir, source))?;
    poll_fn(|context| {
        // Cloning a waker runs user code, so do it before taking the lock.
        let waker = context.waker().clone();
        let mut call = shared.lock();
        match call.outcome.take() {
            Some(outcome) => Poll::Ready(outcome),
            None => {
                let before = call.waker.replace(waker);
                drop(call);
                drop(before);
                Poll::Pending
            }
        }
    })
    .await
}
