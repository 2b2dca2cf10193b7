//! The exported metrics match [`Log::metrics`] and the dashboard.

#![allow(clippy::unwrap_used, reason = "the helpers of a test file are tests")]

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use metrics_exporter_prometheus::PrometheusHandle;
use ringwal::{Durability, Log, Seq, Strategy};

/// Requests `/metrics` as Prometheus does.
fn scrape(recorder: &PrometheusHandle) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    client.write_all(b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
    super::answer(&listener.accept().unwrap().0, recorder).unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.1 200 OK"), "{head}");
    body.to_owned()
}

/// The values of one log, by name; for a histogram the name ends in `_sum` or `_count`.
fn values(scraped: &str, dir: &str) -> BTreeMap<String, f64> {
    let lines = scraped.lines().filter(|line| !line.starts_with('#') && line.contains(dir));
    let value = |line: &str| {
        let (series, value) = line.rsplit_once(' ')?;
        let name = series.split('{').next()?;
        (!series.contains("le=")).then(|| (name.to_owned(), value.parse().unwrap()))
    };
    lines.filter_map(value).collect()
}

#[test]
fn what_prometheus_scrapes_is_what_the_log_says_and_the_dashboard_uses_it() {
    let recorder = super::install().unwrap();
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("log");
    let strategy = Some(Strategy::WriteThenSync);
    let log = Log::builder(&dir).segment_bytes(65_536).strategy(strategy).open().unwrap();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                (0..50).for_each(|_| {
                    log.append([7; 1000]).unwrap();
                })
            });
        }
    });
    log.at(Durability::Written).append("last").unwrap();
    log.checkpoint(Seq::new(100), "").unwrap();
    drop(log.consumer("billing").unwrap());
    log.close().unwrap();

    let (scraped, metrics) = (scrape(&recorder), log.metrics());
    let found = values(&scraped, dir.to_str().unwrap());
    for (name, expected) in [
        ("ringwal_records_total", metrics.records),
        ("ringwal_record_bytes_total", metrics.record_bytes),
        ("ringwal_batches_total", metrics.batches),
        ("ringwal_inline_batches_total", metrics.inline_batches),
        ("ringwal_linked_batches_total", metrics.linked_batches),
        ("ringwal_synced_batches_total", metrics.synced_batches),
        ("ringwal_separate_syncs_total", metrics.separate_syncs),
        ("ringwal_written_bytes_total", metrics.written_bytes),
        ("ringwal_padding_bytes_total", metrics.padding_bytes),
        ("ringwal_zero_bytes_total", metrics.zero_bytes),
        ("ringwal_rotations_total", metrics.rotations),
        ("ringwal_spares_prepared_total", metrics.spares_prepared),
        ("ringwal_slow_commits_total", metrics.slow_batches),
        ("ringwal_failures_total", 0),
        ("ringwal_poisoned", 0),
        ("ringwal_stalled_seconds", 0),
        ("ringwal_durable_seq", 201),
        ("ringwal_written_seq", 201),
        ("ringwal_appended_seq", 201),
        ("ringwal_in_flight_batches", 0),
        ("ringwal_queued_bytes", 0),
        ("ringwal_batch_records_count", metrics.batch_records.count()),
        ("ringwal_batch_records_sum", metrics.batch_records.sum()),
        ("ringwal_queue_seconds_count", metrics.queue_micros.count()),
        ("ringwal_commit_seconds_count", metrics.commit_micros.count()),
        ("ringwal_write_seconds_count", metrics.write_micros.count()),
        ("ringwal_sync_seconds_count", metrics.sync_micros.count()),
        ("ringwal_wake_seconds_count", metrics.wake_micros.count()),
    ] {
        assert_eq!(found.get(name), Some(&(expected as f64)), "{name}\n{scraped}");
    }
    let seconds = metrics.commit_micros.sum() as f64 / 1e6;
    assert!((found["ringwal_commit_seconds_sum"] - seconds).abs() < 1e-6);

    // Counters continue after the log is reopened.
    let log = Log::open(&dir).unwrap();
    log.append("again").unwrap();
    log.close().unwrap();
    let records = values(&scrape(&recorder), dir.to_str().unwrap())["ringwal_records_total"];
    assert_eq!(records, metrics.records as f64 + 1.0);

    // Opening has also exported the lag of the consumer.
    assert_dashboard_shows(&scrape(&recorder));
}

