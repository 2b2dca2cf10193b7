//! Logs and replicas that are replaced, and what their archivers and later restores make of that.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ringwal::cli_support::anew::Anew;
use ringwal::replication::ShardId;
use ringwal::{Error as LogError, Log, Seq};
use ringwal_archive::object_store::local::LocalFileSystem;
use ringwal_archive::{Archive, Archiver, Error};

use crate::fixture::{Fixture, Running, records};

impl Fixture {
    /// The archiver of the replica `db2`, which waits.
    async fn waiting_archiver(&self) -> Archiver {
        self.follow("log", "db2");
        let store = LocalFileSystem::new_with_prefix(self.path("archive")).unwrap();
        let builder =
            Archive::new(std::sync::Arc::new(store), "").archiver(self.log("db2").consumers());
        let archiver = builder.interval(Duration::ZERO).start().await.unwrap();
        assert!(archiver.status().is_waiting);
        archiver
    }

    /// Replaces `db2` with a new replica of `leader`.
    fn replace_replica(&self, leader: &str) {
        let anew = Anew::new(&self.path("db2"), ShardId::new(0), "repeat".to_owned(), |_| ());
        let copy = |dir: &Path| {
            self.follow_into(leader, dir, "anew");
            Ok::<_, LogError>(true)
        };
        assert!(anew.unwrap().replace_blocking(copy).unwrap());
    }
}

/// The file that stands in place of `state` during a replacement.
fn guard(text: &str) -> Vec<u8> {
    let (len, digest) = ((text.len() as u16).to_le_bytes(), blake3::hash(text.as_bytes()));
    let mut bytes = [b"RWST\xff\x01", &len[..], &digest.as_bytes()[..16], text.as_bytes()].concat();
    bytes.resize(8192, 0);
    bytes
}

#[cfg(unix)]
#[tokio::test]
async fn a_waiting_archiver_stops_if_its_directory_is_moved() {
    for is_refilled in [false, true] {
        let it = Fixture::archived();
        let archiver = it.waiting_archiver().await;
        fs::rename(it.path("db2"), it.path("old")).unwrap();
        if is_refilled {
            it.follow_into("log", &it.path("db2"), "anew");
        }
        support::poll_until(|| archiver.status().stopped.is_some());
        assert!(matches!(archiver.stopped().await, Error::Moved));
    }
}

#[tokio::test]
async fn a_waiting_archiver_outlasts_the_replacement_of_its_replica() {
    let it = Fixture::archived();
    let archiver = it.waiting_archiver().await;
    // What a replacement shows while the old files leave.
    fs::write(it.path("guard"), guard("replaced-1/repeat")).unwrap();
    fs::rename(it.path("guard"), it.path("db2/state")).unwrap();
    fs::remove_file(it.path("db2/replica")).unwrap();
    support::poll_until(|| {
        let status = archiver.status();
        assert!(status.stopped.is_none(), "{status:?}");
        matches!(status.failure, Some(Error::Log(LogError::Replacing { .. })))
    });
    it.replace_replica("log");
    it.promote("db2");
    it.append("db2", 11..=11);
    archiver.wait_archived(Seq::new(11)).await.unwrap();
    let status = archiver.close().await.unwrap();
    assert!(!status.is_waiting && status.failure.is_none(), "{status:?}");
}

#[tokio::test]
async fn a_waiting_archiver_stops_if_the_new_replica_is_of_another_log() {
    let it = Fixture::archived();
    let archiver = it.waiting_archiver().await;
    it.append("other", 1..=1);
    it.replace_replica("other");
    support::poll_until(|| archiver.status().stopped.is_some());
    assert!(matches!(archiver.stopped().await, Error::OtherLog { .. }));
}

#[test]
fn a_replica_reports_the_same_lag_as_its_leader() {
    let it = Fixture::archived();
    it.append("log", 11..=15);
    it.follow("log", "db2");
    assert_eq!(it.json_of(1, "status URL --log log")["lag_records"], 5);
    assert_eq!(it.json("status URL --log db2 --max-lag 1h")["lag_records"], 5);
}

