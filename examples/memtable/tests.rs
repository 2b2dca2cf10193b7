//! The power cuts need rules 1 and 2, and the restores rules 3 and 4.

#![allow(clippy::unwrap_used, reason = "the helpers of a test file are tests")]

use std::path::Path;

use ringwal::TailFrom;
use ringwal::replication::{Follower, WalShipper};

use super::*;

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(future)
}

#[cfg(feature = "sim")]
mod power_cuts {
    use ringwal::{SimDisk, SimFault};

    use super::*;

    const CLIENTS: u64 = 4;
    const ADDS: u64 = 4;

    /// Tables that lose their power together with the log's disk.
    struct Model {
        disk: SimDisk,
        tables: Arc<Mutex<Vec<Table>>>,
    }

    impl Files for Model {
        fn load(&self) -> io::Result<Vec<Table>> {
            Ok(self.tables.lock().unwrap().clone())
        }

        async fn store(&self, table: Arc<Table>) -> io::Result<()> {
            if self.disk.is_off() {
                return Err(io::Error::other("the power is off"));
            }
            self.tables.lock().unwrap().push(Table::clone(&table));
            Ok(())
        }
    }

    fn open(disk: &SimDisk, tables: &Arc<Mutex<Vec<Table>>>) -> Outcome<Counters<Model>> {
        let builder = Log::builder("unused").segment_bytes(4096).disk(disk);
        let model = Model { disk: disk.clone(), tables: Arc::clone(tables) };
        Counters::open(builder, model, |warning| panic!("restart_at was needed: {warning}"))
    }

    /// Runs the clients, and returns the number of acknowledged changes.
    async fn load(counters: Arc<Counters<Model>>) -> u64 {
        let mut clients = JoinSet::new();
        for key in 0..CLIENTS {
            let counters = Arc::clone(&counters);
            clients.spawn(async move {
                let mut added = 0;
                for _ in 0..ADDS {
                    // One client writes a table while its own record is still in flight.
                    let write = async {
                        if key == 0 {
                            let _fails_after_the_cut = counters.write_table().await;
                        }
                    };
                    let (outcome, ()) = tokio::join!(counters.add(key), write);
                    added += u64::from(outcome.is_ok());
                }
                added
            });
        }
        clients.join_all().await.iter().sum()
    }

    #[test]
    fn two_power_cuts_at_any_call_lose_nothing_and_never_need_restart_at() {
        for call in 0..10_000 {
            let mut disk = SimDisk::new(call);
            let tables = Arc::default();
            let mut acknowledged = 0;
            let mut was_cut = false;
            for _ in 0..2 {
                disk.fail_at(call, SimFault::PowerCut);
                match open(&disk, &tables) {
                    Ok(counters) => acknowledged += block_on(load(Arc::new(counters))),
                    Err(error) => assert!(disk.is_off(), "call {call}: {error}"),
                }
                was_cut |= disk.is_off();
                disk = disk.crash();
            }
            let counters = open(&disk, &tables).unwrap();
            let sum = block_on(counters.sum()).unwrap();
            assert!(sum >= acknowledged, "call {call}: an acknowledged change is lost");
            assert_eq!(sum, counters.log.durable_seq().get(), "call {call}: a record counts twice");
            if !was_cut {
                assert_eq!(sum, 2 * CLIENTS * ADDS);
                return;
            }
        }
        panic!("no run was complete");
    }
}

/// A service in `dir`, and the warnings of its start.
fn open(dir: &Path) -> Outcome<(Counters<Directory>, Vec<String>)> {
    let files = Directory(dir.join("tables"));
    fs::create_dir_all(&files.0)?;
    let mut warnings = Vec::new();
    let counters = Counters::open(Log::builder(dir.join("log")), files, |it| warnings.push(it))?;
    Ok((counters, warnings))
}

fn add(counters: &Counters<Directory>, count: u64) {
    for key in 0..count {
        block_on(counters.add(key)).unwrap();
    }
}

/// Replaces the log of a stopped service with the backup in `dir`. Its tables stay, as if they had
/// been copied later.
fn restore_log(dir: &Path) {
    Log::restore(dir.join("backup"), dir.join("log")).unwrap();
}

