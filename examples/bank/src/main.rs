//! A bank with a standby. The README shows how to run it, and how to fail over.
//!
//! | module | job |
//! |---|---|
//! | `bank` | the state machine |
//! | `protocol` | parses the clients' requests |
//! | `leader` | serves the clients and the standby |
//! | `standby` | copies the leader's log |

mod bank;
mod leader;
mod protocol;
mod standby;

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{fs, io};

use clap::Parser;
use ringwal::machine::Durable;
use ringwal::{Log, Seq};

use crate::bank::Bank;

/// The follower's name, whichever of the two machines has that role.
const STANDBY: &str = "standby";
/// The time between two attempts or checks.
const PAUSE: Duration = Duration::from_millis(100);
/// A connection ends if its peer is silent, or does not read, for this long.
const IDLE_MAX: Duration = Duration::from_secs(60);

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// A bank with a standby.
#[derive(Parser)]
enum Action {
    /// Create a bank without accounts, in a new directory.
    Init { dir: PathBuf },
    /// Serve the clients and the standby, until SIGINT or SIGTERM.
    Lead(leader::Options),
    /// Be the standby. A missing or empty directory becomes a new replica.
    Follow {
        dir: PathBuf,
        /// The leader's --standby-port, on 127.0.0.1.
        #[arg(long)]
        leader_port: u16,
    },
    /// Let a stopped standby lead. Stop the old leader first.
    Promote { dir: PathBuf },
    /// Let a stopped leader follow.
    Demote { dir: PathBuf },
    /// Discard a stopped standby's records after LAST_COMMON.
    Rewind { dir: PathBuf, last_common: u64 },
    /// Copy the log, which may be in use, to a new directory.
    Backup { dir: PathBuf, target: PathBuf },
}

fn main() -> ExitCode {
    match run(Action::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(action: Action) -> Outcome {
    match action {
        Action::Init { dir } => init(&dir)?,
        Action::Lead(options) => leader::run(&options)?,
        Action::Follow { dir, leader_port } => standby::run(&dir, leader_port)?,
        Action::Promote { dir } => {
            // Every write is confirmed before its reply, so a missing one was never acknowledged.
            let last_seq = Log::builder(dir).replica()?.promote(u64::MAX)?;
            eprintln!("promoted at record {last_seq}");
        }
        Action::Demote { dir } => drop(Log::builder(dir).demote()?),
        Action::Rewind { dir, last_common } => {
            Log::builder(dir).replica()?.rewind(Seq::new(last_common))?
        }
        Action::Backup { dir, target } => drop(Log::builder(dir).backup_to(target)?),
    }
    Ok(())
}

fn init(dir: &Path) -> Outcome {
    if fs::exists(dir)? {
        return Err(format!("{} exists; a new bank needs a new directory", dir.display()).into());
    }
    Ok(Durable::<Bank>::open(dir)?.close()?)
}

fn prepare(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(IDLE_MAX))?;
    stream.set_write_timeout(Some(IDLE_MAX))?;
    Ok(stream)
}
