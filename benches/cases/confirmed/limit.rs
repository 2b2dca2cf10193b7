//! The least work that confirms a write: sync locally, send, sync there, and reply. Both sides
//! overwrite a zero-filled file, so no sync has to store metadata.

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use super::network::connect;
use super::{BULK_BYTES, LATENCY_FILE_BYTES, RECORD_BYTES, TIME, micros};
use crate::files::prepared_file;
use crate::records::numbered;
use crate::rounds::{Outcome, Samples, Setup};

const BLOCK_BYTES: usize = 4096;
/// One appender stops early if it has written this many blocks.
const BLOCKS_MAX: usize = LATENCY_FILE_BYTES / BLOCK_BYTES;
const BULK_WRITE_BYTES: usize = 2 << 20;

/// A file that is written in units of one size, each with its own sync.
struct Disk {
    file: File,
    /// Holds a unit at an address that direct I/O accepts.
    buf: Vec<u8>,
}

impl Disk {
    fn zeroed(dir: &Path, name: &str, unit_bytes: usize, units: usize) -> Outcome<Disk> {
        let path = prepared_file(dir, name, unit_bytes * units)?;
        let file = File::options().write(true).open(&path)?;
        // Some file systems have no direct I/O.
        #[cfg(target_os = "linux")]
        let file = {
            use std::os::unix::fs::OpenOptionsExt;
            File::options().write(true).custom_flags(libc::O_DIRECT).open(path).unwrap_or(file)
        };
        Ok(Disk { file, buf: vec![0; unit_bytes + BLOCK_BYTES] })
    }

    /// Lets `fill` prepare the next unit, and makes that durable.
    fn commit(&mut self, fill: impl FnOnce(&mut [u8]) -> Outcome<()>) -> Outcome<&[u8]> {
        let (start, len) = (self.buf.as_ptr().align_offset(BLOCK_BYTES), self.buf.len());
        let unit = &mut self.buf[start..][..len - BLOCK_BYTES];
        fill(unit)?;
        self.file.write_all(unit)?;
        self.file.sync_data()?;
        Ok(unit)
    }
}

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

/// The median time of one confirmed write, in microseconds.
pub(super) fn latency(setup: &Setup, round_trip: Duration) -> Outcome<f64> {
    run(setup, round_trip, [RECORD_BYTES, BLOCK_BYTES, BLOCKS_MAX], |leader| {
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
