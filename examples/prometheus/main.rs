//! Exports a log's metrics to Prometheus. The service appends records and serves `/metrics`.
//! `examples/prometheus-dashboard.json` is a matching Grafana dashboard, and
//! `examples/prometheus-alerts.yml` has alert rules.
//!
//! Run `cargo run --release --features metrics --example prometheus`, and then `curl
//! http://127.0.0.1:9184/metrics`.
//!
//! A tokio service can use the exporter's own server instead (its feature `http-listener`).

use std::error::Error;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use ringwal::{Consumer, Log};

/// Latency buckets in seconds, from a fast drive's flush to a stall.
const SECONDS: [f64; 12] =
    [50e-6, 100e-6, 250e-6, 500e-6, 1e-3, 2.5e-3, 5e-3, 10e-3, 25e-3, 100e-3, 500e-3, 2.5];

/// Buckets for the records per batch.
const RECORDS: [f64; 6] = [1.0, 4.0, 16.0, 64.0, 256.0, 1024.0];

/// How often histogram samples are moved into their buckets.
const UPKEEP_EVERY: Duration = Duration::from_secs(5);

/// Limits on a request, so that one client cannot block the server or exhaust its memory.
const REQUEST_BYTES_MAX: u64 = 16 << 10;
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Records between two checkpoints.
const CHECKPOINT_EVERY: u64 = 10_000;

/// Records between two commits of the consumer.
const COMMIT_EVERY: u64 = 1000;

/// Installs the recorder. Call this first: a log reports to the recorder that is installed when the
/// log is opened.
///
/// # Errors
///
/// Fails if another recorder is installed.
fn install() -> Result<PrometheusHandle, Box<dyn Error>> {
    let builder = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), &SECONDS)?
        .set_buckets_for_metric(Matcher::Suffix("_records".to_owned()), &RECORDS)?;
    let recorder = builder.install_recorder()?;
    // The recorder keeps every histogram sample until the next scrape or upkeep. Without this
    // thread its memory would grow for as long as nothing scrapes it.
    let handle = recorder.clone();
    std::thread::spawn(move || {
        loop {
            std::thread::park_timeout(UPKEEP_EVERY);
            handle.run_upkeep();
        }
    });
    Ok(recorder)
}

/// Answers one request with the metrics of all logs.
///
/// # Errors
///
/// Fails if the client disconnects or times out.
fn answer(client: &TcpStream, recorder: &PrometheusHandle) -> std::io::Result<()> {
    client.set_read_timeout(Some(CLIENT_TIMEOUT))?;
    client.set_write_timeout(Some(CLIENT_TIMEOUT))?;
    let request = BufReader::new(client.take(REQUEST_BYTES_MAX)).lines();
    // The request headers end with an empty line.
    for line in request {
        if line?.is_empty() {
            break;
        }
    }
    let text = recorder.render();
    let head =
        "HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\nConnection: close\r\n";
    let mut client = client;
    write!(client, "{head}Content-Length: {}\r\n\r\n{text}", text.len())
}

/// Simulates the service. It truncates the log as it goes, so that disk use stays bounded.
fn append_requests(log: &Log) -> ringwal::Result<!> {
    loop {
        let seq = log.append("a request that was answered")?;
        if seq.get().is_multiple_of(CHECKPOINT_EVERY) {
            log.checkpoint_and_truncate(seq, "")?;
        }
        std::thread::park_timeout(Duration::from_millis(2)); // until the next request
    }
}

/// Simulates a downstream system. It commits its position rarely, so that it has some lag to show.
fn forward(mut consumer: Consumer) -> ringwal::Result<()> {
    while let Some(record) = consumer.next().transpose()? {
        if record.seq().get().is_multiple_of(COMMIT_EVERY) {
            consumer.commit(record.position())?;
        }
    }
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    let recorder = install()?;
    let dir = std::env::temp_dir().join(format!("ringwal-prometheus-{}", std::process::id()));
    let log = Log::open(&dir)?;
    let consumer = log.consumer("billing")?;
    std::thread::spawn(|| forward(consumer).inspect_err(|error| eprintln!("billing: {error}")));
    std::thread::spawn(move || {
        let Err(error) = append_requests(&log);
        eprintln!("appends have stopped: {error}");
    });
    let listener = TcpListener::bind("127.0.0.1:9184")?;
    println!("http://{}/metrics, until you press Ctrl-C", listener.local_addr()?);
    println!("the log is in {}", dir.display());
    for client in listener.incoming() {
        if let Err(error) = client.and_then(|client| answer(&client, &recorder)) {
            eprintln!("a client went away: {error}");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
