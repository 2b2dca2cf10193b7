//! The fuzz target of the shipping protocol.
//!
//! The first byte of an input holds flags, and the rest is the frames of a stream. With bit 0,
//! their checksums are made to hold first. With bit 1 a leader receives them, otherwise a follower.

use std::io::{self, Cursor};
use std::time::Duration;

use ringwal::replication::{Follower, StreamTransport, Transport, WalShipper};
use ringwal::{Error, Log, ReplicationError, SimDisk, TailFrom, Verdict};

const RECORDS: [&str; 3] = ["one", "two", "three"];

/// A log with three records in two segments, and a checkpoint.
pub fn leader() -> Log {
    let log = Log::builder("sim").segment_bytes(8192).disk(&SimDisk::new(0)).open().unwrap();
    let seqs = RECORDS.map(|record| log.append(record).unwrap());
    log.checkpoint(seqs[1], "state").unwrap();
    log
}

/// A follower with a new replica.
pub fn follower(disk: &SimDisk) -> Follower {
    Follower::new(Log::builder("sim").disk(disk).replica().unwrap(), "standby").unwrap()
}

fn crc32c(bytes: &[u8]) -> u32 {
    let bit = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
    !bytes.iter().fold(!0, |crc, &byte| (0..8).fold(crc ^ u32::from(byte), bit))
}

fn sign(mut rest: &mut [u8]) {
    while let Some((header, after)) = rest.split_first_chunk_mut::<8>() {
        let length = u32::from_le_bytes([header[4], header[5], header[6], header[7]]);
        let Some((message, after)) = after.split_at_mut_checked(length as usize) else { return };
        if let Some((body, crc)) = message.split_last_chunk_mut() {
            *crc = crc32c(body).to_le_bytes();
        }
        rest = after;
    }
}

/// No peer changes a leader's records, or leaves a follower with a damaged replica.
pub fn shipping(input: &[u8]) {
    let Some((&how, bytes)) = input.split_first() else { return };
    let mut bytes = bytes.to_vec();
    if how & 1 != 0 {
        sign(&mut bytes);
    }
    let peer = StreamTransport::from_halves(Cursor::new(bytes), io::sink()).unwrap();
    if how & 2 != 0 { serve(peer) } else { follow(peer) }
}

fn serve(mut peer: StreamTransport) {
    let log = leader();
    let mut session = WalShipper::new(log.consumers()).stepped_session();
    while let Ok(request) = peer.receive(256, Duration::MAX) {
        session.reply(&request);
    }
    session.commit().unwrap();
    let last = log.append("four").unwrap();
    let records = log.reader().unwrap().map(|record| record.unwrap().into_data());
    assert!(records.take(3).eq(RECORDS.map(Vec::from)));
    for consumer in log.consumers().list().unwrap() {
        assert!(consumer.committed.unwrap().seq() < last, "{consumer:?}");
    }
}

fn follow(peer: StreamTransport) {
    let disk = SimDisk::new(0);
    let mut first = follower(&disk);
    let outcome = first.catch_up(peer);
    let is_expected =
        matches!(outcome, Ok(_) | Err(Error::Replication(_) | Error::OutOfRange { .. }));
    assert!(is_expected, "{outcome:?}");
    let Some(position) = first.position() else { return assert!(disk.names().is_empty()) };
    let disk = disk.crash();
    assert_eq!(follower(&disk).position(), Some(position));
    match Log::builder("sim").disk(&disk).verify() {
        Err(Error::Replication(ReplicationError::Incomplete { .. })) => {}
        verified => assert_ne!(verified.unwrap().verdict, Verdict::Corrupt),
    }
    let mut tail = Log::builder("sim").disk(&disk).tail(TailFrom::First).unwrap();
    while tail.next_timeout(Duration::ZERO).unwrap().is_some() {}
    assert_eq!(tail.next_seq(), position.seq().next());
}
