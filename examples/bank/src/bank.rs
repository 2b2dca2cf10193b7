//! The state: the balances, and each client's last command, so that a retry is not applied twice.

use std::collections::BTreeMap;
use std::fmt;

use ringwal::machine::StateMachine;
use serde::{Deserialize, Serialize};

const ACCOUNTS_MAX: usize = 1_000_000;

/// Clients are never forgotten, so this type limits their number.
pub type ClientId = u16;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Bank {
    balances: BTreeMap<String, u64>,
    /// This is part of the state, so it reaches the standby with the change that it describes.
    last: BTreeMap<ClientId, (Command, Reply)>,
}

/// A client numbers its commands from 1, and sends the next only when it has the last one's reply.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Command {
    pub client: ClientId,
    pub number: u64,
    pub change: Change,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub enum Change {
    Deposit { to: String, amount: u64 },
    Transfer { from: String, to: String, amount: u64 },
}

/// The new balance of the first account that the command names.
pub type Reply = Result<u64, Refusal>;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Refusal {
    NumberUsed,
    Overdrawn,
    Overflow,
    SameAccount,
    TooManyAccounts,
}

impl StateMachine for Bank {
    type Command = Command;
    type Reply = Reply;

    fn apply(&mut self, command: &Command) -> Reply {
        // A retry is recognized here, and not before `execute`. Two copies of a command can arrive
        // at once, and the reply to a retry must also wait until the standby has the original.
        if let Some((last, reply)) = self.last.get(&command.client)
            && last == command
        {
            return *reply;
        }
        if command.number <= self.last_number(command.client) {
            return Err(Refusal::NumberUsed);
        }
        let reply = match &command.change {
            Change::Deposit { to, amount } => self.deposit(to, *amount),
            Change::Transfer { from, to, amount } => self.transfer(from, to, *amount),
        };
        self.last.insert(command.client, (command.clone(), reply));
        reply
    }
}

impl Bank {
    pub fn balance(&self, account: &str) -> u64 {
        self.balances.get(account).copied().unwrap_or(0)
    }

    pub fn total(&self) -> u128 {
        self.balances.values().copied().map(u128::from).sum()
    }

    /// The number of the client's last command; 0 if it has sent none.
    pub fn last_number(&self, client: ClientId) -> u64 {
        self.last.get(&client).map_or(0, |(command, _)| command.number)
    }

    fn deposit(&mut self, to: &str, amount: u64) -> Reply {
        if self.balances.len() >= ACCOUNTS_MAX && !self.balances.contains_key(to) {
            return Err(Refusal::TooManyAccounts);
        }
        let balance = self.balance(to).checked_add(amount).ok_or(Refusal::Overflow)?;
        self.balances.insert(to.to_owned(), balance);
        Ok(balance)
    }

    fn transfer(&mut self, from: &str, to: &str, amount: u64) -> Reply {
        if from == to {
            return Err(Refusal::SameAccount);
        }
        let left = self.balance(from).checked_sub(amount).ok_or(Refusal::Overdrawn)?;
        // Nothing is rolled back, so the last step that can refuse is the first to change anything.
        self.deposit(to, amount)?;
        if let Some(balance) = self.balances.get_mut(from) {
            *balance = left;
        }
        Ok(left)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Refusal::NumberUsed => "the number is not above the client's last; ask for `last`",
            Refusal::Overdrawn => "the balance is too low",
            Refusal::Overflow => "the balance would be too high",
            Refusal::SameAccount => "the two accounts are the same",
            Refusal::TooManyAccounts => "the bank has too many accounts",
        })
    }
}
