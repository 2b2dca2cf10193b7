//! The golden records of a state machine, and the limits of what they may contain.
//!
//! `v1-log.batch` has the records of a whole log, as one stand-alone batch. `encoding-2.batch` has
//! those of values with a prefix. The types below wrote them, and may only gain variants.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringwal::format::machine::{Body, COMMAND_HEAD_BYTES, Entry, Survey};
use ringwal::format::{decode, encode_stand_alone};
use ringwal::machine::{Durable, StateMachine};
use ringwal::{Error, Kind, Log, MachineError, Seq};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

const TIME_NANOS: u64 = 1_700_000_000_000_000_000;

/// The length of the chunks in the golden log. A writer may choose any.
const CHUNK_BYTES: usize = 100;

/// The last command in the complete snapshot of the golden log.
const COVERED: usize = 4;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Shelf {
    items: Vec<Item>,
    by_place: BTreeMap<(u8, bool), usize>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Item {
    Unit,
    Newtype(Option<Meters>),
    Numbers(u8, i16, u64, i64, u128, i128, f32, f64),
    Texts { letter: char, text: String, bytes: CString, list: Vec<u8>, set: BTreeSet<u16> },
    Others { unit: (), marker: Marker, array: [bool; 2], time: Duration, address: IpAddr },
    Attributes(Tagged, Vec<Untagged>, Flattened),
    Prefixed(Option<Option<()>>, Tagged),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Meters(u32);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Marker;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Tagged {
    Circle { radius: u8 },
    Host { address: IpAddr },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(i32),
    Text(String),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Flattened {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    absent: Option<u8>,
    #[serde(flatten)]
    rest: BTreeMap<String, u8>,
}

impl StateMachine for Shelf {
    type Command = Item;
    type Reply = ();
    const VERSION: u32 = 7;

    fn apply(&mut self, item: &Item) {
        let at = self.items.len();
        self.by_place.insert((at as u8 / 2, at.is_multiple_of(2)), at);
        self.items.push(item.clone());
    }
}

fn items() -> Vec<Item> {
    let untagged = vec![Untagged::Number(-1), Untagged::Text("one".to_owned())];
    let flattened = Flattened { absent: None, rest: [("key".to_owned(), 1)].into() };
    vec![
        Item::Numbers(1, -300, u64::MAX, i64::MIN, 1 << 100, -2, 0.5, -1e100),
        Item::Texts {
            letter: 'é',
            text: "text".to_owned(),
            bytes: c"bytes".to_owned(),
            list: vec![1, 200],
            set: [3, 1000].into(),
        },
        Item::Others {
            unit: (),
            marker: Marker,
            array: [true, false],
            time: Duration::new(90, 5),
            address: [127, 0, 0, 1].into(),
        },
        Item::Attributes(Tagged::Circle { radius: 2 }, untagged, flattened),
        Item::Unit,
        Item::Newtype(Some(Meters(70_000))),
        Item::Newtype(None),
        Item::Unit,
    ]
}

fn encoded(entry: Entry<'_>) -> Vec<u8> {
    let mut record = Vec::new();
    entry.encode(&mut record);
    record
}

/// The records that this version writes for `commands` and a close, with the snapshot in short
/// chunks. The chunk and the end of the default state are left out.
fn written<S: StateMachine>(commands: &[S::Command]) -> Vec<Vec<u8>> {
    let dir = tempfile::tempdir().unwrap();
    let machine = Durable::<S>::open(dir.path()).unwrap();
    commands.iter().for_each(|command| drop(machine.execute(command).unwrap()));
    machine.close().unwrap();
    let records = support::contents(&Log::builder(dir.path()).kind(None).open().unwrap());
    let split = |record: &Vec<u8>| match Entry::parse(record).unwrap() {
        Entry { number, body: Body::Chunk { offset, bytes } } => {
            let chunks = (offset..).step_by(CHUNK_BYTES).zip(bytes.chunks(CHUNK_BYTES));
            let bodies = chunks.map(|(offset, bytes)| Body::Chunk { offset, bytes });
            bodies.map(|body| encoded(Entry { number, body })).collect()
        }
        _ => vec![record.clone()],
    };
    records[2..].iter().flat_map(split).collect()
}

/// A log of eight commands, with a complete and an unfinished snapshot and a discarded command
/// among them.
pub(crate) fn interleaved<S: StateMachine>(commands: &[S::Command]) -> Vec<Vec<u8>> {
    let complete = written::<S>(&commands[..COVERED]).split_off(COVERED);
    let unfinished = written::<S>(&commands[..7]).split_off(7);
    let commands = written::<S>(commands);
    let body = Body::Discarded { version: S::VERSION, bytes: &commands[0][COMMAND_HEAD_BYTES..] };
    let discarded = [encoded(Entry { number: 9, body })];
    let parts = [
        &commands[..5],
        &complete[..1],
        &commands[5..6],
        &complete[1..],
        &discarded,
        &commands[6..7],
        &unfinished[..1],
        &commands[7..8],
    ];
    parts.concat()
}

/// A record of each type, with a different value in each byte of its fields.
const ENTRIES: [(&str, Body<'static>); 4] = [
    ("v1-command.record", Body::Command { version: 0x1413_1211, bytes: b"\xa3one" }),
    ("v1-discarded.record", Body::Discarded { version: 0x1413_1211, bytes: b"\xa3one" }),
    ("v1-chunk.record", Body::Chunk { offset: 0x2827_2625_2423_2221, bytes: b"\x92\x01" }),
    (
        "v1-end.record",
        Body::End { version: 0x1413_1211, bytes: 0x3837_3635_3433_3231, crc: 0x4443_4241 },
    ),
];
const NUMBER: u64 = 0x0807_0605_0403_0201;
const LOG: &str = "v1-checked-log.batch";
/// The same log without any mark, and with one only on flattened values.
const EARLIER_LOGS: [&str; 2] = ["v1-log.batch", "v1-marked-log.batch"];

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/format/golden_machines").join(name)
}

fn golden_records(name: &str) -> Vec<Vec<u8>> {
    let bytes = fs::read(path(name)).unwrap();
    decode(&bytes, None).unwrap().records().map(|record| record.bytes.to_vec()).collect()
}

/// Opens a log that has `records`, without the first `freed` of them.
fn open<S: StateMachine>(records: &[Vec<u8>], freed: usize) -> ringwal::Result<S> {
    let parent = TempDir::new().unwrap();
    let dir = parent.path().join("log");
    let builder = Log::builder(&dir).kind(Some(Kind::Machine));
    let mut rebuild = builder.rebuild(Seq::new(freed as u64 + 1)).unwrap();
    rebuild.push(TIME_NANOS, &records[freed..]).unwrap();
    rebuild.finish().unwrap();
    Durable::<S>::open(&dir)?.read(S::clone)
}

#[test]
fn this_version_still_writes_the_golden_records() {
    let records = interleaved::<Shelf>(&items());
    let log = encode_stand_alone(records.iter().map(Vec::as_slice), 1, TIME_NANOS, 0).unwrap();
    let entries = ENTRIES.map(|(name, body)| (name, encoded(Entry { number: NUMBER, body })));
    if std::env::var_os("RINGWAL_REGENERATE_CORPUS").is_some() {
        entries.iter().for_each(|(name, bytes)| fs::write(path(name), bytes).unwrap());
        fs::write(path(LOG), log).unwrap();
    }
    for (name, bytes) in entries {
        assert_eq!(bytes, fs::read(path(name)).unwrap(), "{name}");
    }
    assert_eq!(records, golden_records(LOG));
}

#[test]
fn each_type_of_record_is_parsed_for_ever() {
    for (name, body) in ENTRIES {
        let record = fs::read(path(name)).unwrap();
        assert_eq!(Entry::parse(&record), Some(Entry { number: NUMBER, body }), "{name}");
    }
}

#[test]
fn the_golden_logs_open_with_the_same_state_for_ever() {
    for name in EARLIER_LOGS.into_iter().chain([LOG]) {
        assert_opens_with_all_items(golden_records(name));
    }
}

fn assert_opens_with_all_items(records: Vec<Vec<u8>>) {
    let mut survey = Survey::default();
    for (seq, record) in (1..).zip(&records) {
        survey.add(Seq::new(seq), Entry::parse(record).unwrap());
    }
    assert_eq!((survey.covered(), survey.commands()), (COVERED as u64, 8));
    assert_eq!(survey.snapshot.unwrap().needed_from, Seq::new(COVERED as u64 + 1));

    let mut expected = Shelf::default();
    items().iter().for_each(|item| expected.apply(item));
    assert_eq!(open::<Shelf>(&records, COVERED).unwrap(), expected);
    // Without the end record, the same state comes from the commands alone.
    let is_end = |record: &Vec<u8>| matches!(Entry::parse(record).unwrap().body, Body::End { .. });
    let without_end: Vec<_> = records.into_iter().filter(|record| !is_end(record)).collect();
    assert_eq!(open::<Shelf>(&without_end, 0).unwrap(), expected);
}

#[test]
fn this_version_still_writes_and_opens_the_golden_values_with_a_prefix() {
    const NAME: &str = "encoding-2-checked.batch";
    let host = Tagged::Host { address: [192, 0, 2, 1].into() };
    let items = [
        Item::Prefixed(Some(None), Tagged::Circle { radius: 2 }),
        Item::Prefixed(None, host.clone()),
        Item::Prefixed(Some(Some(())), host),
    ];
    let records = written::<Shelf>(&items);
    if std::env::var_os("RINGWAL_REGENERATE_CORPUS").is_some() {
        let log = encode_stand_alone(records.iter().map(Vec::as_slice), 1, TIME_NANOS, 0);
        fs::write(path(NAME), log.unwrap()).unwrap();
    }
    let mut golden = golden_records(NAME);
    assert_eq!(records, golden);
    for golden in [&golden_records("encoding-2.batch"), &golden] {
        assert_eq!(open::<Shelf>(&golden[..items.len()], 0).unwrap().items, items);
        assert_eq!(open::<Shelf>(golden, items.len()).unwrap().items, items);
    }

    golden[0][COMMAND_HEAD_BYTES + 1] += 1;
    let refused = open::<Shelf>(&golden[..1], 0).unwrap_err();
    assert!(refused.to_string().contains("a later release"), "{refused}");
}

/// Nests without any list or struct.
#[derive(Serialize, Deserialize)]
enum Formula {
    True,
    Not(Box<Formula>),
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Count(u64);

impl StateMachine for Count {
    type Command = Formula;
    type Reply = ();

    fn apply(&mut self, _: &Formula) {
        self.0 += 1;
    }
}

#[test]
fn a_command_of_deeply_nested_variants_is_refused_and_does_not_overflow_the_stack() {
    let open_nested = |depth| {
        let bytes = [&b"\x81\xa3Not".repeat(depth)[..], b"\xa4True"].concat();
        let body = Body::Command { version: 0, bytes: &bytes };
        open::<Count>(&[encoded(Entry { number: 1, body })], 0)
    };
    assert_eq!(open_nested(120).unwrap().0, 1);
    for depth in [200_000, 129] {
        let refused = open_nested(depth);
        assert_matches!(refused, Err(Error::Machine(MachineError::Decode { .. })));
    }
}
