//! Files that are gone: what a log reports, and what it no longer acknowledges.

use std::fs;
use std::path::Path;

use ringwal::Log;
use ringwal::replication::{ShardId, ShardRouter};

#[test]
fn a_vanished_shard_is_an_error_but_an_interrupted_creation_is_completed() {
    for gone in 0..3 {
        let dir = tempfile::tempdir().unwrap();
        let router = ShardRouter::new(3).unwrap();
        let open = |shard, label| Log::builder(dir.path()).shard(shard).label(label).open();
        let interrupted = router.open(dir.path(), |shard, label| match shard.get() {
            2 => Err(ringwal::Error::Closed),
            _ => open(shard, label),
        });
        assert!(interrupted.is_err());
        for log in router.open(dir.path(), open).unwrap() {
            log.append("order").unwrap();
            log.close().unwrap();
        }
        let shard_of =
            |name: &str| name.strip_prefix("s0000").map_or(0, |it| it.as_bytes()[0] - b'0');
        for name in support::files(dir.path()).iter().filter(|name| shard_of(name) == gone) {
            fs::remove_file(dir.path().join(name)).unwrap();
        }
        let before = support::snapshot(dir.path());
        let message = router.open(dir.path(), open).unwrap_err().to_string();
        assert!(message.contains(&format!("shard {gone} of 3 has vanished")), "{message}");
        assert!(support::snapshot(dir.path()) == before);
    }
}

/// Makes a shard of `dir` one without a label, with `records` records.
fn replace_without_label(dir: &Path, shard: u16, records: usize) {
    remove_shard(dir, shard);
    let log = Log::builder(dir).shard(ShardId::new(shard)).open().unwrap();
    (0..records).for_each(|_| assert!(log.append("order").is_ok()));
    log.close().unwrap();
}

fn remove_shard(dir: &Path, shard: u16) {
    for name in support::files(dir) {
        if name.get(1..6).and_then(|digits| digits.parse().ok()).unwrap_or(0) == shard {
            fs::remove_file(dir.join(name)).unwrap();
        }
    }
}

#[test]
fn the_other_shards_have_the_count_if_shard_0_has_none() {
    type Loss = fn(&Path);
    let losses: [(Loss, bool); 5] = [
        (|dir| replace_without_label(dir, 0, 1), true),
        (|dir| replace_without_label(dir, 0, 0), true),
        (|dir| (0..2).for_each(|shard| replace_without_label(dir, shard, 1)), true),
        (|dir| remove_shard(dir, 0), false),
        (
            |dir| {
                replace_without_label(dir, 0, 1);
                remove_shard(dir, 2);
            },
            false,
        ),
    ];
    // An event log keeps its files in `wal`.
    for inner in ["", "wal"] {
        for (number, (lose, is_complete)) in losses.into_iter().enumerate() {
            let base = tempfile::tempdir().unwrap();
            let dir = base.path().join(inner);
            let open = |count| {
                let open = |shard, label| Log::builder(&dir).shard(shard).label(label).open();
                ShardRouter::new(count)?.open(base.path(), open).map(drop)
            };
            open(3).unwrap();
            lose(&dir);
            let before = support::snapshot(&dir);
            for count in [1, 2, 4] {
                let message = open(count).unwrap_err().to_string();
                assert!(message.contains("open it with 3"), "{number}: {message}");
            }
            assert!(support::snapshot(&dir) == before);
            match open(3) {
                Ok(()) => assert!(is_complete, "{number}"),
                Err(error) => assert!(!is_complete && error.to_string().contains("vanished")),
            }
        }
    }
}

#[test]
fn a_single_shard_still_opens_beside_an_unrelated_one() {
    let dir = tempfile::tempdir().unwrap();
    [0, 7].into_iter().for_each(|shard| replace_without_label(dir.path(), shard, 1));
    let open = |shard, label| Log::builder(dir.path()).shard(shard).label(label).open();
    assert_eq!(ShardRouter::new(1).unwrap().open(dir.path(), open).unwrap().len(), 1);
}

