//! Measures the archive against its goals, each with its baseline in the same run:
//!
//! ```sh
//! scripts/s3-server.sh cargo bench -p ringwal-archive
//! ```
//!
//! `RINGWAL_BENCH_SECONDS` (4) is the length of each run of appends, and `RINGWAL_BENCH_MIB` (1024)
//! the size of the log that is uploaded and restored. `TMPDIR` needs six times that size.
//! `RINGWAL_BENCH_ENTRIES` (86400) is the number of small entries in the shorter of two restores.
//! A setting of 0 skips its part.

#[path = "../tests/command/server.rs"]
mod server;

/// The library's private encoders, with the modules that they need.
#[path = "../src"]
#[allow(dead_code, unused_imports, reason = "only the encoders are used")]
mod private {
    pub(crate) mod cause;
    pub(crate) mod entry;
    pub(crate) mod error;
    pub(crate) mod memory;
    pub(crate) mod pack;
}

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ringwal::{ConsumerOptions, Log, Seq, SimDisk};
use ringwal_archive::object_store::ObjectStoreExt;
use ringwal_archive::{Archive, Archiver};
use support::rng::Rng;
use tokio::runtime::Runtime;

use private::{cause, entry, error, memory, pack};
use server::{Server, fresh_prefix};

const RATE: f64 = 50_000.0;
const INTERVAL: Duration = Duration::from_secs(1);
const APPEND_ROUNDS: usize = 3;
const TRANSFER_ROUNDS: usize = 2;
const MIB: usize = 1 << 20;
/// The size of a record in the transferred log.
const RECORD_BYTES: usize = 4096;
/// The baseline moves objects of the size of a full entry, from memory and to a synced file.
const OBJECT_MIB: usize = 16;
/// The baseline's concurrent requests.
const PUTS: usize = 1;
const GETS: usize = 4;
const LATENCY: Duration = Duration::from_millis(50);

type Part = fn(&Runtime, &Server, usize);

fn main() {
    let Some(server) = Server::find("goals") else { return };
    let setting = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let runtime = Runtime::new().unwrap();
    let parts: [(Part, usize); 3] = [
        (appends, setting("RINGWAL_BENCH_SECONDS", 4)),
        (transfers, setting("RINGWAL_BENCH_MIB", 1024).next_multiple_of(OBJECT_MIB)),
        (small_entries, setting("RINGWAL_BENCH_ENTRIES", 86_400)),
    ];
    for (part, size) in parts.into_iter().filter(|it| it.1 > 0) {
        part(&runtime, &server, size);
    }
}

fn goal(text: &str, is_met: bool) {
    println!("{} {text}", if is_met { "met:   " } else { "MISSED:" });
}

fn quantile(mut values: Vec<f64>, quantile: f64) -> f64 {
    values.sort_by(f64::total_cmp);
    values[((values.len() - 1) as f64 * quantile).round() as usize]
}

/// Incompressible bytes.
fn noise(rng: &mut Rng, bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    noise.as_chunks_mut().0.fill_with(|| rng.next_u64().to_le_bytes());
    noise
}

/// Checks that a log has exactly the `count` records that [`noise`] gives for seed 1.
fn check(dir: &Path, count: usize, bytes: usize) {
    let (mut rng, mut found) = (Rng::new(1), 0);
    for record in Log::builder(dir).read_only().unwrap() {
        found += 1;
        assert!(record.unwrap().data() == noise(&mut rng, bytes), "record {found} differs");
    }
    assert_eq!(found, count);
}

/// A record's number, and when it was submitted and acknowledged.
type Ack = (Seq, Instant, Instant);

