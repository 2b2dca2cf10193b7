//! The fuzz target for the records of a state machine.
//!
//! ```text
//! | how, 1 | length, 2 | record | length, 2 | record | ...
//! ```
//!
//! With bit 0 of `how`, the offsets of chunks and the length and CRC in each end record are made to
//! hold. With bit 1, the log has freed earlier records.

use std::collections::BTreeMap;

use ringwal::format::machine::{Body, Entry, Survey};
use ringwal::machine::{Durable, StateMachine};
use ringwal::{Error, Kind, Log, Seq, SimDisk};
use serde::{Deserialize, Serialize};

/// Keeps every command.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Journal(Vec<Value>);

/// A command, with every shape whose length or depth the input decides.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Value {
    Nothing,
    Text(String),
    List(Vec<Value>),
    Map(BTreeMap<i64, Value>),
    Fields { number: u128, next: Option<Box<Value>> },
}

impl StateMachine for Journal {
    type Command = Value;
    type Reply = ();

    fn apply(&mut self, value: &Value) {
        self.0.push(value.clone());
    }
}

/// What parses encodes to the same bytes, the survey finds the snapshot that the specification
/// describes, and a log either is refused or opens with that snapshot and every later command.
pub fn machine(input: &[u8]) {
    let Some((&how, rest)) = input.split_first() else { return };
    let mut records = unpack(rest);
    if how & 1 != 0 {
        sign(&mut records);
    }
    let first_seq = if how & 2 != 0 { 10 } else { 1 };
    let mut survey = Survey::default();
    let mut entries = Vec::new();
    for (seq, record) in (first_seq..).zip(&records) {
        let Some(entry) = Entry::parse(record) else { continue };
        assert_eq!(&encoded(entry), record);
        survey.add(Seq::new(seq), entry);
        entries.push(entry);
    }
    let snapshot = newest_snapshot(&entries);
    let found = survey.snapshot.map(|it| (it.covers, it.bytes));
    assert_eq!(found, snapshot.as_ref().map(|(covers, bytes)| (*covers, bytes.len() as u64)));

    let disk = disk_of(&records, first_seq);
    let journal = match open(&disk) {
        Ok(journal) => journal,
        Err(Error::Machine(_) | Error::UnsupportedVersion { .. }) => return,
        Err(error) => panic!("{error}"),
    };
    assert_eq!(entries.len(), records.len(), "a foreign record is ignored");
    assert!(first_seq == 1 || !entries.is_empty(), "an emptied log opens");
    let mut expected = plain_replay(&entries, snapshot).unwrap_or_else(|| state(&journal));
    assert_eq!(state(&journal), expected);
    // The last number has no successor.
    if survey.commands() < u64::MAX - 1 {
        journal.execute(&Value::Nothing).expect("a machine that has opened");
        expected.apply(&Value::Nothing);
        let killed = disk.fork();
        journal.close().expect("a state that was decoded");
        for disk in [killed, disk] {
            assert_eq!(state(&open(&disk).expect("a log that has opened before")), expected);
        }
    }
}

fn unpack(mut input: &[u8]) -> Vec<Vec<u8>> {
    let mut records = Vec::new();
    while let Some((length, rest)) = input.split_first_chunk() {
        let (record, rest) = rest.split_at(rest.len().min(u16::from_le_bytes(*length).into()));
        records.push(record.to_vec());
        input = rest;
    }
    records
}

fn encoded(entry: Entry<'_>) -> Vec<u8> {
    let mut record = Vec::new();
    entry.encode(&mut record);
    record
}

fn sign(records: &mut [Vec<u8>]) {
    let mut snapshot = Vec::new();
    for record in records {
        let Some(mut entry) = Entry::parse(record) else { continue };
        match &mut entry.body {
            Body::Command { .. } | Body::Discarded { .. } => {}
            Body::Chunk { offset, bytes } => {
                if *offset == 0 {
                    snapshot.clear();
                }
                *offset = snapshot.len() as u64;
                snapshot.extend_from_slice(bytes);
            }
            Body::End { bytes, crc, .. } => {
                *bytes = snapshot.len() as u64;
                *crc = crc32c::crc32c(&snapshot);
            }
        }
        *record = encoded(entry);
    }
}

/// The last covered command and the bytes of the newest complete snapshot. Unlike the survey, this
/// searches backwards from each end record.
fn newest_snapshot(entries: &[Entry<'_>]) -> Option<(u64, Vec<u8>)> {
    (0..entries.len()).rev().find_map(|at| {
        let Entry { number, body: Body::End { bytes, crc, .. } } = entries[at] else { return None };
        let mut end = bytes;
        let mut chunks = Vec::new();
        for entry in entries[..at].iter().rev() {
            let (offset, chunk) = match entry.body {
                Body::Command { .. } | Body::Discarded { .. } => continue,
                Body::Chunk { offset, bytes } if entry.number == number => (offset, bytes),
                Body::Chunk { .. } | Body::End { .. } => return None,
            };
            end = end.checked_sub(chunk.len() as u64).filter(|&start| start == offset)?;
            chunks.push(chunk);
            if offset == 0 {
                chunks.reverse();
                let snapshot = chunks.concat();
                return (crc32c::crc32c(&snapshot) == crc).then_some((number, snapshot));
            }
        }
        None
    })
}

/// The state of a log that has opened.
fn plain_replay(entries: &[Entry<'_>], snapshot: Option<(u64, Vec<u8>)>) -> Option<Journal> {
    let (covers, mut journal) = match snapshot {
        Some((covers, bytes)) => (covers, decoded(&bytes)?),
        None => (0, Journal::default()),
    };
    let commands: Vec<_> = entries
        .iter()
        .filter_map(|entry| match entry.body {
            Body::Command { version, bytes } => Some((entry.number, (version, bytes))),
            _ => None,
        })
        .collect();
    let last = commands.last().map_or(0, |(number, _)| *number);
    let commands = BTreeMap::from_iter(commands);
    for number in covers + 1..=last {
        let (version, bytes) = commands.get(&number).expect("no gap between the commands");
        assert_eq!(*version, Journal::VERSION);
        journal.apply(&decoded(bytes)?);
    }
    Some(journal)
}

/// `None` for a value with a prefix, which the other decoder cannot read.
fn decoded<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    if bytes.starts_with(&[0xc1]) {
        return None;
    }
    Some(rmp_serde::from_slice(bytes).expect("a value that the machine has decoded"))
}

fn disk_of(records: &[Vec<u8>], first_seq: u64) -> SimDisk {
    let disk = SimDisk::new(1);
    let builder = Log::builder("sim").kind(Some(Kind::Machine));
    let mut rebuild = builder.disk(&disk).rebuild(Seq::new(first_seq)).expect("an empty disk");
    if !records.is_empty() {
        rebuild.push(1, records).expect("room");
    }
    rebuild.finish().expect("a disk that works");
    disk
}

fn open(disk: &SimDisk) -> ringwal::Result<Durable<Journal>> {
    // Small buffers: to clear large ones would take most of the time.
    Durable::builder("sim")
        .segment_bytes(4096)
        .batch_bytes(4096)
        .queue_bytes(65536)
        .disk(disk)
        .open()
}

fn state(journal: &Durable<Journal>) -> Journal {
    journal.read(Journal::clone).expect("a machine that has opened")
}
