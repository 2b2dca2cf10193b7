//! The least work that confirms a write: sync locally, send, sync there, and reply. Both sides
//! overwrite a zero-filled file, so no sync has to store metadata.
//!
//! One appender does all of the leader's work itself. [`threads`] is the limit for many.

mod disk;
pub(super) mod threads;

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use super::BULK_BYTES;
use super::appenders::{LATENCY_FILE_BYTES, TIME, micros};
use super::network::connect;
use crate::records::{RECORD_BYTES, numbered};
use crate::rounds::{Outcome, Samples, Setup};

use disk::{BLOCK_BYTES, Disk};

/// One appender stops early if it has written this many blocks.
const BLOCKS_MAX: usize = LATENCY_FILE_BYTES / BLOCK_BYTES;
const BULK_WRITE_BYTES: usize = 2 << 20;

struct Leader {
    disk: Disk,
    stream: TcpStream,
    message_bytes: usize,
    sent: u64,
}

impl Leader {
    fn append_and_send(&mut self) -> Outcome<()> {
        self.sent += 1;
        let record = numbered::<RECORD_BYTES>(self.sent);
        let unit = self.disk.commit(|mut unit| Ok(unit.write_all(&record)?))?;
        Ok(self.stream.write_all(&unit[..self.message_bytes])?)
    }

    fn receive_reply(&mut self) -> Outcome<()> {
        Ok(self.stream.read_exact(&mut [0])?)
    }
}

/// Runs `load`, which sends up to `units` messages, and then checks that the copy has each of them.
fn run(
    setup: &Setup,
    round_trip: Duration,
    [message_bytes, unit_bytes, units]: [usize; 3],
    load: impl FnOnce(&mut Leader) -> Outcome<f64>,
) -> Outcome<f64> {
    let (dir, (stream, mut far)) = (setup.new_dir()?, connect(round_trip)?);
    let disk = Disk::zeroed(dir.path(), "leader", unit_bytes, units)?;
    let mut copy = Disk::zeroed(dir.path(), "copy", unit_bytes, units)?;
    // The follower ends with an error when the leader closes the connection.
    let follower = std::thread::spawn(move || -> Outcome<()> {
        loop {
            copy.commit(|unit| Ok(far.read_exact(&mut unit[..message_bytes])?))?;
            far.write_all(&[1])?;
        }
    });
    let mut leader = Leader { disk, stream, message_bytes, sent: 0 };
    let (result, sent) = (load(&mut leader)?, leader.sent);
    drop(leader);
    let _closed = follower.join();
    let (mut copy, mut unit) = (File::open(dir.path().join("copy"))?, vec![0; unit_bytes]);
    for number in 1..=sent {
        copy.read_exact(&mut unit)?;
        assert_eq!(unit[..RECORD_BYTES], numbered::<RECORD_BYTES>(number));
    }
    Ok(result)
}

/// The median time of a confirmed write of one appender, in microseconds.
pub(super) fn latency(setup: &Setup) -> Outcome<f64> {
    run(setup, Duration::ZERO, [RECORD_BYTES, BLOCK_BYTES, BLOCKS_MAX], |leader| {
        let (start, mut times) = (Instant::now(), Vec::new());
        while times.is_empty() || start.elapsed() < TIME && times.len() < BLOCKS_MAX {
            let begun = Instant::now();
            leader.append_and_send()?;
            leader.receive_reply()?;
            times.push(micros(begun));
        }
        Ok(Samples(times).median())
    })
}

/// MiB per second, if the leader waits for no reply until it has sent everything.
pub(super) fn bulk(setup: &Setup, round_trip: Duration) -> Outcome<f64> {
    let units = BULK_BYTES / BULK_WRITE_BYTES;
    run(setup, round_trip, [BULK_WRITE_BYTES, BULK_WRITE_BYTES, units], |leader| {
        let start = Instant::now();
        (0..units).try_for_each(|_| leader.append_and_send())?;
        (0..units).try_for_each(|_| leader.receive_reply())?;
        Ok((BULK_BYTES >> 20) as f64 / start.elapsed().as_secs_f64())
    })
}
