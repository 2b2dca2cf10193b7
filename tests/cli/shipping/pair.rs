//! A leader and its replica, for tests that run with a raw log and with a state machine.

use std::path::{Path, PathBuf};

use ringwal::machine::{Durable, StateMachine};
use ringwal::{Consumers, Kind, Log, Result};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::once;
use crate::command::{assert_exit, new_dir, run, stderr};

pub(super) const KINDS: [Kind; 2] = [Kind::Raw, Kind::Machine];

/// The value that was last written.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Register(pub(super) u8);

impl StateMachine for Register {
    type Command = u8;
    type Reply = ();

    fn apply(&mut self, value: &u8) {
        self.0 = *value;
    }
}

/// A program that stores one value.
pub(super) enum Service {
    Raw(Log),
    Machine(Durable<Register>),
}

impl Service {
    pub(super) fn open(kind: Kind, dir: &Path) -> Result<Service> {
        match kind {
            Kind::Machine => Durable::open(dir).map(Service::Machine),
            _ => Log::open(dir).map(Service::Raw),
        }
    }

    pub(super) fn write(&self, value: u8) -> &Service {
        match self {
            Service::Raw(log) => _ = log.append([value]).unwrap(),
            Service::Machine(register) => register.execute(&value).unwrap(),
        }
        self
    }

    /// Takes a checkpoint or a snapshot, and frees the segments of earlier runs.
    pub(super) fn free(&self) {
        match self {
            Service::Raw(log) => {
                log.checkpoint(log.durable_seq(), "").unwrap();
                log.truncate_before(log.durable_seq()).unwrap();
            }
            Service::Machine(register) => register.snapshot().unwrap(),
        }
    }

    pub(super) fn value(&self) -> u8 {
        match self {
            Service::Raw(log) => log.reader().unwrap().last().unwrap().unwrap().data()[0],
            Service::Machine(register) => register.read(|it| it.0).unwrap(),
        }
    }

    pub(super) fn consumers(&self) -> Consumers {
        match self {
            Service::Raw(log) => log.consumers(),
            Service::Machine(register) => register.consumers(),
        }
    }
}

pub(super) struct Pair {
    pub(super) kind: Kind,
    pub(super) leader: PathBuf,
    pub(super) replica: PathBuf,
    /// The target of a backup that a message advises.
    pub(super) copy: PathBuf,
    _parent: TempDir,
}

impl Pair {
    /// Pairs that have the value 1 on both sides.
    pub(super) fn of_each_kind() -> impl Iterator<Item = Pair> {
        KINDS.into_iter().map(|kind| {
            println!("with {kind}");
            let (_parent, leader) = new_dir();
            let [replica, copy] = ["replica", "copy"].map(|it| leader.with_extension(it));
            let pair = Pair { kind, leader, replica, copy, _parent };
            pair.open(&pair.leader).write(1);
            pair.follow();
            pair
        })
    }

    pub(super) fn swapped(self) -> Pair {
        Pair { leader: self.replica, replica: self.leader, ..self }
    }

    pub(super) fn open(&self, dir: &Path) -> Service {
        Service::open(self.kind, dir).unwrap()
    }

    #[track_caller]
    pub(super) fn follow(&self) {
        assert_exit(&once(&self.replica, &self.leader), 0);
    }

    /// The message with which `follow` fails. It must contain `advice`.
    #[track_caller]
    pub(super) fn refusal(&self, advice: &str) -> String {
        let output = once(&self.replica, &self.leader);
        let said = stderr(&output);
        assert!(!output.status.success() && said.contains(advice), "{said}");
        said
    }

    /// Runs the first command `ringwal NAME` in a message about the replica.
    #[track_caller]
    pub(super) fn obey(&self, said: &str, name: &str) {
        let (_, rest) = said.split_once(&format!("ringwal {name} ")).expect(said);
        let mut words = rest.split([',', ';', ')']).next().unwrap().split_whitespace();
        let dir = match words.next() {
            Some("DIR") => &self.replica,
            Some("LEADER") => &self.leader,
            other => panic!("no stand-in for {other:?} in {said}"),
        };
        let mut args = vec![name];
        args.extend(words.map(|it| if it == "COPY" { self.copy.to_str().unwrap() } else { it }));
        assert_exit(&run(&args, dir), 0);
    }

    pub(super) fn lose_replica(&self) {
        std::fs::remove_dir_all(&self.replica).unwrap();
    }

    /// Follows into an empty directory, and frees the name if a message says so.
    pub(super) fn start_new_replica(&self) {
        self.lose_replica();
        let output = once(&self.replica, &self.leader);
        if !output.status.success() {
            self.obey(&stderr(&output), "consumers");
            self.follow();
        }
    }

    #[track_caller]
    pub(super) fn assert_takes_over_with(&self, value: u8) {
        let promoted = run(&["promote"], &self.replica);
        assert_exit(&promoted, 0);
        assert!(!stderr(&promoted).contains("warning"), "{promoted:?}");
        assert_eq!(self.open(&self.replica).value(), value);
    }
}
