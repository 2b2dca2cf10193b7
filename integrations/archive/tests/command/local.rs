//! Each command on a `file://` archive.

#[cfg(target_os = "linux")]
mod users;

use std::fs;
use std::time::Duration;

use ringwal::kv::DataWal;
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Log, Seq};
use serde_json::json;

use crate::fixture::{Fixture, Running, records};

#[test]
fn a_deleted_log_is_restored_as_the_readme_shows() {
    let it = Fixture::local();
    it.append("log", 1..=10);
    assert!(it.exits(0, "run log URL --once").0.contains("archived up to record 10"));
    fs::remove_dir_all(it.path("log")).unwrap();
    assert!(it.exits(0, "status URL").0.contains("without --log"));
    assert!(it.exits(0, "verify URL").0.contains("10 records"));
    assert!(it.exits(0, "restore URL log").0.contains("restored 10 records"));
    assert_eq!(it.contents("log"), records(1..=10));
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        assert_eq!(fs::metadata(it.path("archive")).unwrap().permissions().mode() & 0o777, 0o700);
    }
}

#[test]
fn a_restore_ends_at_the_given_record_or_time() {
    let it = Fixture::archived();
    let planned = it.json("restore URL new --to-seq 4 --dry-run");
    assert_eq!((&planned["last_seq"], &planned["dry_run"]), (&json!(4), &json!(true)));
    assert!(!it.path("new").exists());
    it.json("restore URL new --to-seq 4");
    assert_eq!(it.contents("new"), records(1..=4));

    // A time exceeds 2^53, so it is a string.
    let nanos = planned["last_time_nanos"].as_str().unwrap();
    let (seconds, fraction) = nanos.split_at(nanos.len() - 9);
    it.json(&format!("restore URL timed --to-time @{seconds}.{fraction}"));
    assert_eq!(it.contents("timed"), records(1..=4));
}

#[test]
fn an_event_log_is_named_by_its_base_directory() {
    let it = Fixture::local();
    let config = |name| WalConfig {
        dir: it.path(name),
        segment_size: 1 << 20,
        batch_size: 100,
        batch_timeout: Duration::ZERO,
        dedup_window: Duration::from_secs(60),
    };
    let event = SignalEvent { entity_id: 7, signal_type: 1, weight: 0.5, timestamp_nanos: 99 };
    let (wal, ..) = WalHandle::open(config("log")).unwrap();
    wal.append(event).unwrap();
    wal.shutdown().unwrap();
    it.json("run log URL --once");
    assert_eq!(it.json("status URL")["kind"], "events");
    it.json("restore URL new");
    assert_eq!(WalHandle::open(config("new")).unwrap().1, [event]);
    Running::start(&mut it.command("restore URL standby --follow")).wait_for("record 1");
    assert_eq!(it.contents("standby/wal").len(), 1);
}

#[test]
fn a_key_value_store_is_restored_with_its_keys() {
    let it = Fixture::local();
    let store = DataWal::open(it.path("log")).unwrap();
    store.put("apple", "green").unwrap();
    store.close().unwrap();
    it.json("run log URL --once");
    it.json("restore URL new");
    assert_eq!(DataWal::open(it.path("new")).unwrap().get("apple").unwrap().unwrap(), b"green");
}

#[test]
fn streams_are_restored_with_their_entries() {
    let it = Fixture::local();
    let streams = Streams::open(it.path("log")).unwrap();
    let index = streams.stream("orders").unwrap().append("one").unwrap();
    streams.close().unwrap();
    it.json("run log URL --once");
    it.json("restore URL new");
    let restored = Streams::open(it.path("new")).unwrap();
    assert_eq!(restored.find("orders").unwrap().range().unwrap(), index..index + 1);
}

