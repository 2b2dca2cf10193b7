//! `submit(&command)?.await` in the combinators that can reorder `execute_async`.

#![allow(clippy::disallowed_methods, reason = "sleeps stand for slow work")]

use std::collections::HashMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use futures_util::stream::{self, StreamExt};
use ringwal::machine::{Durable, StateMachine};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

const PAUSE: Duration = Duration::from_millis(3);

/// Counts the commands of each client.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Counts(HashMap<u64, u64>);

impl StateMachine for Counts {
    /// The client, and a text that fills the queue.
    type Command = (u64, String);
    type Reply = u64;

    fn apply(&mut self, (client, _): &Self::Command) -> u64 {
        let count = self.0.entry(*client).or_default();
        *count += 1;
        *count
    }
}

struct Client {
    id: u64,
    counts: Durable<Counts>,
    started: AtomicU64,
}

impl Client {
    async fn call(&self) {
        let number = self.started.fetch_add(1, Relaxed) + 1;
        let command = (self.id, "x".repeat(2000));
        let reply = self.counts.submit(&command).unwrap().await.unwrap();
        assert_eq!(reply, number, "client {} is out of order", self.id);
    }

    async fn call_with_keep_alives(&self) {
        let mut call = pin!(self.call());
        while timeout(Duration::from_millis(1), &mut call).await.is_err() {}
    }

    async fn run(self) {
        let jobs = |count| stream::iter(0..count);
        let pair = |_| async { tokio::join!(self.call(), self.call()) };
        // `join_all` gives each future its own waker only if there are more than 30.
        let page = || join_all((0..40).map(|_| self.call()));
        let calls = |width| jobs(40).map(|_| self.call()).buffered(width).count();
        for _ in 0..10 {
            match self.id {
                0 => _ = jobs(40).map(|_| self.call_with_keep_alives()).buffered(16).count().await,
                1 => _ = jobs(40).map(pair).buffered(16).count().await,
                2 => _ = jobs(4).map(|_| page()).buffered(3).count().await,
                3 => _ = tokio::join!(page(), self.call()),
                _ => _ = tokio::join!(calls(16), calls(1)),
            }
        }
    }
}

/// Runs each pattern in a task, with a full queue, slow reads and snapshots.
async fn run_clients() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Durable::<Counts>::builder(dir.path()).snapshot_after_bytes(256 << 10);
    let counts = builder.batch_bytes(16 << 10).queue_bytes(32 << 10).open().unwrap();
    let (running, stopped) = mpsc::channel::<()>();
    let read = counts.clone();
    let reader = thread::spawn(move || {
        while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
            read.read(|_| thread::sleep(PAUSE)).unwrap();
        }
    });
    let clients = (0..5).map(|id| Client { id, counts: counts.clone(), started: 0.into() });
    let tasks = try_join_all(clients.map(|client| tokio::spawn(client.run())));
    timeout(Duration::from_secs(600), tasks).await.expect("a client hangs").unwrap();
    drop(running);
    reader.join().unwrap();
    counts.close().unwrap();
}

#[tokio::test]
async fn submit_keeps_the_order_in_nested_combinators_on_one_thread() {
    run_clients().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn submit_keeps_the_order_in_nested_combinators_on_several_threads() {
    run_clients().await;
}