/// Backs the log up after three changes, and writes a table after two more.
fn back_up_the_log_first(counters: &Counters<Directory>, dir: &Path) {
    add(counters, 3);
    counters.log.backup_to(dir.join("backup")).unwrap();
    add(counters, 2);
    block_on(counters.write_table()).unwrap();
}

#[test]
fn a_restore_of_a_log_that_was_copied_first_keeps_new_changes() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    back_up_the_log_first(&open(dir).unwrap().0, dir);
    restore_log(dir);

    let (counters, warnings) = open(dir).unwrap();
    let seq = block_on(counters.add(0)).unwrap();
    assert_eq!(seq, Seq::new(6), "the next replay would skip this change");
    drop(counters);
    let (counters, later_warnings) = open(dir).unwrap();
    assert_eq!(block_on(counters.sum()).unwrap(), 6);
    assert_eq!(warnings, ["the log ends at 3, and the tables at 5"]);
    assert!(later_warnings.is_empty());
}

#[test]
fn a_restore_of_tables_that_were_copied_first_is_refused_until_later_ones_arrive() {
    let temp = tempfile::tempdir().unwrap();
    let (dir, copy) = (temp.path().join("service"), temp.path().join("copy"));
    let (counters, _) = open(&dir).unwrap();
    add(&counters, 3);
    block_on(counters.write_table()).unwrap();
    fs::create_dir(&copy).unwrap();
    support::copy_tree(&dir.join("tables"), &copy.join("tables"));
    add(&counters, 2);
    block_on(counters.write_table()).unwrap();
    counters.log.backup_to(copy.join("log")).unwrap();

    let error = open(&copy).err().expect("two changes are missing");
    assert!(error.to_string().contains("the tables are older than the log"), "{error}");
    fs::remove_dir_all(copy.join("tables")).unwrap();
    support::copy_tree(&dir.join("tables"), &copy.join("tables"));
    assert_eq!(block_on(open(&copy).unwrap().0.sum()).unwrap(), 5);
}

#[test]
fn after_a_restore_a_consumer_must_catch_up_and_then_misses_what_only_the_tables_have() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let (counters, _) = open(dir).unwrap();
    drop(counters.log.consumer("billing").unwrap());
    back_up_the_log_first(&counters, dir);
    drop(counters);
    restore_log(dir);

    let error = open(dir).err().expect("the consumer needs three records");
    assert!(error.to_string().contains("consumer billing still needs records"), "{error}");
    let mut billing = Log::builder(dir.join("log")).consumer("billing").unwrap();
    let last = billing.nth(2).unwrap().unwrap();
    billing.commit(last.position()).unwrap();
    drop(billing);

    let (counters, _) = open(dir).unwrap();
    let error = counters.log.consumer("billing").unwrap_err();
    assert!(error.to_string().contains("missed records 4 to 5"), "{error}");
    counters.log.consumers().reset("billing", TailFrom::First).unwrap();
    add(&counters, 1);
    let next = counters.log.consumer("billing").unwrap().next().unwrap().unwrap();
    assert_eq!(next.seq(), Seq::new(6));
}

#[test]
fn after_a_restore_a_follower_needs_a_new_replica() {
    for (is_ahead, complaint) in [(false, "needs record"), (true, "has diverged")] {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        let follow = |name: &str, counters: &Counters<Directory>| {
            let mut follower = Follower::open(dir.join(name), name)?;
            support::catch_up(&mut follower, &WalShipper::new(counters.log.consumers()))
        };
        let (counters, _) = open(dir).unwrap();
        add(&counters, 1);
        follow("old", &counters).unwrap();
        back_up_the_log_first(&counters, dir);
        if is_ahead {
            follow("old", &counters).unwrap();
        }
        drop(counters);
        restore_log(dir);

        let (counters, _) = open(dir).unwrap();
        add(&counters, 1);
        let error = follow("old", &counters).unwrap_err();
        assert!(error.to_string().contains(complaint), "{error}");
        follow("new", &counters).unwrap();
    }
}
