//! A read replica of an event log, with an in-memory view: the total weight of each entity.
//!
//! ```sh
//! cargo run --example standby -- /tmp/standby ssh db1 ringwal ship /srv/events
//! ```
//!
//! A [`Follower`] writes the replica, and the view reads the replica with a tail. So the view shows
//! only what is durable here, and is rebuilt from local files after a restart.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use ringwal::replication::{Follower, StreamTransport, Transport};
use ringwal::wal::format::EventRecord;
use ringwal::{Error, Log, Result, Tail, TailFrom};

/// The totals of the events that the replica had when the view was built, and of all later ones.
#[derive(Default)]
struct View {
    totals: BTreeMap<u64, f64>,
    tail: Option<Tail>,
}

impl View {
    /// Applies the replica's new events. Returns whether there were any.
    fn refresh(&mut self, dir: &Path) -> Result<bool> {
        let mut has_changed = false;
        loop {
            let tail = match &mut self.tail {
                Some(tail) => tail,
                None => self.tail.insert(Log::builder(dir).tail(TailFrom::First)?),
            };
            match tail.next_timeout(Duration::ZERO) {
                Ok(None) => return Ok(has_changed),
                Ok(Some(record)) => {
                    let event = EventRecord::from_record(&record, dir)?;
                    *self.totals.entry(event.entity_id).or_default() += f64::from(event.weight);
                }
                // The replica has followed a truncation that affects the view, so start again.
                Err(Error::Truncated { .. }) => *self = View::default(),
                Err(error) => return Err(error),
            }
            has_changed = true;
        }
    }
}

/// Follows the leader, and calls `on_change` with the totals until it returns `Break`.
fn keep_view(
    dir: &Path,
    transport: impl Transport,
    mut on_change: impl FnMut(&BTreeMap<u64, f64>) -> ControlFlow<()>,
) -> Result<()> {
    let (mut view, mut failure) = (View::default(), None);
    Follower::open(dir, "view")?.follow(transport, |_| match view.refresh(&dir.join("wal")) {
        Ok(true) => on_change(&view.totals),
        Ok(false) => ControlFlow::Continue(()),
        Err(error) => {
            failure = Some(error);
            ControlFlow::Break(())
        }
    })?;
    failure.map_or(Ok(()), Err)
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    let [dir, program, args @ ..] = &args[..] else {
        return Err("usage: standby DIR COMMAND [ARGUMENT...]".into());
    };
    let mut command = Command::new(program);
    let mut ship = command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let (reader, writer) = ship.stdout.take().zip(ship.stdin.take()).ok_or("no pipes")?;
    let followed =
        keep_view(dir.as_ref(), StreamTransport::from_halves(reader, writer)?, |totals| {
            println!("{} entities, total weight {}", totals.len(), totals.values().sum::<f64>());
            ControlFlow::Continue(())
        });
    ship.kill()?;
    ship.wait()?;
    Ok(followed.map_err(|error| error.to_string())?)
}

#[cfg(test)]
mod tests {
    use ringwal::replication::{InProcessTransport, WalShipper};
    use ringwal::wal::{SignalEvent, WalConfig, WalHandle};

    use super::*;

    #[test]
    fn the_view_follows_the_leader_and_is_rebuilt_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let config = WalConfig { dir: dir.path().join("leader"), ..WalConfig::default() };
        let wal = WalHandle::open(config).unwrap().0;
        let append = |n: u64| {
            let (entity_id, weight) = (n % 2, n as f32);
            wal.append(SignalEvent { entity_id, signal_type: 0, weight, timestamp_nanos: n })
        };
        for (events, expected) in [(1..=4, [6.0, 4.0]), (5..=6, [12.0, 9.0])] {
            let (mut events, (near, far)) = (events, InProcessTransport::pair());
            let shipper = WalShipper::new(wal.consumers());
            let served = std::thread::spawn(move || shipper.serve(near));
            append(events.next().unwrap()).unwrap();
            let mut seen = Vec::new();
            let on_change = |totals: &BTreeMap<u64, f64>| {
                events.next().map(append).transpose().unwrap();
                seen = totals.values().copied().collect();
                let is_done = seen.iter().sum::<f64>() >= expected.iter().sum();
                if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            };
            keep_view(&dir.path().join("standby"), far, on_change).unwrap();
            served.join().unwrap().unwrap();
            assert_eq!(seen, expected);
        }
    }
}
