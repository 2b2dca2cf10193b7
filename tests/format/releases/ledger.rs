//! The state machine of the golden logs. `scripts/releases/machine.rs` includes this file, so it
//! must compile with every release from the fifth on.

use std::collections::BTreeMap;

use ringwal::machine::StateMachine;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    commands: u64,
    balances: BTreeMap<String, i64>,
    notes: Vec<Option<String>>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Deposit { account: String, amount: i64 },
    Note(Option<String>),
}

impl StateMachine for Ledger {
    type Command = Command;
    type Reply = ();
    const VERSION: u32 = 2;

    fn apply(&mut self, command: &Command) {
        self.commands += 1;
        match command {
            Command::Deposit { account, amount } => {
                *self.balances.entry(account.clone()).or_default() += amount;
            }
            Command::Note(note) => self.notes.push(note.clone()),
        }
    }
}

/// The command that follows `count` others in every log.
pub(crate) fn command_after(count: u64) -> Command {
    match count % 4 {
        0 => Command::Note(Some(format!("note {count}"))),
        1 => Command::Note(None),
        _ => Command::Deposit { account: format!("no. {}", count % 3), amount: 4 - count as i64 },
    }
}

pub(crate) fn state_after(count: u64) -> Ledger {
    let mut ledger = Ledger::default();
    for before in 0..count {
        ledger.apply(&command_after(before));
    }
    ledger
}