#[test]
fn the_runbook_moves_an_archive_to_a_new_machine() {
    let it = Fixture::archived();
    let mut old = Running::start(&mut it.command("run log URL --interval 0 --json"));
    old.wait_for("started");
    assert_eq!(it.json("fence URL")["archived_seq"], 10);
    assert_eq!(it.json_of(1, "status URL")["fenced"], true);
    it.append("log", 100..=100);
    old.wait_for("\"stopped\"");
    assert_eq!(old.child.wait().unwrap().code(), Some(1));

    it.json("restore URL new");
    it.append("new", 11..=12);
    assert!(it.exits(2, "run new URL --once").1.contains("--take-over"));
    assert_eq!(it.json("run new URL --once --take-over")["archived_seq"], 12);
    assert_eq!(it.json("status URL")["ok"], true);
    it.json("restore URL newest");
    assert_eq!(it.contents("newest"), records(1..=12));
}

#[test]
fn truncated_records_stay_on_the_old_timeline() {
    let it = Fixture::archived();
    let old = it.json("restore URL new --dry-run")["timeline"].clone();
    Log::open(it.path("log")).unwrap().truncate_after(Seq::new(5)).unwrap();
    it.append("log", 20..=21);
    assert!(it.exits(0, "run log URL --once --json").0.contains("\"notice\""));
    it.json("restore URL new");
    assert_eq!(it.contents("new"), [records(1..=5), records(20..=21)].concat());
    it.json(&format!("restore URL old --timeline {old}"));
    assert_eq!(it.contents("old"), records(1..=10));
}

#[test]
fn status_fails_for_a_stopped_archiver_and_for_lag() {
    let it = Fixture::archived();
    assert_eq!(it.json_of(1, "status URL --log log")["running"], false);
    assert!(it.exits(1, "status URL --max-lag 0").0.contains("newest entry"));

    let mut run = Running::start(&mut it.command("run log URL --interval 1h --json"));
    run.wait_for("started");
    let status = it.json("status URL --log log --max-lag 1h --metrics-file status.prom");
    assert_eq!((&status["running"], &status["lag_records"]), (&json!(true), &json!(0)));
    let metrics = || fs::read_to_string(it.path("status.prom")).unwrap();
    let healthy = format!("\nringwal_archive_status_healthy{{archive=\"{}\"}} 1\n", it.url);
    assert!(metrics().contains(&healthy));

    drop(run);
    it.append("log", 11..=12);
    let status = it.json_of(1, "status URL --log log --max-lag 0");
    assert_eq!(status["lag_records"], 2);
    assert!(status["problems"].to_string().contains("--max-lag"), "{status}");
    let status = it.json_of(2, "status URL-missing --metrics-file status.prom");
    assert!(status["ok"] == false && status["problems"][0].is_string(), "{status}");
    let failed = format!("\nringwal_archive_status_healthy{{archive=\"{}-missing\"}} 0\n", it.url);
    assert!(metrics().ends_with(&failed));
}

#[test]
fn status_fails_for_an_archive_without_records() {
    let it = Fixture::archived();
    drop(Log::open(it.path("empty")).unwrap());
    it.exits(0, "run empty URL-empty --once");
    assert!(it.exits(1, "status URL-empty").0.contains("no record is archived"));
}

#[test]
fn status_fails_for_a_gap_until_it_is_accepted() {
    let it = Fixture::archived();
    let log = Log::builder(it.path("log")).segment_bytes(16 << 10).open().unwrap();
    log.consumers().remove("archive").unwrap();
    while log.first_seq().get() < 12 {
        assert!(log.durable_seq().get() < 1000, "nothing is truncated");
        let last = log.append(vec![7; 100_000]).unwrap();
        log.checkpoint(last, "").unwrap();
        log.truncate_before(last).unwrap();
    }
    let first = log.first_seq().get();
    log.close().unwrap();
    assert_eq!(it.json("run log URL --once")["gaps"], 1);
    let status = it.json_of(1, "status URL");
    let timeline = &status["timelines"][1];
    assert_eq!(timeline["missing"], json!({ "first_seq": 11, "last_seq": first - 1 }));
    let number = timeline["number"].as_u64().unwrap();
    it.exits(1, &format!("status URL --accept-gaps {}", number - 1));
    it.exits(0, &format!("status URL --accept-gaps {number}"));
}

