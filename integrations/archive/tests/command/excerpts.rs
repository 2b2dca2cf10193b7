//! `restore --from-seq` and `--from-time`, and what other commands make of the result.

use std::assert_matches;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use ringwal::kv::DataWal;
use ringwal::replication::{Follower, ShardId, ShardRouter, WalShipper};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Error as LogError, Kind, Log, ReplicationError, Seq};
use ringwal_archive::object_store::local::LocalFileSystem;
use ringwal_archive::{Archive, Error, Start};
use support::wire::Wire;

use crate::fixture::{Fixture, Running, records};
use crate::service::find_ringwal;

/// An archive of records 1 to 15. The log has freed the first ten, and has the consumer `billing`.
fn with_freed_records() -> Fixture {
    let it = Fixture::archived();
    it.append("log", 11..=15);
    let log = it.log("log").open().unwrap();
    log.checkpoint_and_truncate(Seq::new(10), "saved").unwrap();
    drop(log.consumer("billing").unwrap());
    log.close().unwrap();
    it.json("run log URL --once");
    it
}

/// The value of `--from-time` or `--to-time` for the batch of record `seq`.
fn time_of(it: &Fixture, seq: u64) -> String {
    let plan = it.json(&format!("restore URL none --from-seq {seq} --to-seq {seq} --dry-run"));
    let nanos = plan["last_time_nanos"].as_str().unwrap();
    let (seconds, fraction) = nanos.split_at(nanos.len() - 9);
    format!("@{seconds}.{fraction}")
}

#[test]
fn a_plain_restore_and_the_status_lead_to_the_records_that_the_log_has_freed() {
    let it = with_freed_records();
    assert!(it.exits(0, "status URL").0.contains("has records 1 to 15, and --from-seq"));
    assert_eq!(it.json("status URL")["timelines"][0]["first_seq"], 1);
    let (_, said) = it.exits(0, "restore URL plain");
    assert_eq!(it.contents("plain"), records(11..=15));
    assert!(said.contains("also has records 1 to 10"), "{said}");

    let options = said.split_once("another directory with ").unwrap().1.lines().next().unwrap();
    let (_, said) = it.exits(0, &format!("restore URL all {options}"));
    assert_eq!(it.contents("all"), records(1..=15));
    assert!(said.contains("only for reading") && said.lines().count() == 1, "{said}");

    let whole = Fixture::archived();
    assert!(!whole.exits(0, "restore URL plain").1.contains("--from-seq"));
}

#[test]
fn the_readmes_commands_restore_everything_and_one_day() {
    let it = Fixture::local();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    let mut log = it.log("log").rebuild(Seq::FIRST).unwrap();
    for (hours, record) in [60, 40, 30, 10].into_iter().zip(records(1..=4)) {
        log.push((now - Duration::from_hours(hours)).as_nanos() as u64, [record]).unwrap();
    }
    log.finish().unwrap();
    it.json("run log URL --once");
    let readme = include_str!("../../README.md");
    let section = readme.split_once("### Reading any archived record").unwrap().1;
    let block = section.split("```").nth(1).unwrap();
    for line in block.lines().filter_map(|line| line.strip_prefix("ringwal-archive ")) {
        let local = line.replace("s3://backups/orders", "URL").replace("/srv/", "");
        assert!(!local.contains('/'), "no stand-in for {line}");
        it.json(&local);
    }
    assert_eq!(it.contents("all"), records(1..=4));
    assert_eq!(it.contents("yesterday"), records(2..=3));
}

#[test]
fn a_plain_restore_names_the_timeline_before_a_gap() {
    let it = Fixture::archived();
    it.log("log").consumers().remove("archive").unwrap();
    it.append("log", 11..=12);
    it.append("log", 13..=14);
    it.log("log").open().unwrap().checkpoint_and_truncate(Seq::new(12), "").unwrap();
    it.json("run log URL --once");
    let (_, said) = it.exits(0, "restore URL plain --dry-run");
    assert!(said.contains("1 to 10") && said.contains("--timeline 1 --from-seq 1"), "{said}");
    it.refuses(2, "restore URL old --from-seq 1", "--timeline selects an earlier timeline");
    it.json("restore URL old --timeline 1 --from-seq 1");
    assert_eq!(it.contents("old"), records(1..=10));
}

