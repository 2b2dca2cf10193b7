//! An existing log of each kind is opened with `direct_io(false)` on both machines, confirms its
//! writes through `ringwal ship`, and fails over.

use std::any::Any;
use std::path::Path;
use std::time::Duration;

use ringwal::kv::DataWal;
use ringwal::machine::Durable;
use ringwal::replication::WalShipper;
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Backend, Consumers, Durability, Log, Seq};

use super::pair::Register;
use super::{follow_via, kill, once};
use crate::command::{Writer, assert_exit, new_dir, run};

/// An open log that has just made a write.
struct Leader {
    backend: Backend,
    consumers: Consumers,
    _handle: Box<dyn Any>,
}

/// Opens a log with this value of `direct_io`, checks that it has the given number of writes, and
/// adds one. The option is on by default in these logs.
type Write = fn(&Path, bool, u8) -> Leader;

fn fail_over_twice(write: Write) {
    let (_parent, mut leader) = new_dir();
    let mut standby = leader.with_extension("other");
    drop(write(&leader, true, 0));
    assert_exit(&once(&standby, &leader), 0);
    for writes in 1..3 {
        let service = write(&leader, false, writes);
        assert!(!service.backend.direct_io);
        let follower = Writer::spawn(follow_via(&standby, &[], &[], &leader));
        let shipper = WalShipper::new(service.consumers.clone());
        assert!(shipper.wait_for("standby", Seq::NONE, Duration::from_secs(300)).unwrap());

        // The leader is lost, so the standby gets nothing that it has not confirmed.
        kill(follower);
        drop((shipper, service));
        assert_exit(&run(&["verify"], &leader), 0);
        assert_exit(&run(&["promote"], &standby), 0);
        leader = standby;
        standby = leader.with_extension(writes.to_string());
    }
    write(&leader, false, 3);
}

#[test]
fn a_raw_log_fails_over_without_direct_io() {
    fail_over_twice(|dir, direct_io, writes| {
        let log = Log::builder(dir).direct_io(direct_io).open().unwrap();
        assert_eq!(support::contents(&log), Vec::from_iter((0..writes).map(|it| [it])));
        log.append([writes]).unwrap();
        let backend = log.backend().clone();
        Leader { backend, consumers: log.consumers(), _handle: Box::new(log) }
    });
}

#[test]
fn an_event_log_fails_over_without_direct_io() {
    fail_over_twice(|dir, direct_io, writes| {
        let config = WalConfig { dir: dir.into(), ..WalConfig::default() };
        let (wal, events, _) = WalHandle::builder(config).direct_io(direct_io).open().unwrap();
        assert!(events.iter().map(|it| it.entity_id).eq(0..writes.into()));
        let entity_id = writes.into();
        let event = SignalEvent { entity_id, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
        wal.append(event).unwrap();
        let backend = wal.backend().clone();
        Leader { backend, consumers: wal.consumers(), _handle: Box::new(wal) }
    });
}

#[test]
fn a_synced_store_fails_over_without_direct_io() {
    fail_over_twice(|dir, direct_io, writes| {
        let builder = DataWal::builder(dir).durability(Durability::Synced);
        let store = builder.direct_io(direct_io).open().unwrap();
        assert_eq!(store.len().unwrap(), usize::from(writes));
        store.put([writes], "value").unwrap();
        let backend = store.backend().clone();
        Leader { backend, consumers: store.consumers(), _handle: Box::new(store) }
    });
}

#[test]
fn streams_fail_over_without_direct_io() {
    fail_over_twice(|dir, direct_io, writes| {
        let streams = Streams::builder(dir).direct_io(direct_io).open().unwrap();
        let stream = streams.stream("orders").unwrap();
        assert_eq!(stream.range().unwrap(), 0..writes.into());
        stream.append([writes]).unwrap();
        let backend = streams.backend().clone();
        Leader { backend, consumers: streams.consumers(), _handle: Box::new(streams) }
    });
}

#[test]
fn a_state_machine_fails_over_without_direct_io() {
    fail_over_twice(|dir, direct_io, writes| {
        let register = Durable::<Register>::builder(dir).direct_io(direct_io).open().unwrap();
        assert_eq!(register.read(|it| it.0).unwrap(), writes);
        register.execute(&(writes + 1)).unwrap();
        let backend = register.backend().clone();
        Leader { backend, consumers: register.consumers(), _handle: Box::new(register) }
    });
}

#[test]
fn a_written_store_needs_no_option() {
    let (_parent, dir) = new_dir();
    assert!(
        !DataWal::builder(dir).durability(Durability::Written).open().unwrap().backend().direct_io
    );
}