/// Submits `count` records of 128 bytes on a fixed schedule, however slowly they complete.
fn load(log: &Log, count: usize) -> Vec<Ack> {
    let (sender, acks) = mpsc::channel();
    let (started, mut rng) = (Instant::now(), Rng::new(1));
    for index in 0..count {
        while started.elapsed().as_secs_f64() * RATE < index as f64 {
            std::thread::park_timeout(Duration::from_micros(100));
        }
        let (record, sender) = (noise(&mut rng, 128), sender.clone());
        let submitted = Instant::now();
        log.submit(record).unwrap().on_done(move |seq| {
            sender.send((seq.unwrap(), submitted, Instant::now())).unwrap();
        });
    }
    drop(sender);
    log.flush().unwrap();
    acks.iter().collect()
}

/// Runs [`load`], and also returns each record's milliseconds from acknowledged to archived. It
/// polls the status, because `wait_archived` would cause an early upload.
fn load_archived(log: &Log, count: usize, archiver: &Archiver) -> (Vec<Ack>, Vec<f64>) {
    let is_loaded = AtomicBool::new(false);
    let (acks, seen) = std::thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            let mut seen = Vec::new();
            loop {
                let (is_last, status) = (is_loaded.load(Ordering::Acquire), archiver.status());
                assert!(status.stopped.is_none(), "{:?}", status.stopped);
                seen.push((status.archived_seq, Instant::now()));
                if is_last && status.archived_seq >= log.durable_seq() {
                    return seen;
                }
                std::thread::park_timeout(Duration::from_millis(5));
            }
        });
        let acks = load(log, count);
        is_loaded.store(true, Ordering::Release);
        (acks, watcher.join().unwrap())
    });
    let delay = |(seq, _, acked): &Ack| {
        let (_, archived) = seen[seen.partition_point(|(archived, _)| archived < seq)];
        (archived - *acked).as_secs_f64() * 1e3
    };
    let delays = acks.iter().map(delay).collect();
    (acks, delays)
}

fn appends(runtime: &Runtime, server: &Server, seconds: usize) {
    let count = RATE as usize * seconds;
    let (mut rates, mut tails, mut delays) = ([vec![], vec![]], [vec![], vec![]], vec![]);
    for is_archived in [false, true].repeat(APPEND_ROUNDS) {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path().join("log")).unwrap();
        let acks = if is_archived {
            let archive = Archive::new(server.client(), fresh_prefix("appends"));
            let start = archive.archiver(log.consumers()).interval(INTERVAL).start();
            let archiver = runtime.block_on(start).unwrap();
            let (acks, more) = load_archived(&log, count, &archiver);
            delays.extend(more);
            let new = dir.path().join("new");
            runtime.block_on(async {
                archive.restore().plan().await.unwrap().run(&new, |_, _| {}).await.unwrap();
                archiver.close().await.unwrap();
            });
            check(&new, count, 128);
            acks
        } else {
            load(&log, count)
        };
        let rate = count as f64 / (acks[count - 1].2 - acks[0].1).as_secs_f64();
        let p99 = quantile(acks.iter().map(|it| (it.2 - it.1).as_secs_f64() * 1e6).collect(), 0.99);
        println!("  archiver {is_archived:5}: {rate:.0} appends/s, p99 {p99:.0} us");
        rates[usize::from(is_archived)].push(rate);
        tails[usize::from(is_archived)].push(p99);
    }
    let [without, with] = rates.map(|it| quantile(it, 0.5));
    goal(&format!("{with:.0} appends/s, {without:.0} without an archiver"), with >= 0.99 * without);
    let [without, with] = tails.map(|it| quantile(it, 0.5));
    let ratio = with / without;
    goal(&format!("p99 {with:.0} us, {ratio:.2} times {without:.0} (at most 1.25)"), ratio <= 1.25);
    let (p99, most) = (quantile(delays, 0.99), INTERVAL.as_secs_f64() * 1e3 + 250.0);
    goal(&format!("acknowledged to archived, p99 {p99:.0} ms (at most {most})"), p99 <= most);
}

