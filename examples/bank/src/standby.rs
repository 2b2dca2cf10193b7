//! The standby: copies the leader's log, and connects again when the connection ends.

use std::net::{Ipv4Addr, TcpStream};
use std::ops::ControlFlow;
use std::path::Path;
use std::thread;

use ringwal::replication::{Follower, StreamTransport};
use ringwal::{Error, ReplicationError};

use crate::{Outcome, PAUSE, STANDBY, prepare};

/// Follows until an error needs an operator. Killing the process is a safe way to stop it.
pub fn run(dir: &Path, leader_port: u16) -> Outcome {
    let mut follower = Follower::open(dir, STANDBY)?;
    let mut reported = String::new();
    loop {
        let cause = match TcpStream::connect((Ipv4Addr::LOCALHOST, leader_port)).and_then(prepare) {
            Err(error) => format!("cannot reach the leader on port {leader_port}: {error}"),
            Ok(stream) => match follow(&mut follower, stream) {
                Err(error @ Error::Replication(ReplicationError::Connection { .. })) => {
                    error.to_string()
                }
                // Never rewind or start anew here. If the leader is the one that has lost records,
                // this replica is the last copy of confirmed commands.
                ended => return Ok(ended?),
            },
        };
        if cause != reported {
            eprintln!("{cause}");
            reported = cause;
        }
        thread::park_timeout(PAUSE);
    }
}

fn follow(follower: &mut Follower, stream: TcpStream) -> ringwal::Result<()> {
    let mut goal = None;
    let mut has_caught_up = false;
    follower.follow(StreamTransport::new(stream)?, |progress| {
        // Everything that an earlier standby has confirmed is before the end of the leader's log
        // at the start of this connection. Under load, the leader's current end may never be
        // reached.
        let goal = *goal.get_or_insert(progress.leader_seq);
        if !has_caught_up && progress.is_complete && progress.durable_seq >= goal {
            eprintln!("caught up at record {}", progress.durable_seq);
            has_caught_up = true;
        }
        ControlFlow::Continue(())
    })?;
    Ok(())
}
