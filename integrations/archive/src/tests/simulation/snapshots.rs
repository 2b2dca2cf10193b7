//! A state machine as the leader's application, and the state that each of its copies opens with.

use std::cell::RefCell;

use ringwal::machine::{Durable, StateMachine};
use ringwal::{Error, Kind, RecoveryPolicy, ReplicationError, Result, SimDisk};
use serde::{Deserialize, Serialize, Serializer};

use super::tree::{Content, Id};
use super::{Event, World};

/// A snapshot with this ballast has two chunks.
const BALLAST_BYTES: usize = 4200;

type Command = (usize, u64);

/// A command that is executed in the middle of a snapshot.
struct Interruption {
    table: Durable<Table>,
    command: Command,
    /// The number of chunks before it: 0 or 1.
    chunks: u64,
}

thread_local! {
    static INTERRUPTION: RefCell<Option<Interruption>> = const { RefCell::new(None) };
}

#[derive(Clone, Default, Deserialize)]
#[serde(from = "((), String, (), Content)")]
pub(super) struct Table(pub(super) Content);

/// Encodes as nothing, and executes the interruption that comes after this many chunks.
struct After(u64);

impl Serialize for After {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let due = INTERRUPTION.with_borrow_mut(|it| it.take_if(|it| it.chunks == self.0));
        if let Some(Interruption { table, command, .. }) = due {
            table.execute(&command).map_err(serde::ser::Error::custom)?;
        }
        serializer.serialize_unit()
    }
}

impl Serialize for Table {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (After(0), "x".repeat(BALLAST_BYTES), After(1), self.0).serialize(serializer)
    }
}

impl From<((), String, (), Content)> for Table {
    fn from((.., content): ((), String, (), Content)) -> Table {
        Table(content)
    }
}

impl StateMachine for Table {
    type Command = Command;
    type Reply = ();

    /// Every command leaves a trace, so a lost, repeated or reordered one shows.
    fn apply(&mut self, &(key, value): &Command) {
        self.0[key] = self.0[key].wrapping_mul(31).wrapping_add(value);
    }
}

impl World {
    /// Chooses a command for record `seq`, and tells the model about it.
    fn plan_command(&mut self, at: usize, seq: u64) -> Command {
        let machine = &mut self.machines[at];
        let key = self.rng.below(machine.content.len() as u64) as usize;
        let command = (key, self.rng.next_u64());
        let mut table = Table(machine.content);
        table.apply(&command);
        machine.content = table.0;
        machine.content_from = seq;
        command
    }

    pub(super) fn execute(&mut self, at: usize, table: &Durable<Table>) -> Result<()> {
        let seq = self.tree[self.machines[at].tip].seq + 1;
        table.execute(&self.plan_command(at, seq))?;
        self.machines[at].durable = seq;
        Ok(())
    }

    /// Takes a snapshot, often with a command before its first or its second chunk.
    pub(super) fn snapshot(&mut self, at: usize, table: &Durable<Table>) -> Result<()> {
        let before = self.machines[at].content;
        if self.rng.percent(60) {
            let chunks = self.rng.below(2);
            let command = self.plan_command(at, self.tree[self.machines[at].tip].seq + chunks + 1);
            INTERRUPTION.set(Some(Interruption { table: table.clone(), command, chunks }));
        }
        let outcome = table.snapshot();
        if INTERRUPTION.take().is_some() {
            self.machines[at].content = before;
        }
        outcome
    }

    /// Asserts that a state machine opens on `disk` with the state after its last record, which is
    /// on the path of `tip`. Returns the number of that record.
    pub(super) fn assert_opens(&mut self, disk: &SimDisk, tip: Id) -> u64 {
        let open = self.open(disk, RecoveryPolicy::Strict);
        let open = open.unwrap_or_else(|error| panic!("9: a copy does not open: {error}"));
        let last = self.tree.at(tip, open.recovered_seq());
        assert_eq!(open.content(), Some(self.tree[last].content), "9: a copy has another state");
        if open.consumers().state().unwrap().first_seq > 1 {
            self.count(Event::SnapshotLoaded);
        }
        open.recovered_seq()
    }

    /// Promotes a copy of the files of a state machine's replica.
    pub(super) fn assert_opens_or_is_incomplete(&mut self, at: usize) {
        if self.kind != Kind::Machine {
            return;
        }
        let disk = self.machines[at].disk.fork();
        match self.builder().disk(&disk).replica().unwrap().promote(u64::MAX) {
            Ok(last) => assert_eq!(self.assert_opens(&disk, self.machines[at].tip), last.get()),
            Err(Error::Replication(ReplicationError::Incomplete { .. })) => {
                self.count(Event::SnapshotIncomplete);
            }
            Err(error) => panic!("9: a replica cannot be promoted: {error}"),
        }
    }
}