/// Runs the command. Returns its seconds and its peak memory in MiB, which only Linux reports.
fn command(server: &Server, dir: &Path, args: &[&str]) -> (f64, f64) {
    let started = Instant::now();
    let mut command = server.process(env!("CARGO_BIN_EXE_ringwal-archive"));
    command.args(args).current_dir(dir).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut peak = f64::NAN;
    while child.try_wait().unwrap().is_none() {
        let status = std::fs::read_to_string(format!("/proc/{}/status", child.id()));
        if let Some((_, rest)) = status.unwrap_or_default().split_once("VmHWM:") {
            peak = rest.split_whitespace().next().unwrap().parse::<f64>().unwrap() / 1024.0;
        }
        std::thread::park_timeout(Duration::from_millis(5));
    }
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    (started.elapsed().as_secs_f64(), peak)
}

fn transfers(runtime: &Runtime, server: &Server, mib: usize) {
    let (dir, count) = (tempfile::tempdir().unwrap(), mib * (MIB / RECORD_BYTES));
    let (log, mut rng) = (Log::open(dir.path().join("log")).unwrap(), Rng::new(1));
    for _ in 0..count {
        let _commit = log.submit(noise(&mut rng, RECORD_BYTES)).unwrap();
    }
    log.close().unwrap();
    let (store, object) = (server.client(), Bytes::from(noise(&mut rng, OBJECT_MIB * MIB)));
    let plain = |prefix: &str, is_put: bool| {
        let file = tempfile::tempfile_in(dir.path()).unwrap();
        let request = async |index: usize| {
            let path = format!("{prefix}/{index}").into();
            if is_put {
                store.put(&path, object.clone().into()).await.unwrap();
            } else {
                let bytes = store.get(&path).await.unwrap().bytes().await.unwrap();
                assert_eq!(bytes.len(), object.len());
                (&file).write_all(&bytes).unwrap();
            }
        };
        let (started, limit) = (Instant::now(), if is_put { PUTS } else { GETS });
        runtime.block_on(stream::iter(0..mib / OBJECT_MIB).for_each_concurrent(limit, request));
        file.sync_all().unwrap();
        started.elapsed().as_secs_f64()
    };
    // For the upload and the restore: the baseline's seconds, the command's, and its peak memory.
    let mut totals = [(0.0, 0.0, f64::NAN); 2];
    for _ in 0..TRANSFER_ROUNDS {
        let (prefix, name) = (fresh_prefix("plain"), fresh_prefix("archive"));
        let url = server.url(&name);
        let upload = ["run", "log", &url, "--once", "--name", &name];
        for (index, args) in [&upload[..], &["restore", &url, "new"]].into_iter().enumerate() {
            let baseline = plain(&prefix, index == 0);
            let (seconds, peak) = command(server, dir.path(), args);
            println!("  {:7}: {seconds:.2} s, plain requests {baseline:.2} s", args[0]);
            let total = &mut totals[index];
            *total = (total.0 + baseline, total.1 + seconds, peak.max(total.2));
        }
        check(&dir.path().join("new"), count, RECORD_BYTES);
        std::fs::remove_dir_all(dir.path().join("new")).unwrap();
    }
    for (name, (baseline, seconds, peak)) in ["upload", "restore"].into_iter().zip(totals) {
        let (rate, ratio) = ((mib * TRANSFER_ROUNDS) as f64 / seconds, baseline / seconds);
        let least = if name == "upload" { 0.5 } else { 0.6 };
        let text =
            format!("{name} {rate:.0} MiB/s, {ratio:.2} of plain requests (at least {least})");
        goal(&text, ratio >= least);
        if !peak.is_nan() {
            goal(&format!("{name} of {mib} MiB in {peak:.0} MiB (under 256)"), peak < 256.0);
        }
    }
}

