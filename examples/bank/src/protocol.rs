//! The clients' requests, one per line. The README lists them with their replies.

use std::io::{self, BufRead, Read};
use std::str::FromStr;

use crate::bank::{Change, ClientId, Command};

const LINE_BYTES_MAX: u64 = 256;
const ACCOUNT_BYTES_MAX: usize = 64;

const REQUESTS: &str = "deposit CLIENT NUMBER TO AMOUNT, transfer CLIENT NUMBER FROM TO AMOUNT, \
                        balance ACCOUNT, last CLIENT, total, standby on or standby off";

pub enum Request {
    Execute(Command),
    Balance(String),
    Last(ClientId),
    Total,
    StandbyOn,
    StandbyOff,
}

/// Reads the next request, or why it is invalid. `None` if the client has left.
pub fn read(client: &mut impl BufRead) -> io::Result<Option<Result<Request, String>>> {
    let mut line = Vec::new();
    client.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    Ok(match line.last() {
        None => None,
        Some(b'\n') => Some(parse(&String::from_utf8_lossy(&line))),
        // A line that was cut off may still parse, with a smaller amount.
        Some(_) => Some(Err(format!("expected a newline within {LINE_BYTES_MAX} bytes"))),
    })
}

fn parse(line: &str) -> Result<Request, String> {
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    match words[..] {
        ["deposit", client, number, to, amount] => {
            let change = Change::Deposit { to: account(to)?, amount: integer(amount)? };
            execute(client, number, change)
        }
        ["transfer", client, number, from, to, amount] => {
            let from = account(from)?;
            let change = Change::Transfer { from, to: account(to)?, amount: integer(amount)? };
            execute(client, number, change)
        }
        ["balance", name] => Ok(Request::Balance(account(name)?)),
        ["last", client] => Ok(Request::Last(integer(client)?)),
        ["total"] => Ok(Request::Total),
        ["standby", "on"] => Ok(Request::StandbyOn),
        ["standby", "off"] => Ok(Request::StandbyOff),
        _ => Err(format!("expected {REQUESTS}")),
    }
}

fn execute(client: &str, number: &str, change: Change) -> Result<Request, String> {
    Ok(Request::Execute(Command { client: integer(client)?, number: integer(number)?, change }))
}

fn integer<T: FromStr>(word: &str) -> Result<T, String> {
    let bits = 8 * size_of::<T>();
    word.parse().map_err(|_| format!("expected an unsigned integer of {bits} bits, not {word:?}"))
}

fn account(word: &str) -> Result<String, String> {
    if word.len() > ACCOUNT_BYTES_MAX || !word.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(format!("expected an account of up to {ACCOUNT_BYTES_MAX} letters and digits"));
    }
    Ok(word.to_owned())
}