#[test]
fn prune_keeps_what_a_restore_needs() {
    let it = Fixture::archived();
    assert_eq!(it.json("prune URL --keep 30d")["executed"], false);
    assert_eq!(it.json("prune URL --keep 1h --execute")["entries"], 0);
    it.json("restore URL new");
    assert_eq!(it.contents("new"), records(1..=10));
}

#[test]
fn the_readme_lists_every_metric() {
    let it = Fixture::archived();
    it.json("run log URL --once --metrics-file run.prom");
    it.exits(1, "status URL --log log --metrics-file status.prom");
    for (file, prefix) in [("run", "ringwal_archive_"), ("status", "ringwal_archive_status_")] {
        let text = fs::read_to_string(it.path(&format!("{file}.prom"))).unwrap();
        let label = format!("{{archive=\"{}\"}} ", it.url);
        assert!(text.contains(&format!("\n{prefix}archived_seq{label}10\n")), "{text}");
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let name = line.strip_prefix(prefix).unwrap().split_once(&label).unwrap().0;
            assert!(!text.contains(&format!("# HELP {prefix}{name} \n")), "{name} has no help");
            assert!(include_str!("../../README.md").contains(&format!("`{name}`")), "{line}");
        }
    }
}

#[test]
fn a_closed_output_does_not_change_the_exit_code() {
    let it = Fixture::archived();
    for (line, code) in [("--help", 0), ("run log URL --once", 0), ("status URL --log log", 1)] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let status = it.command(line).stdout(writer.try_clone().unwrap()).stderr(writer).status();
        assert_eq!(status.unwrap().code(), Some(code), "{line}");
    }
}

#[test]
fn run_names_the_files_that_it_does_not_archive() {
    let it = Fixture::archived();
    Log::builder(it.path("log")).shard(ringwal::replication::ShardId::new(3)).open().unwrap();
    assert!(it.exits(2, "run log URL --once").1.contains("run it for each, with --shard N"));
    assert!(!it.exits(0, "run log URL --once --shard 0").1.contains("left out"));
    fs::write(it.path("log/snapshot"), "").unwrap();
    for line in ["run log URL --once --shard 0", "run log URL --once --shard 0 --json"] {
        let (out, err) = it.exits(0, line);
        assert!(err.contains("left out") && !out.contains("left out"), "{out}{err}");
        assert_eq!(err.matches("snapshot").count(), 1, "{err}");
    }
}

