//! Threads that submit under a lock, and tasks that reserve all the capacity before they take it.
//!
//! A model has no stall detector, so a waiter that depends on an unpolled task is a deadlock.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use shuttle::future::block_on;

use super::{rarely, roll, sample_schedules};
use crate::engine::Log;
use crate::engine::tests::model_check::open;
use crate::io::SimDisk;
use crate::seq::Seq;
use crate::sync::{Mutex, thread};

struct Service {
    log: Log,
    /// The last record that was submitted.
    state: Mutex<Seq>,
}

#[test]
fn threads_and_tasks_that_share_a_lock_never_deadlock() {
    sample_schedules("shared_lock", run);
}

/// A small record, a large one, or one that exceeds the queue.
fn record() -> Vec<u8> {
    vec![7; [8, 8, 1900, 9000][roll(4) as usize]]
}

impl Service {
    fn submit_under_lock(&self, submit: impl FnOnce() -> Seq) -> Seq {
        let mut state = self.state.lock();
        let seq = submit();
        assert_eq!(seq, state.next());
        *state = seq;
        seq
    }

    fn thread(&self) {
        for _ in 0..2 {
            let seq = self.submit_under_lock(|| self.log.submit(record()).unwrap().seq());
            if rarely(2) {
                self.log.wait_durable(seq).unwrap();
            }
        }
    }

    /// A task that holds an async mutex while it waits. It has its executor to itself.
    fn task_without_permit(&self) {
        self.submit_under_lock(|| block_on(self.log.submit_async(record())).unwrap().seq());
    }

    async fn task_with_permit(&self) {
        let record = record();
        let permit = self.log.reserve(record.len()).await.unwrap();
        let seq = self.submit_under_lock(|| permit.submit(record).unwrap().seq());
        self.log.wait_durable_async(seq).await.unwrap();
    }

    /// Runs `count` tasks on this thread, so one that waits for the lock blocks the others.
    fn executor(&self, count: u64) {
        let mut tasks: Vec<_> = (0..count).map(|_| Box::pin(self.task_with_permit())).collect();
        block_on(poll_fn(|context| {
            tasks.retain_mut(|task| task.as_mut().poll(context).is_pending());
            if tasks.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        }));
    }
}

fn run() {
    // One or two permits take all the capacity.
    let builder = Log::builder("model_check").batch_bytes(4096).queue_bytes(4096 << roll(2));
    let builder = builder.segment_bytes(1 << 20).inline(!rarely(3)).note_after(None);
    let log = open(builder, &SimDisk::new(roll(u64::MAX))).unwrap();
    let service = Arc::new(Service { log, state: Mutex::new(Seq::NONE) });
    let callers: [fn(&Service); 5] = [
        Service::thread,
        |service| service.executor(1 + roll(3)),
        |service| service.executor(1 + roll(3)),
        Service::thread,
        Service::task_without_permit,
    ];
    let spawn = |caller: &fn(&Service)| {
        let (service, caller) = (Arc::clone(&service), *caller);
        thread::spawn(move || caller(&service))
    };
    let threads: Vec<_> = callers[..3 + roll(3) as usize].iter().map(spawn).collect();
    threads.into_iter().for_each(|thread| thread.join().unwrap());
    assert_eq!(service.log.flush().unwrap(), *service.state.lock());
    service.log.close().unwrap();
}
