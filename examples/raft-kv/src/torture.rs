//! Clients that write while nodes are killed, and a check of their results.
//!
//! 1. No acknowledged write is lost: at the end, each has its key.
//! 2. Nothing is made up: each key was written by a client, with this value.
//! 3. Reads are monotonic: after a number is acknowledged or read, no read returns a lower one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rand::RngExt;
use reqwest::{Client, Response, StatusCode};
use tokio::time::{Instant, sleep};

use crate::Failure;
use crate::cluster::{Cluster, NODES};

const CLIENTS: usize = 4;
/// How long a cluster that has all its nodes may take to answer.
const PATIENCE: Duration = Duration::from_secs(60);

/// A client's numbers: the last one that it tried to write, and the last one that was acknowledged.
#[derive(Default)]
struct Writer {
    tried: AtomicU64,
    acknowledged: AtomicU64,
    reads: AtomicU64,
}

struct Clients {
    addrs: Vec<String>,
    http: Client,
    writers: Vec<Writer>,
    is_over: AtomicBool,
}

pub async fn run(duration: Duration) -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(dir.path())?;
    let clients = Arc::new(Clients {
        addrs: cluster.addrs.clone(),
        http: Client::builder().timeout(Duration::from_secs(3)).build()?,
        writers: (0..CLIENTS).map(|_| Writer::default()).collect(),
        is_over: AtomicBool::new(false),
    });
    clients.ask_until_answered("kv").await?;

    let tasks: Vec<_> = (0..CLIENTS)
        .flat_map(|id| {
            let (writer, reader) = (Arc::clone(&clients), Arc::clone(&clients));
            [
                tokio::spawn(async move { writer.write(id).await }),
                tokio::spawn(async move { reader.read(id).await }),
            ]
        })
        .collect();
    let kills = kill_nodes(&mut cluster, duration).await?;
    clients.is_over.store(true, Ordering::Relaxed);
    for task in tasks {
        task.await??;
    }
    let found = clients.ask_until_answered("kv").await?.text().await?;
    clients.compare(&serde_json::from_str(&found)?)?;
    cluster.check()?;
    let sum = |count: fn(&Writer) -> &AtomicU64| -> u64 {
        clients.writers.iter().map(|writer| count(writer).load(Ordering::Relaxed)).sum()
    };
    if sum(|writer| &writer.acknowledged) == 0 || sum(|writer| &writer.reads) == 0 {
        return Err("no write was acknowledged, or no read answered: nothing was tested".into());
    }
    println!(
        "{kills} kills, {} acknowledged writes, {} reads: nothing lost, nothing made up, no read \
         went back",
        sum(|writer| &writer.acknowledged),
        sum(|writer| &writer.reads)
    );
    Ok(())
}

/// Kills one node, a majority or all, at random moments, and starts them again.
async fn kill_nodes(cluster: &mut Cluster, duration: Duration) -> Result<usize, Failure> {
    let (started, mut kills) = (Instant::now(), 0);
    while started.elapsed() < duration {
        sleep(Duration::from_millis(rand::rng().random_range(500..4000))).await;
        cluster.check()?;
        let (first, count) =
            (rand::rng().random_range(0..NODES), rand::rng().random_range(1..=NODES));
        let killed = (first..first + count).map(|node| node % NODES);
        for node in killed.clone() {
            cluster.kill(node).await?;
            kills += 1;
        }
        sleep(Duration::from_millis(rand::rng().random_range(0..1500))).await;
        for node in killed {
            cluster.restart(node)?;
        }
    }
    Ok(kills)
}

impl Clients {
    /// Asks any node; the client follows it to the leader.
    async fn get(&self, path: &str) -> Result<Response, reqwest::Error> {
        self.http.get(self.url(path)).send().await
    }

    fn url(&self, path: &str) -> String {
        let node = rand::rng().random_range(0..self.addrs.len());
        format!("http://{}/{path}", self.addrs[node])
    }

    async fn ask_until_answered(&self, path: &str) -> Result<Response, Failure> {
        let started = Instant::now();
        loop {
            match self.get(path).await {
                Ok(answer) if answer.status().is_success() => return Ok(answer),
                _ if started.elapsed() > PATIENCE => {
                    return Err(format!("no answer from the cluster within {PATIENCE:?}").into());
                }
                _ => sleep(Duration::from_millis(50)).await,
            }
        }
    }

    /// Writes 1, 2, 3 and so on: each under a key of its own, and then as the newest.
    async fn write(&self, id: usize) -> Result<(), Failure> {
        let writer = &self.writers[id];
        for number in 1.. {
            if self.is_over.load(Ordering::Relaxed) {
                return Ok(());
            }
            writer.tried.store(number, Ordering::SeqCst);
            for path in [format!("kv/{id}-{number}"), format!("kv/newest-{id}")] {
                // Without a response the outcome is unknown, so retry the same write.
                loop {
                    let put = self.http.put(self.url(&path)).body(number.to_string());
                    if put.send().await.is_ok_and(|answer| answer.status().is_success()) {
                        break;
                    }
                    if self.is_over.load(Ordering::Relaxed) {
                        return Ok(());
                    }
                    sleep(Duration::from_millis(20)).await;
                }
            }
            writer.acknowledged.store(number, Ordering::SeqCst);
        }
        Ok(())
    }

    /// Reads a writer's newest number.
    async fn read(&self, id: usize) -> Result<(), Failure> {
        let (writer, path, mut seen) = (&self.writers[id], format!("kv/newest-{id}"), 0);
        while !self.is_over.load(Ordering::Relaxed) {
            let least = writer.acknowledged.load(Ordering::SeqCst).max(seen);
            let Ok(answer) = self.get(&path).await else { continue };
            let found = match answer.status() {
                StatusCode::NOT_FOUND => 0,
                status if status.is_success() => match answer.text().await {
                    Ok(text) => text.parse()?,
                    Err(_) => continue,
                },
                _ => {
                    sleep(Duration::from_millis(20)).await;
                    continue;
                }
            };
            if found < least {
                return Err(format!("client {id} read {found} after {least}").into());
            }
            seen = found;
            writer.reads.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Compares the cluster's contents with the acknowledged writes.
    fn compare(&self, found: &BTreeMap<String, String>) -> Result<(), Failure> {
        for (id, writer) in self.writers.iter().enumerate() {
            for number in 1..=writer.acknowledged.load(Ordering::SeqCst) {
                let key = format!("{id}-{number}");
                if found.get(&key) != Some(&number.to_string()) {
                    let value = found.get(&key);
                    return Err(format!("{key} was acknowledged and is {value:?}").into());
                }
            }
        }
        for (key, value) in found {
            let parts = key.split_once('-').and_then(|(id, number)| match id {
                "newest" => Some((number.parse::<usize>().ok()?, value.parse().ok()?)),
                id => Some((id.parse().ok()?, number.parse::<u64>().ok()?)),
            });
            let is_known = parts.is_some_and(|(id, number)| {
                let tried = self.writers.get(id).map(|writer| writer.tried.load(Ordering::SeqCst));
                value.parse() == Ok(number) && tried.is_some_and(|tried| number <= tried)
            });
            if !is_known {
                return Err(format!("nobody wrote {key} = {value}").into());
            }
        }
        Ok(())
    }
}