#[test]
fn an_excerpt_has_the_chosen_records_and_neither_consumers_nor_a_checkpoint() {
    let it = with_freed_records();
    it.json("restore URL plain");
    assert_eq!(it.log("plain").consumers().list().unwrap().len(), 2);
    for (first, last) in [(3, 12), (11, 15), (13, 14)] {
        let by_seq = format!("--from-seq {first} --to-seq {last}");
        let by_time =
            format!("--from-time {} --to-time {}", time_of(&it, first), time_of(&it, last));
        for (name, options) in [("seq", by_seq), ("time", by_time)] {
            let name = format!("{name}-{first}");
            let made = it.json(&format!("restore URL {name} {options}"));
            assert_eq!((&made["first_seq"], &made["last_seq"]), (&first.into(), &last.into()));
            assert_eq!(it.contents(&name), records(first..=last));
            assert!(it.log(&name).verify().unwrap().corruption.is_none());
            let log = it.log(&name).open().unwrap();
            assert!(log.consumers().list().unwrap().is_empty());
            assert!(log.consumers().state().unwrap().checkpoint.is_none());
            let nanos = log.reader().unwrap().next_back().unwrap().unwrap().time_nanos();
            let time = SystemTime::UNIX_EPOCH + Duration::from_nanos(nanos);
            assert_eq!(log.seq_at_time(time).unwrap(), Seq::new(last));
        }
    }
}

#[test]
fn no_archiver_or_follower_takes_an_excerpt_for_the_log() {
    // The second excerpt has exactly the log's records.
    for first in [1, 11, 14] {
        let it = with_freed_records();
        it.follow("log", "standby");
        it.json(&format!("restore URL excerpt --from-seq {first}"));
        it.refuses(2, "run excerpt URL --once", "an excerpt counts as another");
        it.refuses(2, "run excerpt URL --once --take-over", "an excerpt counts as another");
        assert!(it.exits(1, "status URL --log excerpt").0.contains("different logs"));
        assert_other_log(&it, "excerpt", "standby");

        // Nor does it become a standby of the log or of the archive.
        drop(it.log("excerpt").demote().unwrap());
        assert_other_log(&it, "log", "excerpt");
        it.exits(2, "restore URL excerpt --follow");
        assert_eq!(it.contents("excerpt"), records(first..=15));

        it.append("log", 16..=16);
        it.follow("log", "standby");
        assert_eq!(it.json("run log URL --once")["archived_seq"], 16);
    }
}

#[track_caller]
fn assert_other_log(it: &Fixture, leader: &str, replica: &str) {
    let mut session = WalShipper::new(it.log(leader).consumers()).stepped_session();
    let mut follower = Follower::new(it.log(replica).replica().unwrap(), replica).unwrap();
    let error = follower.catch_up(Wire::perfect(|request| session.reply(request))).unwrap_err();
    assert_matches!(error, LogError::Replication(ReplicationError::OtherLog));
    assert!(error.to_string().contains("excerpt"), "{error}");
}

#[test]
fn a_restore_reports_an_excerpt_and_the_old_log_can_return() {
    for (first, last) in [(1, 15), (11, 15), (3, 7)] {
        let it = with_freed_records();
        it.json(&format!("restore URL excerpt --from-seq {first} --to-seq {last}"));
        it.json("restore URL plain");
        it.log("excerpt").backup_to(it.path("copy")).unwrap();
        std::fs::create_dir(it.path("empty")).unwrap();
        let restore = |from: &str, to: &str| Log::restore(it.path(from), it.path(to)).unwrap();
        for (from, to) in [("plain", "new"), ("log", "plain")] {
            assert_eq!(restore(from, to).unrelated, [], "{from} to {to}");
        }
        for (from, to) in [("excerpt", "missing"), ("excerpt", "empty"), ("copy", "plain")] {
            assert_eq!(restore(from, to).unrelated, [ShardId::SINGLE], "{from} to {to}");
        }

        let done = restore("excerpt", "log");
        assert_eq!(done.unrelated, [ShardId::SINGLE]);
        Log::restore(done.old_dir.unwrap(), it.path("log")).unwrap();
        assert_eq!(it.contents("log"), records(11..=15));
        assert!(it.log("log").consumers().list().unwrap().iter().all(|it| it.error.is_none()));
        it.json("run log URL --once --take-over");
    }
}

#[test]
fn a_restore_from_the_archive_warns_only_if_it_replaces_another_log() {
    let it = Fixture::archived();
    it.append("other", 1..=3);
    for (dir, is_other) in [("log", false), ("missing", false), ("other", true)] {
        let (_, said) = it.exits(0, &format!("restore URL {dir} --replace"));
        assert_eq!(said.contains("not known to be a copy"), is_other, "{said}");
    }
}