const MARKER: &str = "shards.incomplete";

/// Opens three shards below `base`. The call for shard `stop` panics, before or after its open,
/// which leaves the files as a kill does.
fn open_three(base: &Path, inner: &str, stop: Option<(u16, bool)>) -> ringwal::Result<Vec<Log>> {
    ShardRouter::new(3)?.open(base, |shard, label| {
        assert_ne!(stop, Some((shard.get(), false)), "killed");
        let log = Log::builder(base.join(inner)).shard(shard).label(label).open();
        assert_ne!(stop, Some((shard.get(), true)), "killed");
        log
    })
}

#[test]
fn the_next_open_finishes_a_creation_that_was_killed_at_any_step() {
    for inner in ["", "wal"] {
        for stop in [(0, false), (0, true), (1, true), (2, true)] {
            let parent = tempfile::tempdir().unwrap();
            let base = parent.path().join("new/log");
            std::panic::catch_unwind(|| open_three(&base, inner, Some(stop)).map(drop))
                .unwrap_err();
            assert!(base.join(MARKER).exists(), "{stop:?}");
            assert_eq!(open_three(&base, inner, None).unwrap().len(), 3);
            assert!(!base.join(MARKER).exists(), "{stop:?}");
        }
    }
}

#[test]
fn the_only_shard_with_records_comes_back_empty_only_on_request() {
    for inner in ["", "wal"] {
        let base = tempfile::tempdir().unwrap();
        let dir = base.path().join(inner);
        // An earlier release has left only the shards.
        for shard in 0..3 {
            let log = Log::builder(&dir).shard(ShardId::new(shard)).label(*b"of-00003");
            log.open().unwrap().close().unwrap();
        }
        open_three(base.path(), inner, None).unwrap()[2].append("order").unwrap();
        remove_shard(&dir, 2);
        let before = support::snapshot(&dir);
        let message = open_three(base.path(), inner, None).unwrap_err().to_string();
        assert!(message.contains("shard 2 of 3 has vanished"), "{message}");
        assert!(message.contains(&format!("create the file `{MARKER}`")), "{message}");
        assert!(support::snapshot(&dir) == before);

        fs::write(dir.join(MARKER), "").unwrap();
        assert_eq!(open_three(base.path(), inner, None).unwrap()[2].durable_seq().get(), 0);
        remove_shard(&dir, 2);
        assert!(open_three(base.path(), inner, None).is_err(), "the request holds once");
    }
}

#[test]
fn a_router_whose_shards_must_exist_leaves_no_directory() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("unmounted/log");
    let log = || Log::builder(&dir).create_if_missing(false);
    let open = |shard, label| log().shard(shard).label(label).open();
    let opened = ShardRouter::new(2).unwrap().open(&dir, open);
    assert!(matches!(opened, Err(ringwal::Error::NotALog { .. })));
    assert!(support::files(parent.path()).is_empty());
}

#[cfg(unix)]
#[test]
fn a_vanished_cursor_fails_the_commit_and_a_vanished_log_is_not_created_again() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    let mut consumer = log.consumer("audit").unwrap();
    log.append("order").unwrap();
    let position = consumer.next().unwrap().unwrap().position();
    fs::remove_file(dir.path().join("consumer-audit.cursor")).unwrap();
    let message = consumer.commit(position).unwrap_err().to_string();
    assert!(message.contains("consumer-audit.cursor"), "{message}");
    drop((consumer, log));

    for name in support::files(dir.path()).iter().filter(|name| *name != "history") {
        fs::remove_file(dir.path().join(name)).unwrap();
    }
    let message = Log::open(dir.path()).unwrap_err().to_string();
    assert!(message.contains("have vanished"), "{message}");
    fs::remove_file(dir.path().join("history")).unwrap();
    Log::open(dir.path()).unwrap();
}
