//! The manual's plan for a standby's disk.

use std::collections::VecDeque;
use std::time::Duration;

use ringwal::Kind;

use super::hosts::{Hosts, for_each_kind};
use crate::command::assert_exit;
use crate::full_disk::fixtures::{PAGE, with_own_mounts};
use crate::shipping::assert_says;

const KINDS: [Kind; 4] = [Kind::Kv, Kind::Streams, Kind::Machine, Kind::Raw];
const KEYS: u8 = 4;
/// The lag of a consumer of the leader, which keeps the leader's size steady.
const LAG_ROUNDS: u8 = 10;
/// The outage is shorter than that lag, so the leader frees segments throughout.
const LAST_ROUND: u8 = LAG_ROUNDS + 9;

/// Runs the leader through an outage of its standby, and returns its largest size.
fn write_through_an_outage(hosts: &Hosts) -> u64 {
    let mut leader_bytes_max = 0;
    let mut positions = VecDeque::new();
    let service = hosts.open(&hosts.db1, 0);
    let mut audit = service.consumers().open("audit").unwrap();
    for round in 1..=LAST_ROUND {
        (0..3 * KEYS).for_each(|count| service.put(count % KEYS, round).unwrap());
        let unread = std::iter::from_fn(|| audit.next_timeout(Duration::ZERO).unwrap());
        positions.push_back(unread.last().unwrap().position());
        leader_bytes_max = leader_bytes_max.max(hosts.db1.used_bytes());
        if round > LAG_ROUNDS {
            audit.commit(positions.pop_front().unwrap()).unwrap();
        }
        service.free().unwrap();
        if round == LAG_ROUNDS {
            hosts.catch_up(&service, 0);
        }
    }
    leader_bytes_max
}

#[test]
fn twice_the_leaders_size_outlasts_an_outage_and_once_does_not() {
    let Some(root) = with_own_mounts("twice_the_leaders_size_outlasts_an_outage") else { return };
    assert!(PAGE.contains("A replica needs twice its leader's largest size"));
    for_each_kind(&KINDS, |kind| {
        let hosts = Hosts::new(&root, kind);
        let leader_bytes_max = write_through_an_outage(&hosts);
        eprintln!("with {kind}, whose leader took {leader_bytes_max} bytes");
        hosts.db2.resize(leader_bytes_max);
        assert_says(&hosts.follow_once(0), 1, "not enough disk space");
        let removal = hosts.db1.shell("ringwal consumers /srv/orders --remove audit").output();
        assert_exit(&removal.unwrap(), 0);
        assert_says(&hosts.follow_once(0), 1, "not enough disk space");

        hosts.db2.resize(2 * leader_bytes_max);
        assert_says(&hosts.follow_once(0), 0, "lag 0");
        let service = hosts.promote(0);
        (0..KEYS).for_each(|key| service.assert_has(key, LAST_ROUND));
    });
}
