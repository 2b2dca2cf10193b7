//! The copies of a state machine that opens on a full disk.

use std::time::Duration;

use ringwal::{Consumers, Error, Result, Seq};

use super::service::{PAGES, Promise, Service, isolated};
use super::used_bytes;
use crate::copies::hosts;

/// Commits every record, and returns the last one.
fn consume(log: &Consumers) -> Result<Seq> {
    let mut consumer = log.open("audit")?;
    while let Some(record) = consumer.next_timeout(Duration::ZERO)? {
        consumer.commit(record.position())?;
    }
    Ok(consumer.committed().seq())
}

#[test]
fn a_follower_repeats_the_cut_of_abandoned_chunks_and_a_consumer_is_told_of_it() {
    isolated("the service", || {
        let [leader, standby] = hosts();
        let service = Service::open(&leader.disk, &Promise::default(), 0).unwrap();
        let log = service.machine.consumers();
        (0..PAGES).for_each(|_| service.execute().unwrap());
        service.machine.snapshot().unwrap();
        service.execute().unwrap();
        let last_command = consume(&log).unwrap();
        service.abandon_snapshot().unwrap_err();
        let promise = service.promise();
        drop((service, log));
        // This recovery makes the chunks durable.
        let service = Service::open(&leader.disk, &promise, 0).unwrap();
        let log = service.machine.consumers();
        let last_chunk = standby.follow_log(log.clone()).unwrap().durable_seq;
        assert!(last_chunk > last_command && consume(&log).unwrap() == last_chunk);
        drop((service, log));

        for spare in leader.disk.names().iter().filter(|name| name.starts_with("spare-")) {
            ringwal::io::Storage::remove(&leader.disk, spare).unwrap();
        }
        leader.disk.set_capacity(Some(used_bytes(&leader.disk) / 2));
        drop(Service::open(&leader.disk, &promise, 0).unwrap());
        leader.disk.set_capacity(None);
        let service = Service::open(&leader.disk, &promise, 0).unwrap();
        let log = service.machine.consumers();
        assert_eq!(standby.follow_log(log.clone()).unwrap().durable_seq, last_command);
        let Err(Error::Diverged { last_common, .. }) = consume(&log) else { panic!("no cut") };
        assert_eq!(log.reset("audit", last_common.next()).unwrap(), last_command.next());

        service.execute().unwrap();
        assert_eq!(standby.follow_log(log.clone()).unwrap().durable_seq, consume(&log).unwrap());
        standby.promote();
        Service::open(&standby.disk, &service.promise(), 0).unwrap();
    });
}
