//! Files that are gone: what a log reports, and what it no longer acknowledges.

use std::fs;

use ringwal::Log;
use ringwal::replication::ShardRouter;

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
