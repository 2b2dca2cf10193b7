//! A server whose connections pipeline their commands through snapshots.

#![allow(clippy::disallowed_methods, reason = "sleeps stand for slow work")]

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use ringwal::machine::{Durable, StateMachine};
use serde::{Deserialize, Serialize};
use tokio::time::{interval, sleep, timeout};

static POLLS: AtomicU64 = AtomicU64::new(0);

/// Counts the commands of each connection.
#[derive(Default, Serialize, Deserialize)]
struct Counts(HashMap<u64, u64>);

/// Takes as long as the clone of a large state.
impl Clone for Counts {
    fn clone(&self) -> Counts {
        std::thread::sleep(Duration::from_millis(100));
        Counts(self.0.clone())
    }
}

impl StateMachine for Counts {
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, connection: &u64) -> u64 {
        let count = self.0.entry(*connection).or_default();
        *count += 1;
        *count
    }
}

struct Connection {
    id: u64,
    counts: Durable<Counts>,
    started: AtomicU64,
    replies: Arc<AtomicU64>,
}

impl Connection {
    async fn execute(&self) {
        let number = self.started.fetch_add(1, Relaxed) + 1;
        let reply = {
            let mut command = pin!(self.counts.execute_async(&self.id));
            poll_fn(|context| {
                POLLS.fetch_add(1, Relaxed);
                command.as_mut().poll(context)
            })
            .await
            .unwrap()
        };
        assert_eq!(reply, number, "connection {} is out of order", self.id);
        self.replies.fetch_add(1, Relaxed);
    }

    /// Does not poll its commands while it sends a reply.
    async fn select(&self) {
        let mut in_flight = FuturesUnordered::new();
        let mut requests = interval(Duration::from_millis(5 + self.id % 20));
        loop {
            tokio::select! {
                Some(()) = in_flight.next() => sleep(Duration::from_millis(5)).await,
                _ = requests.tick(), if in_flight.len() < 64 => in_flight.push(self.execute()),
            }
        }
    }

    /// Runs until the test aborts it.
    async fn serve(self) {
        let commands = |count| (0..count).map(|_| self.execute());
        loop {
            match self.id {
                0..2 => _ = tokio::join!(self.execute(), self.execute(), self.execute()),
                // `join_all` polls a few futures in another way than many.
                2..4 => _ = join_all(commands(10)).await,
                4..6 => _ = join_all(commands(100)).await,
                6..8 => _ = stream::iter(commands(100)).buffered(16).count().await,
                8 => _ = join_all(commands(100).map(|it| timeout(Duration::MAX, it))).await,
                9 => _ = tokio::join!(join_all(commands(10)), join_all(commands(10))),
                10 => {
                    let mut replies = stream::iter(commands(100)).buffered(16);
                    while timeout(Duration::from_millis(1), replies.next()).await != Ok(None) {}
                }
                _ => self.select().await,
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_keeps_its_order_and_its_rate_through_snapshots() {
    let dir = tempfile::tempdir().unwrap();
    let counts = Durable::builder(dir.path()).snapshot_after_bytes(u64::MAX).open().unwrap();
    let replies = Arc::new(AtomicU64::new(0));
    let mut tasks = tokio::task::JoinSet::new();
    for id in 0..311 {
        let connection = Connection {
            id,
            counts: counts.clone(),
            started: AtomicU64::new(0),
            replies: Arc::clone(&replies),
        };
        tasks.spawn(connection.serve());
    }
    let mut polls = Vec::new();
    let mut rates = Vec::new();
    for second in 0..20 {
        if [2, 4, 6].contains(&second) {
            counts.snapshot().unwrap();
        }
        // Short waits must not leave a lasting cost either.
        for _ in 0..4 {
            if (2..7).contains(&second) {
                counts.read(|_| std::thread::sleep(Duration::from_millis(3))).unwrap();
            }
            sleep(Duration::from_millis(250)).await;
        }
        rates.push(replies.swap(0, Relaxed));
        polls.push(POLLS.swap(0, Relaxed));
    }
    assert!(tasks.try_join_next().is_none(), "a connection has failed");
    tasks.shutdown().await;
    println!("commands a second: {rates:?}; polls: {polls:?}");
    assert!(polls[12..].iter().sum::<u64>() < 10 * rates[12..].iter().sum::<u64>());
    // A jam divides the rate by up to 300, so the bound can allow for a busy machine.
    assert!(rates[7..].iter().any(|rate| rate * 4 > rates[0].max(rates[1])));
}