#[test]
fn a_restore_names_the_timeline_that_was_current_at_its_time() {
    const HINT: &str = "pass --timeline 1";
    let it = Fixture::archived();
    let time_of = |seq: u64| {
        let plan = it.json(&format!("restore URL unused --dry-run --to-seq {seq}"));
        let nanos: u64 = plan["last_time_nanos"].as_str().unwrap().parse().unwrap();
        format!("@{}.{:09}", nanos / 1_000_000_000, nanos % 1_000_000_000)
    };
    let said = |code, time: &str| {
        it.exits(code, &format!("restore URL unused --dry-run --to-time {time}")).1
    };
    let [common, dropped] = [3, 8].map(time_of);
    it.json("restore URL log --replace --to-seq 5");
    it.json("run log URL --once --take-over");
    // The new timeline ends before that time.
    assert!(said(2, &dropped).contains(HINT));

    it.append("log", 106..=107);
    it.json("run log URL --once");
    assert!(said(0, &dropped).contains(HINT));
    for time in [common, time_of(6)] {
        assert!(!said(0, &time).contains("--timeline"));
    }
    it.json(&format!("restore URL log --replace --to-time {dropped} --timeline 1"));
    assert_eq!(it.contents("log"), records(1..=8));
}

#[test]
fn a_standby_starts_anew_after_damage_or_for_another_log_but_a_leader_does_not() {
    let it = Fixture::archived();
    let start_anew = |url: &str| {
        let line = format!("restore {url} standby --follow --start-anew");
        Running::start(&mut it.command(&line)).wait_for("caught up");
    };
    start_anew("URL");
    fs::write(it.path("standby/mine"), "stays").unwrap();
    it.append("other", 21..=22);
    it.json("run other URL-2 --once");
    start_anew("URL-2");
    assert_eq!(it.contents("standby"), records(21..=22));
    fs::write(it.path("standby/state"), [7; 8192]).unwrap();
    start_anew("URL");
    assert_eq!(it.contents("standby"), records(1..=10));
    assert_eq!(fs::read(it.path("standby/mine")).unwrap(), b"stays");
    it.refuses(2, "restore URL other --follow --start-anew", "demoted");
}

#[test]
fn an_interrupted_restore_is_finished_under_another_path_and_only_the_same_one_is_not_repeated() {
    // The excerpt has the same records as the restore, but cannot take the log's place.
    let cases = [("", "", 10, 1), ("", " --to-seq 5", 5, 2), (" --from-seq 1", "", 10, 2)];
    for (interrupted, options, last, old_logs) in cases {
        let it = Fixture::archived();
        it.json(&format!("restore URL new{interrupted}"));
        it.append("other", 21..=22);
        let aside = it.path("other/replaced-17");
        fs::create_dir(&aside).unwrap();
        fs::rename(it.path("new"), aside.join("new")).unwrap();
        fs::rename(it.path("other/state"), aside.join("state")).unwrap();
        let command = "replaced-17/ringwal-archive restore URL /srv/log --replace";
        fs::write(it.path("other/state"), guard(command)).unwrap();

        let report = it.json(&format!("restore URL other --replace{options}"));
        assert_eq!((&report["last_seq"], it.contents("other")), (&last.into(), records(1..=last)));
        let names = support::files(&it.path("other"));
        assert_eq!(names.iter().filter(|it| it.starts_with("replaced-")).count(), old_logs);
    }
}

#[test]
fn a_restore_that_finishes_one_of_a_twin_archive_installs_its_own_records() {
    let it = Fixture::local();
    for (name, record) in [("a", "secret"), ("b", "erased")] {
        let mut log = Log::builder(it.path(name)).rebuild(Seq::FIRST).unwrap();
        log.push(1_000_000, [record]).unwrap();
        log.finish().unwrap();
        it.json(&format!("run {name} URL-{name} --once"));
    }
    it.json("restore URL-a new");
    it.append("log", 21..=22);
    let aside = it.path("log/replaced-17");
    fs::create_dir(&aside).unwrap();
    fs::rename(it.path("new"), aside.join("new")).unwrap();
    fs::rename(it.path("log/state"), aside.join("state")).unwrap();
    let command = "replaced-17/ringwal-archive restore URL /srv/log --replace";
    fs::write(it.path("log/state"), guard(command)).unwrap();
    it.json("restore URL-b log --replace");
    assert_eq!(it.contents("log"), [b"erased"]);
}

#[cfg(unix)]
#[test]
fn a_refused_restore_does_not_close_the_directory() {
    use std::os::unix::fs::PermissionsExt;
    let it = Fixture::archived();
    fs::create_dir_all(it.path("srv/www")).unwrap();
    fs::set_permissions(it.path("srv"), fs::Permissions::from_mode(0o755)).unwrap();
    it.refuses(2, "restore URL srv --replace", "other files");
    assert_eq!(fs::metadata(it.path("srv")).unwrap().permissions().mode() & 0o777, 0o755);
}
