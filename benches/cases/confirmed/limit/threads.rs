//! The limit for many appenders, who share their syncs on both sides.
//!
//! A writer thread syncs all waiting records and sends them, without waiting for a reply. The
//! follower syncs all bytes that have arrived, and replies with their total. A third thread
//! receives the replies, and wakes the appenders.
//!
//! ```text
//! block of the copy: | length u32 | that many bytes of the stream of records | padding |
//! ```

use std::io::{Read, Write};
use std::mem;
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::sync::{Condvar, Mutex};
use std::thread;
use std::time::Duration;

use ringwal::Seq;

use crate::confirmed::appenders::{Acknowledged, THREADS, THREADS_FILE_BYTES, mean_of_threads};
use crate::confirmed::limit::disk::{BLOCK_BYTES, Disk};
use crate::confirmed::network::connect;
use crate::records::{RECORD_BYTES, numbered};
use crate::rounds::{Outcome, Setup};

const LENGTH_BYTES: usize = 4;
const BLOCKS: usize = THREADS_FILE_BYTES / BLOCK_BYTES;
const UNPOISONED: &str = "no thread panics";

// Each thread has one record in flight, so every batch fits in a block.
const _: () = assert!(LENGTH_BYTES + THREADS as usize * RECORD_BYTES <= BLOCK_BYTES);

/// Appenders that are woken take only the second lock, so they do not delay the writer.
#[derive(Default)]
struct Leader {
    queue: Mutex<Queue>,
    submitted: Condvar,
    replies: Mutex<Replies>,
    replied: Condvar,
}

#[derive(Default)]
struct Queue {
    batch: Vec<u8>,
    last_seq: u64,
    is_closed: bool,
}

#[derive(Default)]
struct Replies {
    confirmed_seq: u64,
    is_ended: bool,
}

impl Leader {
    /// Returns once both sides have synced the record.
    fn append(&self, record: &[u8]) -> Outcome<Seq> {
        let mut queue = self.queue.lock().expect(UNPOISONED);
        let is_first = queue.batch.is_empty();
        queue.batch.extend_from_slice(record);
        queue.last_seq += 1;
        let seq = queue.last_seq;
        drop(queue);
        if is_first {
            self.submitted.notify_one();
        }

        let mut replies = self.replies.lock().expect(UNPOISONED);
        while replies.confirmed_seq < seq {
            if replies.is_ended {
                return Err("the follower has stopped".into());
            }
            replies = self.replied.wait(replies).expect(UNPOISONED);
        }
        Ok(Seq::new(seq))
    }

    fn close(&self) {
        self.queue.lock().expect(UNPOISONED).is_closed = true;
        self.submitted.notify_one();
    }

    fn write_batches(&self, mut disk: Disk, mut stream: &TcpStream) -> Outcome<()> {
        let mut batch = Vec::new();
        loop {
            let mut queue = self.queue.lock().expect(UNPOISONED);
            while queue.batch.is_empty() {
                if queue.is_closed {
                    return Ok(());
                }
                queue = self.submitted.wait(queue).expect(UNPOISONED);
            }
            mem::swap(&mut queue.batch, &mut batch);
            drop(queue);
            disk.commit(|mut block| Ok(block.write_all(&batch)?))?;
            stream.write_all(&batch)?;
            batch.clear();
        }
    }

    /// Runs until the connection ends.
    fn receive_replies(&self, mut stream: &TcpStream) {
        let mut total_bytes = [0; 8];
        while stream.read_exact(&mut total_bytes).is_ok() {
            let seq = u64::from_le_bytes(total_bytes) / RECORD_BYTES as u64;
            self.replies.lock().expect(UNPOISONED).confirmed_seq = seq;
            self.replied.notify_all();
        }
        self.replies.lock().expect(UNPOISONED).is_ended = true;
        self.replied.notify_all();
    }
}

/// Runs until the leader has nothing more to send.
fn follow(mut copy: Disk, mut stream: TcpStream) -> Outcome<()> {
    let mut received = [0; BLOCK_BYTES - LENGTH_BYTES];
    let mut total_bytes = 0;
    loop {
        let bytes = stream.read(&mut received)?;
        if bytes == 0 {
            return Ok(());
        }
        copy.commit(|mut block| {
            block.write_all(&(bytes as u32).to_le_bytes())?;
            Ok(block.write_all(&received[..bytes])?)
        })?;
        total_bytes += bytes as u64;
        stream.write_all(&total_bytes.to_le_bytes())?;
    }
}

/// The mean time of a confirmed write, in microseconds.
pub(in crate::confirmed) fn latency(setup: &Setup, round_trip: Duration) -> Outcome<f64> {
    let dir = setup.new_dir()?;
    let disk = Disk::zeroed(dir.path(), "leader", BLOCK_BYTES, BLOCKS)?;
    let copy = Disk::zeroed(dir.path(), "copy", BLOCK_BYTES, BLOCKS)?;
    let (near, far) = connect(round_trip)?;
    let leader = Leader::default();
    let (mean, acknowledged) = thread::scope(|scope| {
        let follower = scope.spawn(|| follow(copy, far));
        scope.spawn(|| leader.receive_replies(&near));
        let writer = scope.spawn(|| {
            let written = leader.write_batches(disk, &near);
            // Also after a failure, because this ends the follower, and with it every wait.
            let ended = near.shutdown(Shutdown::Write);
            written?;
            Outcome::Ok(ended?)
        });
        let measured = mean_of_threads(|record| leader.append(record));
        leader.close();
        // Their errors come first, because they are the cause of the appenders' error.
        follower.join().expect(UNPOISONED)?;
        writer.join().expect(UNPOISONED)?;
        measured
    })?;
    if dir.path().join("leader").metadata()?.len() > THREADS_FILE_BYTES as u64 {
        println!("  warning: the limit outgrew its prepared file, which slowed it");
    }
    verify(&dir.path().join("copy"), acknowledged)?;
    Ok(mean)
}

/// Checks that the copy has exactly the confirmed records, in order.
fn verify(copy: &Path, mut acknowledged: Acknowledged) -> Outcome<()> {
    let mut stored = Vec::new();
    for block in std::fs::read(copy)?.chunks(BLOCK_BYTES) {
        let (length, rest) = block.split_first_chunk().expect("a block is whole");
        stored.extend_from_slice(&rest[..u32::from_le_bytes(*length) as usize]);
    }
    assert_eq!(stored.len(), acknowledged.len() * RECORD_BYTES);
    acknowledged.sort_unstable();
    for (record, (_, number)) in stored.chunks(RECORD_BYTES).zip(acknowledged) {
        assert_eq!(record, numbered::<RECORD_BYTES>(number));
    }
    Ok(())
}