#[test]
fn an_excerpt_of_a_marked_log_does_not_share_its_id() {
    let it = Fixture::archived();
    it.json("restore URL marked --from-seq 1");
    it.json("run marked URL-2 --once");
    it.json("restore URL-2 excerpt --from-seq 1");
    it.refuses(2, "run excerpt URL-2 --once --take-over", "different logs");
    Running::start(&mut it.command("restore URL-2 standby --follow")).wait_for("caught up");
    assert_other_log(&it, "excerpt", "standby");
}

#[test]
fn an_excerpt_of_an_event_log_replays_all_of_its_events() {
    let it = Fixture::local();
    let open = |name| WalHandle::open(WalConfig { dir: it.path(name), ..WalConfig::default() });
    let event =
        |entity_id| SignalEvent { entity_id, signal_type: 1, weight: 1.0, timestamp_nanos: 1 };
    for ids in [1..=4, 5..=8] {
        let (wal, ..) = open("log").unwrap();
        ids.for_each(|id| assert_eq!(wal.append(event(id)).unwrap(), id));
        wal.shutdown().unwrap();
    }
    it.json("run log URL --once");
    let log = it.log("log/wal").kind(Some(Kind::Events)).open().unwrap();
    log.checkpoint_and_truncate(Seq::new(6), "").unwrap();
    log.close().unwrap();
    it.json("run log URL --once");
    assert_eq!(it.json("restore URL plain")["first_seq"], 5);

    it.json("restore URL excerpt --from-seq 2");
    let (wal, events, _) = open("excerpt").unwrap();
    assert_eq!(events, Vec::from_iter((2..=8).map(event)));
    wal.shutdown().unwrap();
    it.refuses(2, "run excerpt URL --once --take-over", "different logs");
}