/// The Grafana units that fit a query's result.
fn units_of(query: &str) -> &'static [&'static str] {
    let is_rate = query.starts_with("rate(") && !query.contains(" / ");
    match query {
        _ if query.starts_with("histogram_quantile(") && query.contains("_seconds_") => &["s"],
        _ if query.starts_with("60 * rate(") => &["opm"],
        _ if is_rate && query.contains("_bytes_total") => &["Bps"],
        _ if is_rate => &["ops"],
        _ if query.contains("_seconds{") => &["s"],
        _ if query.contains("_bytes{") => &["bytes"],
        _ if query.contains("_ratio{") => &["percentunit"],
        _ => &["none", "short"],
    }
}

/// Asserts that the dashboard uses only exported metrics, and uses most of them.
fn assert_dashboard_shows(scraped: &str) {
    let dashboard = include_str!("../prometheus-dashboard.json");
    let dashboard: serde_json::Value = serde_json::from_str(dashboard).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let served: BTreeSet<&str> =
        scraped.lines().filter_map(|line| line.split(['{', ' ']).next()).collect();
    let mut shown = BTreeSet::new();
    for panel in panels.iter().filter(|panel| panel["type"] != "row") {
        assert!(panel["title"].is_string() && panel["gridPos"]["w"].is_u64(), "{panel}");
        let unit = panel["fieldConfig"]["defaults"]["unit"].as_str().unwrap();
        for target in panel["targets"].as_array().unwrap() {
            let query = target["expr"].as_str().unwrap();
            assert!(units_of(query).contains(&unit), "{unit} for {query}");
            let words = query.split(|c: char| !(c.is_alphanumeric() || c == '_'));
            for name in words.filter(|word| word.starts_with("ringwal_")) {
                assert!(served.contains(name), "{name} in {query}");
                shown.insert(name.to_owned());
            }
        }
    }
    assert!(shown.len() > 15, "{shown:?}");
}

#[cfg(feature = "sim")]
#[test]
fn every_way_to_poison_a_log_counts_as_one_failure_and_leaves_nothing_in_flight() {
    use metrics_exporter_prometheus::PrometheusBuilder;
    use ringwal::{Error, SimDisk, SimFault};

    type Call = fn(&Log) -> ringwal::Result<()>;
    let calls: [(&str, Call); 7] = [
        ("append", |log| log.append("three").map(drop)),
        ("rotate", |log| log.rotate()),
        ("checkpoint", |log| log.checkpoint(Seq::FIRST, "")),
        ("checkpoint_and_truncate", |log| log.checkpoint_and_truncate(Seq::FIRST, "").map(drop)),
        ("truncate_before", |log| log.truncate_before(Seq::new(2)).map(drop)),
        ("truncate_after", |log| log.truncate_after(Seq::FIRST)),
        ("restart_at", |log| log.restart_at(Seq::new(9), "")),
    ];
    for (name, call) in calls {
        let mut poisoned = 0;
        for nth in 0..16 {
            let (recorder, disk) = (PrometheusBuilder::new().build_recorder(), SimDisk::new(1));
            let open = || Log::builder("sim").segment_bytes(16_384).disk(&disk).open().unwrap();
            let log = metrics::with_local_recorder(&recorder, open);
            log.append("one").and_then(|_| log.rotate()).and_then(|()| log.append("two")).unwrap();
            support::repeat_while(|| log.step());
            disk.fail_at(nth, SimFault::Errno(5));
            let is_poisoned = matches!(call(&log), Err(Error::Poisoned(_)));
            poisoned += u32::from(is_poisoned);
            let value = |name: &str| values(&recorder.handle().render(), "sim")[name];
            if is_poisoned {
                assert_eq!(value("ringwal_failures_total"), 1.0, "{name}, call {nth}");
                assert_eq!(value("ringwal_poisoned"), 1.0, "{name}, call {nth}");
            }
            support::repeat_while(|| log.step());
            assert_eq!(value("ringwal_appended_seq"), log.appended_seq().get() as f64, "{name}");
            assert_eq!(value("ringwal_durable_seq"), log.durable_seq().get() as f64, "{name}");
            assert_eq!(value("ringwal_in_flight_batches") + value("ringwal_queued_bytes"), 0.0);
            let _may_fail = log.close();
            assert!(value("ringwal_failures_total") <= 1.0, "{name}, call {nth}");
            assert_eq!(value("ringwal_spares"), 0.0, "{name}, call {nth}");
        }
        assert!(poisoned > 0, "{name}");
    }
}