#[cfg(unix)]
#[tokio::test]
async fn an_archiver_gives_notice_of_a_file_that_appears_later() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    let (sender, notices) = std::sync::mpsc::channel();
    let store = std::sync::Arc::new(object_store::memory::InMemory::new());
    let archive = ringwal_archive::Archive::new(store, "orders");
    let archive = archive.on_notice(move |text| drop(sender.send(text.to_owned())));
    let archiver = archive.archiver(log.consumers()).start().await.unwrap();
    assert!(notices.try_recv().is_err());
    fs::write(dir.path().join("a\nb"), "").unwrap();
    log.checkpoint(log.append("one").unwrap(), "a\nb").unwrap();
    let notice = notices.recv_timeout(Duration::from_mins(10)).unwrap();
    assert!(notice.starts_with("left out") && notice.ends_with(r#"a\nb""#), "{notice}");
    archiver.close().await.unwrap();
    assert!(notices.try_recv().is_err());
}

#[test]
#[cfg(unix)]
fn a_restored_log_and_a_standby_are_private() {
    use std::os::unix::fs::PermissionsExt;

    let events = Fixture::local();
    let config = WalConfig { dir: events.path("log"), ..WalConfig::default() };
    WalHandle::open(config).unwrap().0.shutdown().unwrap();
    events.json("run log URL --once");
    for it in [Fixture::archived(), events] {
        let mode = |name| it.path(name).metadata().unwrap().permissions().mode() & 0o777;
        std::fs::create_dir(it.path("prepared")).unwrap();
        std::fs::set_permissions(it.path("prepared"), PermissionsExt::from_mode(0o750)).unwrap();
        it.json("restore URL new");
        it.json("restore URL prepared");
        Running::start(&mut it.command("restore URL standby --follow")).wait_for("caught up");
        assert_eq!(["new", "standby", "prepared"].map(mode), [0o700, 0o700, 0o750]);
    }
}

#[test]
#[cfg(unix)]
fn a_directory_that_admits_every_user_is_closed_unless_it_is_in_use() {
    use std::os::unix::fs::PermissionsExt;

    let it = Fixture::local();
    let mode = |name: &str| it.path(name).metadata().unwrap().permissions().mode() & 0o777;
    let prepare = |name: &str, mode| {
        fs::create_dir_all(it.path(name)).unwrap();
        fs::set_permissions(it.path(name), PermissionsExt::from_mode(mode)).unwrap();
    };
    let check = |name: &str, before, line: &str, after| {
        prepare(name, before);
        let (_, said) = it.exits(0, line);
        assert_eq!(mode(name), after, "{line}");
        assert_eq!(said.contains("to other users"), before != after, "{line}: {said}");
    };
    prepare("log", 0o700);
    it.append("log", 1..=3);
    check("archive", 0o755, "run log URL --once", 0o700);
    check("archive", 0o755, "run log URL --once", 0o755);
    check("archive-group", 0o775, "run log URL-group --once --name group", 0o770);
    check("new", 0o755, "restore URL new", 0o700);
    check("shared", 0o750, "restore URL shared", 0o750);
    check("replaced", 0o755, "restore URL replaced --replace", 0o700);
    let state_mode = mode("replaced/state");
    check("replaced", 0o755, "restore URL replaced --replace", 0o755);
    assert_eq!(mode("replaced/state"), state_mode);

    prepare("archive-home", 0o755);
    fs::write(it.path("archive-home/notes"), "mine").unwrap();
    it.exits(2, "run log URL-home --once --name home");
    assert_eq!(mode("archive-home"), 0o755);
}

#[test]
fn status_gives_the_first_record_to_which_a_restore_succeeds() {
    let it = Fixture::local();
    let log = ringwal::Log::open(it.path("log")).unwrap();
    for _ in 0..4 {
        let mut batch = ringwal::Batch::new();
        (0..10).for_each(|_| _ = batch.push("record").unwrap());
        log.append(&batch).unwrap();
        log.rotate().unwrap();
    }
    // No restore may end before the checkpoint, which is inside the batch of records 21 to 30.
    log.checkpoint(ringwal::Seq::new(25), "").unwrap();
    log.truncate_before(ringwal::Seq::new(11)).unwrap();
    log.close().unwrap();
    drop(log);
    it.json("run log URL --once");
    let log = ringwal::Log::open(it.path("log")).unwrap();
    log.append("cut").unwrap();
    log.close().unwrap();
    drop(log);
    it.json("run log URL --once");
    ringwal::Log::open(it.path("log")).unwrap().truncate_after(ringwal::Seq::new(40)).unwrap();
    it.append("log", 41..=42);
    it.json("run log URL --once");

    let status = it.json("status URL");
    for number in [1, 2] {
        assert_eq!(status["timelines"][number - 1]["restorable_from_seq"], 30, "{status}");
        let restore = format!("restore URL new --dry-run --timeline {number} --to-seq");
        assert_eq!(it.json(&format!("{restore} 30"))["last_seq"], 30);
        it.refuses(2, &format!("{restore} 29"), "no complete copy");
    }
}
