//! If a program opens a log or a consumer twice, the error lists the handles that keep the lock.

use std::any::Any;
use std::path::Path;

use ringwal::kv::DataWal;
use ringwal::replication::{Follower, WalShipper};
use ringwal::streams::Streams;
use ringwal::wal::{WalConfig, WalHandle};
use ringwal::{ConsumerOptions, Error, Log, Result, TailFrom};

/// Opens a log, and returns one handle that it has taken from it.
type Leave = fn(&Path) -> Box<dyn Any>;

fn log(dir: &Path) -> Log {
    Log::open(dir).unwrap()
}

fn streams(dir: &Path) -> Streams {
    let streams = Streams::open(dir).unwrap();
    streams.stream("orders").unwrap().append("one").unwrap();
    streams
}

fn store(dir: &Path) -> DataWal {
    let store = DataWal::open(dir).unwrap();
    store.put("key", "value").unwrap();
    store
}

fn reopen(dir: &Path) -> Result<()> {
    Log::builder(dir).kind(None).open()?.close()
}

#[track_caller]
fn assert_blames_this_process(error: &Error, handle: &str) {
    let text = error.to_string();
    let hint = text.split_once("this process").expect(&text).1;
    assert!(hint.contains(handle), "{text}");
}

#[test]
fn the_error_names_each_kind_of_handle_that_keeps_the_log_open() {
    let holders: [(&str, Leave); 10] = [
        ("clone", |dir| Box::new(log(dir).clone())),
        ("handle", |dir| Box::new(store(dir))),
        ("handle", |dir| {
            let config = WalConfig { dir: dir.into(), ..WalConfig::default() };
            Box::new(WalHandle::open(config).unwrap().0)
        }),
        ("`Stream`", |dir| Box::new(streams(dir).stream("orders").unwrap())),
        ("view", |dir| Box::new(store(dir).snapshot().unwrap())),
        ("iterator", |dir| Box::new(store(dir).iter().unwrap())),
        ("iterator", |dir| Box::new(streams(dir).stream("orders").unwrap().entries(..).unwrap())),
        ("`Consumers`", |dir| Box::new(log(dir).consumers())),
        ("`WalShipper`", |dir| Box::new(WalShipper::new(log(dir).consumers()))),
        ("`Feed`", |dir| {
            Box::new(log(dir).consumers().feed("copy", ConsumerOptions::default(), None).unwrap())
        }),
    ];
    for (name, leave) in holders {
        let root = tempfile::tempdir().unwrap();
        let handle = leave(root.path());
        let events = root.path().join("wal");
        let dir = if events.exists() { &events } else { root.path() };
        assert_blames_this_process(&reopen(dir).expect_err(name), name);
        drop(handle);
        reopen(dir).expect(name);
    }
}

#[test]
fn readers_and_tickets_do_not_keep_the_log_open() {
    let others: [(&str, Leave); 4] = [
        ("a reader", |dir| Box::new(log(dir).reader().unwrap())),
        ("a tail", |dir| Box::new(log(dir).tail(TailFrom::First).unwrap())),
        ("a consumer", |dir| Box::new(log(dir).consumer("audit").unwrap())),
        ("a ticket", |dir| Box::new(log(dir).submit("one").unwrap())),
    ];
    for (name, leave) in others {
        let dir = tempfile::tempdir().unwrap();
        let _handle = leave(dir.path());
        reopen(dir.path()).expect(name);
    }
}

#[test]
fn the_error_names_each_kind_of_handle_that_keeps_a_consumer_open() {
    let dir = tempfile::tempdir().unwrap();
    let consumers = log(dir.path()).consumers();
    let consumer = consumers.open("audit").unwrap();
    assert_blames_this_process(&consumers.open("audit").unwrap_err(), "`Consumer`");
    drop(consumer);
    consumers.open("audit").unwrap();

    let feed = consumers.feed("copy", ConsumerOptions::default(), None).unwrap();
    assert_blames_this_process(&consumers.remove("copy").unwrap_err(), "`Feed`");
    drop(feed);
    consumers.remove("copy").unwrap();
}

#[test]
fn the_hint_is_not_given_for_another_process_or_to_a_follower() {
    let pid = Some(std::process::id() + 1);
    let of_consumer = ringwal::ConsumerError::InUse { name: "audit".to_owned(), pid };
    for error in [Error::Locked { path: "lock".into(), pid }, of_consumer.into()] {
        assert!(error.to_string().ends_with("close it there first"), "{error}");
    }

    let dir = tempfile::tempdir().unwrap();
    let consumers = log(&dir.path().join("leader")).consumers();
    let _feed = consumers.feed("copy", ConsumerOptions::default(), None).unwrap();
    let mut follower = Follower::open(dir.path().join("replica"), "copy").unwrap();
    let refusal = support::catch_up(&mut follower, &WalShipper::new(consumers)).unwrap_err();
    let text = refusal.to_string();
    assert!(text.contains("in use by process") && !text.contains("this process"), "{text}");
}
