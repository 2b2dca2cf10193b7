//! A service that stores a list of numbers, in a raw log or in a state machine.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringwal::Log;
use ringwal::machine::{Durable, StateMachine};
use ringwal::replication::WalShipper;

use crate::fixture::{Fixture, PROGRAM};

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
pub struct Numbers(Vec<u8>);

impl StateMachine for Numbers {
    type Command = u8;
    type Reply = ();

    fn apply(&mut self, number: &u8) {
        self.0.push(*number);
    }
}

/// The `ringwal` command. Cargo does not build another package's program for a test.
pub fn find_ringwal(test: &str) -> Option<PathBuf> {
    let path = Path::new(PROGRAM).with_file_name("ringwal");
    if !path.exists() {
        support::skipped!("{test}: no ringwal command; run `cargo build --features cli` first");
        return None;
    }
    Some(path)
}

pub struct Service {
    fixture: Fixture,
    pub is_machine: bool,
}

impl Deref for Service {
    type Target = Fixture;

    fn deref(&self) -> &Fixture {
        &self.fixture
    }
}

pub fn of_each_kind() -> impl Iterator<Item = Service> {
    [false, true].into_iter().map(|is_machine| {
        println!("state machine: {is_machine}");
        Service { fixture: Fixture::local(), is_machine }
    })
}

impl Service {
    /// Adds a number, takes a checkpoint or a snapshot, and frees what no consumer holds.
    pub fn add(&self, name: &str, number: u8) {
        if self.is_machine {
            let state = Durable::<Numbers>::open(self.path(name)).unwrap();
            state.execute(&number).unwrap();
            state.close().unwrap();
        } else {
            let log = Log::open(self.path(name)).unwrap();
            let seq = log.append([number]).unwrap();
            log.checkpoint_and_truncate(seq, replay(&log)).unwrap();
            log.close().unwrap();
        }
    }

    /// Adds a number, and waits until `follower` has confirmed it.
    pub fn add_confirmed(&self, name: &str, number: u8, follower: &str) {
        let patience = Duration::from_mins(10);
        if self.is_machine {
            let builder = Durable::<Numbers>::builder(self.path(name));
            builder.follower(follower, patience).open().unwrap().execute(&number).unwrap();
        } else {
            let log = Log::open(self.path(name)).unwrap();
            let seq = log.append([number]).unwrap();
            assert!(WalShipper::new(log.consumers()).wait_for(follower, seq, patience).unwrap());
        }
    }

    pub fn numbers(&self, name: &str) -> Vec<u8> {
        if self.is_machine {
            Durable::<Numbers>::open(self.path(name)).unwrap().read(|it| it.0.clone()).unwrap()
        } else {
            replay(&Log::open(self.path(name)).unwrap())
        }
    }

    /// The numbers that a restore with these arguments gives.
    #[track_caller]
    pub fn restored(&self, arguments: &str) -> Vec<u8> {
        let _absent = std::fs::remove_dir_all(self.path("restored"));
        self.json(&format!("restore {arguments} restored"));
        self.numbers("restored")
    }

    /// Waits until the archive has the last record of the closed log `name`.
    pub fn wait_until_archived(&self, name: &str) {
        let last_seq = self.log(name).consumers().state().unwrap().last_seq;
        support::poll_until(|| self.json("status URL")["archived_seq"] == last_seq);
    }
}

fn replay(log: &Log) -> Vec<u8> {
    let mut numbers = log.last_checkpoint().map(|it| it.payload.to_vec()).unwrap_or_default();
    // Record N has the N-th number.
    numbers.truncate(log.first_seq().get() as usize - 1);
    numbers.extend(support::contents(log).concat());
    numbers
}
