//! The consumers of a restored log, and what `restore` says about them.

use ringwal::{Error, Seq};

use crate::fixture::Fixture;
use crate::service::of_each_kind;

impl Fixture {
    fn place(&self, log: &str, name: &str, next_seq: u64) {
        let consumers = self.log(log).consumers();
        drop(consumers.open(name).unwrap());
        consumers.reset(name, Seq::new(next_seq)).unwrap();
    }

    fn next_of(&self, log: &str, name: &str) -> ringwal::Result<u64> {
        Ok(self.log(log).consumers().open(name)?.next_seq().get())
    }
}

#[test]
fn a_restore_lists_the_consumers_of_each_kind_of_log() {
    for it in of_each_kind() {
        it.add("log", 1);
        it.json("run log URL --once");
        it.add("log", 2);
        it.json("run log URL --once");
        // The log is idle, so only the archiver's start takes this along.
        let next_seq = it.log("log").consumers().state().unwrap().last_seq;
        it.place("log", "billing", next_seq);
        it.json("run log URL --once");
        let (_, said) = it.exits(0, "restore URL new");
        assert!(said.contains("consumers: archive, billing"), "{said}");
        assert!(said.contains("ringwal consumers new --remove NAME"), "{said}");
        assert!(!said.contains("no consumers"), "{said}");
        assert_eq!(it.next_of("new", "billing").unwrap(), next_seq);
    }
}

#[test]
fn a_replaced_log_keeps_its_newer_positions_and_its_new_consumers() {
    let it = Fixture::archived();
    it.place("log", "billing", 2);
    it.place("log", "mail", 2);
    it.json("run log URL --once");
    it.place("log", "billing", 4);
    it.place("log", "mail", 9);
    it.place("log", "audit", 3);
    let (_, said) = it.exits(0, "restore URL log --replace --to-seq 5");
    assert!(said.contains("consumers: archive, audit, billing, mail"), "{said}");
    assert!(said.contains("records 6 to 8"), "{said}");
    assert_eq!(["audit", "billing"].map(|name| it.next_of("log", name).unwrap()), [3, 4]);
    assert!(matches!(it.next_of("log", "mail"), Err(Error::Diverged { .. })));
}

#[test]
fn an_archive_of_an_earlier_release_restores_with_a_note_until_an_archiver_continues_it() {
    let it = Fixture::local();
    let released = support::releases::copies(19, &["archive"]);
    for name in ["archive", "archived"] {
        support::copy_tree(&released.path().join(name), &it.path(name));
    }
    let (_, said) = it.exits(0, "restore URL old");
    assert!(said.contains("has no consumers; create each"), "{said}");
    assert!(it.log("old").consumers().list().unwrap().is_empty());

    it.place("archived", "billing", 2);
    it.json("run archived URL --once");
    assert!(!it.exits(0, "restore URL new --to-seq 5").1.contains("no consumers"));
    assert_eq!(it.next_of("new", "billing").unwrap(), 2);
}

#[test]
fn a_second_url_is_refused_until_the_consumer_is_removed_and_a_moved_archive_is_not() {
    let it = Fixture::archived();
    let url = |name| format!("file://{}", it.path(name).display());
    it.refuses(2, &format!("run log {} --once", url("other")), "--remove archive");
    assert!(!it.path("other").exists());
    std::fs::rename(it.path("archive"), it.path("moved")).unwrap();
    it.json(&format!("run log {} --once", url("moved")));
    it.log("log").consumers().remove("archive").unwrap();
    it.json(&format!("run log {} --once", url("other")));
}

#[tokio::test]
async fn an_archiver_that_is_closed_uploads_the_positions_that_have_changed() {
    let it = Fixture::local();
    let log = ringwal::Log::open(it.path("log")).unwrap();
    let mut billing = log.consumer("billing").unwrap();
    let store = std::sync::Arc::new(object_store::memory::InMemory::new());
    let archive = ringwal_archive::Archive::new(store, "orders");
    let archiver = archive.archiver(log.consumers()).start().await.unwrap();
    archiver.wait_archived(log.append("one").unwrap()).await.unwrap();
    let position = billing.next().unwrap().unwrap().position();
    billing.commit(position).unwrap();
    archiver.close().await.unwrap();
    archive.restore().plan().await.unwrap().run(it.path("new"), |_, _| ()).await.unwrap();
    assert_eq!(it.next_of("new", "billing").unwrap(), 2);
}

#[test]
fn an_archiver_that_would_wait_on_a_replica_removes_no_consumer_of_another_owner() {
    let it = Fixture::archived();
    it.follow("log", "db2");
    let consumers = it.log("db2").consumers();
    let options = ringwal::ConsumerOptions::new().start(ringwal::TailFrom::First);
    let mut consumer = consumers.open_with("archive", options).unwrap();
    let position = consumer.next().unwrap().unwrap().position();
    consumer.commit(position).unwrap();
    drop(consumer);
    it.refuses(2, "run db2 URL --once", "belongs to an application");
    assert_eq!(it.next_of("db2", "archive").unwrap(), 2);

    consumers.remove("archive").unwrap();
    it.json("run db2 URL-second --once");
    it.refuses(2, "run db2 URL --once", "belongs to another archive");
    assert_eq!(consumers.list().unwrap().len(), 1);
}