#[test]
fn an_excerpt_of_a_store_has_its_freed_records_and_does_not_open_as_a_store() {
    let it = Fixture::local();
    let open = |name| DataWal::builder(it.path(name)).compact_above_percent(None).open();
    for value in ["one", "two", "three"] {
        let store = open("log").unwrap();
        store.put("key", value).unwrap();
        store.close().unwrap();
    }
    let written = it.contents("log");
    it.json("run log URL --once");
    let store = open("log").unwrap();
    store.compact().unwrap();
    store.close().unwrap();
    it.json("run log URL --once");
    assert!(!it.contents("log").contains(&written[1]));

    assert_is_raw_excerpt(&it, "kv", &written, r#""op":"put","key":"key","value":"three""#);
    assert_leads_to_a_plain_restore(open("excerpt").unwrap_err());
    assert_leads_to_a_plain_restore(DataWal::builder(it.path("excerpt")).read_only().unwrap_err());
    assert!(it.exits(0, "restore URL plain").1.contains("--from-seq 1"));
    assert_eq!(open("plain").unwrap().get("key").unwrap().unwrap(), b"three");
}

#[test]
fn an_excerpt_of_streams_does_not_open_as_streams() {
    let it = Fixture::local();
    let streams = Streams::open(it.path("log")).unwrap();
    for entry in ["one", "two", "three"] {
        streams.stream("orders").unwrap().append(entry).unwrap();
    }
    streams.close().unwrap();
    it.json("run log URL --once");

    assert_is_raw_excerpt(&it, "streams", &it.contents("log"), r#""stream":"orders""#);
    assert_leads_to_a_plain_restore(Streams::open(it.path("excerpt")).unwrap_err());
    it.json("restore URL plain");
    let streams = Streams::open(it.path("plain")).unwrap();
    assert_eq!(streams.stream("orders").unwrap().range().unwrap().count(), 3);
}

/// Restores `excerpt` with all but the first of the records that were `written`. Dumped in
/// `format`, they include `printed`.
fn assert_is_raw_excerpt(it: &Fixture, format: &str, written: &[Vec<u8>], printed: &str) {
    assert!(it.exits(0, "status URL").0.contains("--from-seq"));
    let (_, said) =
        it.exits(0, &format!("restore URL excerpt --from-seq 2 --to-seq {}", written.len()));
    assert!(said.contains(&format!("--shard 0 --format {format}`")), "{said}");
    assert_eq!(it.contents("excerpt"), written[1..]);
    assert_eq!(it.log("excerpt").consumers().identity().unwrap().kind, Some(Kind::Raw));
    it.refuses(2, "run excerpt URL --once --take-over", "different logs");

    let Some(ringwal) = find_ringwal("dump of an excerpt") else { return };
    let mut dump = Command::new(ringwal);
    dump.arg("dump").arg(it.path("excerpt")).args(["--shard", "0", "--format", format]);
    let lines = String::from_utf8(dump.output().unwrap().stdout).unwrap();
    assert!(lines.contains(printed) && lines.lines().count() == written.len() - 1, "{lines}");
}

#[track_caller]
fn assert_leads_to_a_plain_restore(error: LogError) {
    assert_matches!(error, LogError::OtherKind { found: Kind::Raw, .. });
    assert!(error.to_string().contains("restore without --from-seq"), "{error}");
}

#[test]
fn a_state_machine_has_no_excerpts() {
    let it = Fixture::local();
    let mut log = it.log("log").kind(Some(Kind::Machine)).rebuild(Seq::FIRST).unwrap();
    log.push(1, ["a record"]).unwrap();
    log.finish().unwrap();
    it.json("run log URL --once");
    for start in ["--from-seq 1", "--from-time @0"] {
        let line = format!("restore URL new {start}");
        it.refuses(2, &line, "leave out --from-seq and --from-time");
    }
    assert!(!it.exits(0, "status URL").0.contains("--from-seq"));
    it.json("restore URL new --to-seq 1");
}

#[test]
fn each_shard_has_its_excerpt_in_a_directory_of_its_own() {
    let it = Fixture::local();
    let dir = it.path("log");
    let open = |shard, label| Log::builder(&dir).shard(shard).label(label).open();
    for (shard, log) in ShardRouter::new(2).unwrap().open(&dir, open).unwrap().iter().enumerate() {
        for number in 1..=3 {
            log.append(format!("{number} in {shard}")).unwrap();
        }
    }
    for shard in 0..2 {
        it.json(&format!("run log URL-{shard} --shard {shard} --once"));
        it.json(&format!("restore URL-{shard} excerpt-{shard} --from-seq 3"));
        let reader = it.log(&format!("excerpt-{shard}")).shard(ShardId::new(shard)).read_only();
        let found: Vec<_> = reader.unwrap().map(|record| record.unwrap().into_data()).collect();
        assert_eq!(found, [format!("3 in {shard}").into_bytes()]);
    }
    let said = it.refuses(2, "restore URL-1 excerpt-0 --from-seq 3", "not empty");
    assert!(!said.contains("--replace"), "{said}");
    it.refuses(2, "restore URL-1 excerpt-0 --from-seq 3 --replace", "one for each shard");
}

#[test]
fn a_bad_request_for_an_excerpt_changes_nothing() {
    let it = Fixture::archived();
    for start in ["--from-seq 3", "--from-time 1h"] {
        for dir in ["log", "new"] {
            for option in ["--replace", "--follow"] {
                let line = format!("restore URL {dir} {start} {option}");
                it.refuses(2, &line, &format!("leave out {option} and name a new directory"));
            }
        }
        it.refuses(2, &format!("restore URL log {start}"), "not empty");
        it.refuses(2, &format!("restore URL new {start} --timeline 2"), "does not exist");
    }
    for (options, reason) in [
        ("--from-seq 3 --from-time 1h", "cannot be used with"),
        ("--from-seq three", "invalid value"),
        ("--from-seq 18446744073709551616", "invalid value"),
        ("--from-time soon", "invalid value"),
        ("--from-seq 0", "pass --from-seq 1"),
        ("--from-seq 11", "ends before the record of --from-seq"),
        ("--from-time 2500-01-01", "choose an earlier time"),
        ("--from-seq 5 --to-seq 4", "choose an earlier start or a later end"),
    ] {
        it.refuses(2, &format!("restore URL new {options}"), reason);
    }
}

#[tokio::test]
async fn the_library_does_not_replace_a_log_with_an_excerpt() {
    let it = Fixture::archived();
    let store = LocalFileSystem::new_with_prefix(it.path("archive")).unwrap();
    let restore = Archive::new(Arc::new(store), "").restore().from(Start::Seq(Seq::new(3)));
    let plan = restore.plan().await.unwrap();
    assert!(plan.consumers.is_none());
    let error = plan.replace(it.path("log"), |_, _| ()).await.unwrap_err();
    assert!(matches!(error, Error::Excerpt { .. }) && error.is_request(), "{error}");
    assert_eq!(it.contents("log"), records(1..=10));
    plan.run(it.path("new"), |_, _| ()).await.unwrap();
    assert_eq!(it.contents("new"), records(3..=10));
}
