//! Where fuzzing begins: the golden corpus, in the form of each target, and inputs that found
//! something once.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringwal::format::{State, state_file};
use ringwal::replication::{SimSession, Transport, WalShipper};
use ringwal::wal::format::{EventRecord, encode_batch};
use ringwal::{Seq, SimDisk};

use crate::fuzz::files::{LOG_ID, SEGMENT, gathered, pack};
use crate::fuzz::machine::{Journal, Value};
use crate::fuzz::shipping::{follower, leader};
use crate::history::{GOLDEN, GOLDEN_PERIODS};
use crate::machine::interleaved;

/// The inputs to begin with, with their names.
pub(crate) fn seeds(target: &str) -> Vec<(String, Vec<u8>)> {
    let plain = |prefix: &str| {
        let files = golden(prefix).into_iter();
        files.flat_map(|(name, bytes)| [0, 1].map(|how| (name.clone(), how, bytes.clone())))
    };
    let with_how = |prefix: &str| {
        let input = |(name, how, bytes): (String, u8, Vec<u8>)| {
            let bytes = if prefix == "state_" { gathered(&bytes) } else { bytes };
            (format!("{name}-{how}"), [&[how][..], &bytes].concat())
        };
        plain(prefix).map(input).collect()
    };
    match target {
        "batch" => with_how("batch_"),
        "segment" => with_how("segment_"),
        "state" => with_how("state_"),
        "history" => [("golden", GOLDEN), ("periods", GOLDEN_PERIODS)]
            .into_iter()
            .flat_map(|(name, it)| {
                [0, 1].map(|how| (format!("{name}-{how}"), [&[how], it].concat()))
            })
            .collect(),
        "directory" => directories(),
        "events" => event_logs(),
        "machine" => machine_logs(),
        "shipping" => sessions(),
        other => unreachable!("no target {other}"),
    }
}

/// Inputs that broke a promise once, and must not again.
pub(crate) fn kept(target: &str) -> Vec<(String, Vec<u8>)> {
    read_all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/format/fuzz/kept").join(target), "")
}

fn golden(prefix: &str) -> Vec<(String, Vec<u8>)> {
    read_all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/corpus"), prefix)
}

fn read_all(dir: &Path, prefix: &str) -> Vec<(String, Vec<u8>)> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    let named = paths.iter().map(|path| (path.file_name().unwrap().to_str().unwrap(), path));
    let mine = named.filter(|(name, _)| name.starts_with(prefix));
    mine.map(|(name, path)| (name.to_owned(), fs::read(path).unwrap())).collect()
}

/// Each segment of the corpus alone, with the `state` of a new log, and with each of the corpus;
/// and two segments in a row.
fn directories() -> Vec<(String, Vec<u8>)> {
    let mut found = vec![("empty".to_owned(), vec![0])];
    let mut state = State::new(LOG_ID, 0, 1);
    state.generation = 1;
    let new = ("new".to_owned(), state_file(&state, None));
    let states: Vec<_> = golden("state_").into_iter().chain([new]).collect();
    let batch = golden("batch_padded").remove(0).1;
    for (name, segment) in golden("segment_") {
        found.push((name.clone(), pack(&[(SEGMENT, &segment)], false)));
        for (state_name, state) in &states {
            let files = [("state", state.as_slice()), (SEGMENT, &segment)];
            found.push((format!("{name}-{state_name}"), pack(&files, false)));
        }
        let mut next = batch.clone();
        next[8] = 7;
        let second = ("wal-00000000000000000007.seg", next.as_slice());
        let files = [("state", states.last().unwrap().1.as_slice()), (SEGMENT, &segment), second];
        found.push((format!("{name}-and-another"), pack(&files, true)));
    }
    found
}

fn event_logs() -> Vec<(String, Vec<u8>)> {
    let event = |n| EventRecord { entity_id: n, signal_type: 3, weight: 0.5, timestamp_nanos: n };
    let first = encode_batch(&[event(1), event(2)], 1, 9).unwrap();
    let second = encode_batch(&[event(3)], 3, 9).unwrap();
    let both = [first.as_slice(), &second].concat();
    let third = encode_batch(&[event(4), event(5)], 4, 9).unwrap();
    let other = "wal-00000000000000000004.seg";
    let state = golden("state_second_slot").remove(0).1;
    let inputs = [
        ("one", pack(&[(SEGMENT, &both)], false)),
        ("torn", pack(&[(SEGMENT, &both[..both.len() - 1])], false)),
        ("two", pack(&[(SEGMENT, &both), (other, &third)], true)),
        ("hole", pack(&[(SEGMENT, &first), (other, &third)], false)),
        ("state", pack(&[("state", &state), (SEGMENT, &both), (other, &third)], true)),
    ];
    let named = inputs.into_iter().map(|(name, input)| (name.to_owned(), input));
    named.chain(directories()).collect()
}

/// A log with interleaved snapshots, which lacks more and more of its beginning or of its end.
fn machine_logs() -> Vec<(String, Vec<u8>)> {
    let text = Value::Text("a text that makes a snapshot longer than one chunk".to_owned());
    let list = Value::List(vec![Value::Nothing, text.clone()]);
    let map = Value::Map([(-1, Value::Nothing), (1000, Value::List(Vec::new()))].into());
    let fields = Value::Fields { number: 7, next: Some(Box::new(Value::Nothing)) };
    let values = [text, list, map, fields];
    let records = interleaved::<Journal>(&[values.clone(), values].concat());
    let input = |how: u8, records: &[Vec<u8>]| {
        let framed = |it: &Vec<u8>| [&(it.len() as u16).to_le_bytes()[..], it].concat();
        [how].into_iter().chain(records.iter().flat_map(framed)).collect()
    };
    let without = |count: usize| {
        let early = (format!("without-last-{count}"), input(0, &records[..records.len() - count]));
        [early, (format!("without-first-{count}"), input(2, &records[count..]))]
    };
    (0..=records.len()).flat_map(without).collect()
}

/// Connects a follower to a leader, and records the frames in both directions.
struct Recorder {
    session: SimSession,
    reply: Vec<u8>,
    requests: Vec<u8>,
    replies: Vec<u8>,
}

impl Transport for Recorder {
    fn send(&mut self, request: Vec<u8>, _: Duration) -> ringwal::Result<()> {
        let frame = |it: &[u8]| [b"\x89RWS", &(it.len() as u32).to_le_bytes(), it].concat();
        self.reply = self.session.reply(&request).unwrap();
        self.requests.extend(frame(&request));
        self.replies.extend(frame(&self.reply));
        Ok(())
    }

    fn receive(&mut self, _: usize, _: Duration) -> ringwal::Result<Vec<u8>> {
        Ok(self.reply.clone())
    }
}

/// Both sides of a session with a whole log, and with a truncated one.
fn sessions() -> Vec<(String, Vec<u8>)> {
    let session = |first: u64| {
        let log = leader();
        log.truncate_before(Seq::new(first)).unwrap();
        let (reply, requests, replies) = Default::default();
        let session = WalShipper::new(log.consumers()).stepped_session();
        let mut recorder = Recorder { session, reply, requests, replies };
        follower(&SimDisk::new(0)).catch_up(&mut recorder).unwrap();
        [(1, recorder.replies), (3, recorder.requests)]
            .map(|(how, frames)| (format!("from-{first}-{how}"), [vec![how], frames].concat()))
    };
    [1, 3].into_iter().flat_map(session).collect()
}
