//! State machines that earlier releases wrote open with the same state, and continue.
//!
//! | in `tests/releases/copies-RELEASE` | state |
//! |---|---|
//! | `machine-new` | killed after 5 commands; release 5 stored no snapshot of the default state |
//! | `machine-closed` | closed with a snapshot of 10 commands |
//! | `machine-killed` | has that snapshot, and was killed after 5 more commands |
//! | `machine-killed-copy` | its replica, which lacks those 5 |

use std::path::Path;

use ringwal::Log;
use ringwal::machine::Durable;
use support::releases::copies;

use super::copies::follow;
use super::ledger::{Ledger, command_after, state_after};
use super::sample;

const RELEASES: [u8; 7] = [5, 6, 7, 8, 21, 23, 24];

/// Checks the state, and then reopens it after a further command, and after a further snapshot.
fn assert_continues(dir: &Path, commands: u64) {
    let open = |count| {
        let ledger = Durable::<Ledger>::builder(dir).segment_bytes(16 << 10).open().unwrap();
        assert_eq!(ledger.read(Ledger::clone).unwrap(), state_after(count), "{dir:?}");
        ledger
    };
    open(commands).execute(&command_after(commands)).unwrap();
    open(commands + 1).close().unwrap();
    open(commands + 1);
}

#[test]
fn every_state_machine_opens_with_its_state_and_continues() {
    for release in sample(&RELEASES) {
        let root = copies(release, &["machine"]);
        for (name, commands) in [("machine-new", 5), ("machine-closed", 10), ("machine-killed", 15)]
        {
            assert_continues(&root.path().join(name), commands);
        }
    }
}

#[test]
fn the_standby_of_a_state_machine_is_promoted_as_it_is() {
    for release in sample(&RELEASES) {
        let root = copies(release, &["machine-killed-copy"]);
        let standby = root.path().join("machine-killed-copy");
        Log::builder(&standby).replica().unwrap().promote(u64::MAX).unwrap();
        assert_continues(&standby, 10);
    }
}

#[test]
fn the_standby_of_a_state_machine_catches_up_with_its_upgraded_leader() {
    for release in sample(&RELEASES) {
        let root = copies(release, &["machine-killed"]);
        let leader = root.path().join("machine-killed");
        let standby = root.path().join("machine-killed-copy");
        assert_continues(&leader, 15);
        follow(Log::builder(&leader), Log::builder(&standby), "copy")
            .unwrap()
            .promote(u64::MAX)
            .unwrap();
        assert_continues(&standby, 16);
    }
}