/// The server through a proxy that delays every request. A request without a body is one read.
fn delayed(server: &Server) -> Server {
    let (listener, target) = (TcpListener::bind("127.0.0.1:0").unwrap(), server.address);
    let address = listener.local_addr().unwrap();
    let forward = |from: &TcpStream, to: &TcpStream, delay| {
        let [mut from, mut to] = [from, to].map(|it| it.try_clone().unwrap());
        to.set_nodelay(true).unwrap();
        std::thread::spawn(move || {
            let mut buffer = vec![0; 64 << 10];
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                std::thread::park_timeout(delay);
                let _closed = to.write_all(&buffer[..count]);
            }
            to.shutdown(Shutdown::Write)
        });
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(target).unwrap();
            forward(&client, &server, LATENCY);
            forward(&server, &client, Duration::ZERO);
        }
    });
    Server { address, ..server.clone() }
}

/// Gives the server the archive of `count` records that were uploaded one by one, as it is once the
/// originals of packed entries are deleted. An archiver would take minutes, so this encodes them.
async fn archive_one_by_one(server: &Server, prefix: &str, count: usize) {
    let (store, dir) = (server.client(), tempfile::tempdir().unwrap());
    let path = |folder: &str, number: u64| format!("{prefix}/{folder}/{number:020}").into();
    // An archiver of an empty log writes `format` and the begin entry.
    let empty = Log::open(dir.path()).unwrap();
    let archiver = Archive::new(store.clone(), prefix).archiver(empty.consumers()).start();
    drop(archiver.await.unwrap());
    let begin = store.get(&path("log", 1)).await.unwrap().bytes().await.unwrap();
    let (mut header, mut rng) = (entry::Header::decode(1, &begin).unwrap(), Rng::new(1));
    (header.reason, header.previous_begin) = (None, 1);

    let log = Log::builder("sim").segment_bytes(256 << 10).disk(&SimDisk::new(1)).open().unwrap();
    let mut feed = log.consumers().feed("archive", ConsumerOptions::new(), None).unwrap();
    let mut unpacked = vec![begin.to_vec()];
    for _ in 0..count {
        if header.number.is_multiple_of(pack::ENTRIES) {
            let slots: Vec<_> = unpacked.iter().map(|it| (it.len() as u32, 0)).collect();
            unpacked.insert(0, pack::encode_index(header.number + 1 - pack::ENTRIES, &slots));
            let bytes = std::mem::take(&mut unpacked).concat();
            store.put(&path("pack", header.number / pack::ENTRIES), bytes.into()).await.unwrap();
            feed.commit(header.last).unwrap();
            log.checkpoint_and_truncate(header.last.seq(), "").unwrap();
        }
        log.append(noise(&mut rng, 128)).unwrap();
        let batches = feed.next(Duration::ZERO).unwrap().batches.unwrap();
        (header.number, header.previous_digest) = (header.number + 1, header.digest);
        (header.after, header.last) = (header.last, batches.last());
        unpacked.push(entry::encode(&mut header, &Default::default(), &[batches]).unwrap());
    }
    for (number, bytes) in (2..=header.number).rev().zip(unpacked.into_iter().rev()) {
        store.put(&path("log", number), bytes.into()).await.unwrap();
    }
}

fn small_entries(runtime: &Runtime, server: &Server, count: usize) {
    let [(short, low), (long, high)] = [count, 10 * count].map(|count| {
        let (dir, prefix) = (tempfile::tempdir().unwrap(), fresh_prefix("small"));
        runtime.block_on(archive_one_by_one(server, &prefix, count));
        let used = command(&delayed(server), dir.path(), &["restore", &server.url(&prefix), "new"]);
        println!("  {count} entries: {:.1} s, {:.0} MiB", used.0, used.1);
        check(&dir.path().join("new"), count, 128);
        used
    });
    let text = format!("{count} small entries at {LATENCY:?} in {short:.1} s, {low:.0} MiB");
    goal(&format!("{text} (30 s for 86400)"), short <= 30.0);
    let text = format!("ten times as many in {long:.1} s, {high:.0} MiB");
    goal(&format!("{text} (ten times the time, under 256)"), long <= 10.0 * short && high < 256.0);
}
