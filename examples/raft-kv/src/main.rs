//! A key-value store replicated across three processes with openraft. ringwal stores votes, entries
//! and snapshots. See the README for a walk-through.
//!
//! | file | what it does |
//! |---|---|
//! | `node` | one node: its log, its Raft, its HTTP server |
//! | `machine` | the state machine: keys and values, and their snapshots |
//! | `network` | how nodes call each other |
//! | `http` | what clients and other nodes call |
//! | `cluster` | three nodes as processes, to be started, killed and started again |
//! | `torture` | clients that write while nodes are killed, and a check of their results |

mod cluster;
mod http;
mod machine;
mod network;
mod node;
mod torture;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};

openraft::declare_raft_types!(
    /// A command sets a key; its answer is empty.
    pub TypeConfig: D = machine::Set, R = ()
);

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[derive(Parser)]
#[command(version, about)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start three nodes on this machine, and stop them with Ctrl-C
    Cluster {
        /// The directory for the logs of the nodes
        dir: PathBuf,
    },
    /// Start one node
    Node(node::NodeArgs),
    /// Write from several clients while nodes are killed, and check that no acknowledged write is
    /// lost, nothing is made up, and no read goes back
    Torture {
        /// How long to kill nodes
        #[arg(long, value_name = "SECONDS", default_value_t = 60)]
        seconds: u64,
    },
}

#[tokio::main]
async fn main() -> ExitCode {
    let outcome = match Cli::parse().command {
        Command::Cluster { dir } => cluster::run(&dir).await,
        Command::Node(args) => node::run(args).await,
        Command::Torture { seconds } => torture::run(Duration::from_secs(seconds)).await,
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("{failure}");
            ExitCode::FAILURE
        }
    }
}
