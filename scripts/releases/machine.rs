//! `machine DIR FROM TO close|exit` checks that a state machine has applied `FROM` commands, and
//! executes more until it has `TO`. With `exit`, it ends without a snapshot, as if it were killed.

#[path = "../../tests/format/releases/ledger.rs"]
mod ledger;

use ledger::{Ledger, command_after, state_after};
use ringwal::machine::Durable;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [dir, from, to, end] = &args[..] else {
        return Err("usage: machine DIR FROM TO close|exit".into());
    };
    let from = from.parse()?;
    let ledger = Durable::<Ledger>::builder(dir).segment_bytes(16 << 10).open()?;
    assert_eq!(ledger.read(Ledger::clone)?, state_after(from));
    for count in from..to.parse()? {
        ledger.execute(&command_after(count))?;
    }
    if end == "exit" {
        std::process::exit(0);
    }
    Ok(ledger.close()?)
}
