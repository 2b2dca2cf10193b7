//! The commands on the log of a state machine.

use std::assert_matches;

use ringwal::machine::{Durable, StateMachine};
use ringwal::{Error, Log, MachineError};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::*;
use crate::command::run_with;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Orders(Vec<u64>);

#[derive(Serialize, Deserialize)]
enum Order {
    Place { id: u64, note: String },
}

impl StateMachine for Orders {
    type Command = Order;
    type Reply = ();
    const VERSION: u32 = 3;

    fn apply(&mut self, Order::Place { id, .. }: &Order) {
        self.0.push(*id);
    }
}

fn place(dir: &Path, ids: impl IntoIterator<Item = u64>) -> Durable<Orders> {
    let builder = Durable::builder(dir).first_segment_bytes(support::first_segment_bytes());
    let orders = builder.backend(BackendKind::Std).open().unwrap();
    for id in ids {
        orders.execute(&Order::Place { id, note: format!("order{id}") }).unwrap();
    }
    orders
}

fn placed(dir: &Path) -> Vec<u64> {
    place(dir, []).read(|orders| orders.0.clone()).unwrap()
}

/// Commands 3 and 4, a snapshot in records 7 and 8, and commands 5 to 8.
pub(crate) fn machine_log(dir: &Path) {
    place(dir, 1..=2);
    place(dir, 3..=4).close().unwrap();
    place(dir, 5..=8);
}

/// The bytes of the snapshot in [`machine_log`].
const SNAPSHOT: &[u8] = &[0x94, 1, 2, 3, 4];

fn salvage(dir: &Path) -> (Output, std::path::PathBuf) {
    let new = dir.with_extension("saved");
    (run(&["salvage", "--to", new.to_str().unwrap()], dir), new)
}

#[test]
fn stat_shows_the_last_snapshot_and_dump_the_commands() {
    let (_parent, dir) = new_dir();
    machine_log(&dir);
    let page = stdout(&run(&["stat"], &dir));
    assert!(page.contains("snapshot:   after command 4, version 3, 5 B, created "), "{page}");
    assert!(page.contains("; 4 commands to replay\n"), "{page}");
    let stats = json(&run(&["stat", "--json"], &dir));
    assert_eq!(stats["kind"], "machine");
    assert_eq!(stats["machine"]["commands"], 8);
    assert_eq!(stats["machine"]["snapshot"]["last_seq"], 8);

    assert_eq!(
        stdout(&run(&["dump", "--from", "7", "--limit", "3"], &dir)),
        r#"{"seq":7,"type":"chunk","covers":4,"offset":0,"bytes":5}
{"seq":8,"type":"end","covers":4,"version":3,"bytes":5}
{"seq":9,"type":"command","number":5,"version":3,"command":{"Place":{"id":5,"note":"order5"}}}
"#
    );
}

#[test]
fn no_command_frees_or_adds_a_record() {
    let (_parent, dir) = new_dir();
    machine_log(&dir);
    let before = segments(&dir);
    for args in [
        &["truncate", "--before", "9", "--beyond-checkpoint", "--execute"][..],
        &["truncate", "--retain-age", "1s", "--beyond-checkpoint", "--execute"],
        &["checkpoint", "--set", "9"],
        &["append", "--generate", "1", "--retain-bytes", "1MiB"],
    ] {
        let refused = run(args, &dir);
        assert_exit(&refused, 2);
        assert!(stderr(&refused).contains("state machine"), "{}", stderr(&refused));
    }
    let retention = ringwal::Retention::new().bytes(1 << 20).beyond_checkpoint(true);
    for kind in [None, Some(ringwal::Kind::Machine)] {
        let refused = Log::builder(&dir).kind(kind).retention(retention).open();
        assert!(matches!(refused, Err(Error::Option { name: "retention", .. })));
    }
    assert_eq!(segments(&dir), before);
    assert_eq!(placed(&dir), Vec::from_iter(1..=8));
}

#[test]
fn an_export_imports_with_its_state_and_a_part_of_it_is_said_not_to_open() {
    let (parent, dir) = new_dir();
    machine_log(&dir);
    let import = |name: &str, export: &[u8]| {
        let new = parent.path().join(name);
        let args = ["import", new.to_str().unwrap(), "--from", "jsonl", "--allow-partial"];
        (run_with(&args, Path::new("-"), export), new)
    };
    let (imported, whole) = import("whole", &run(&["export"], &dir).stdout);
    assert_exit(&imported, 0);
    assert_eq!(placed(&whole), placed(&dir));
    let (imported, _) = import("part", &run(&["export", "--from", "9"], &dir).stdout);
    assert_exit(&imported, 1);
    assert!(stderr(&imported).contains("lacks commands"), "{}", stderr(&imported));
}

#[test]
fn salvage_says_what_state_is_left_and_the_new_log_has_it() {
    for (damaged, last, text) in [
        (&b"order3"[..], 8, "from a snapshot and 4 commands\n         No command is lost."),
        (b"order8", 7, "Later commands may be among the lost records."),
        (b"order6", 5, "Command 6 is lost, so the new log does not apply 2 intact commands"),
    ] {
        let (_parent, dir) = new_dir();
        machine_log(&dir);
        flip_bit_in(&dir, damaged, 0);
        let (report, new) = salvage(&dir);
        assert_exit(&report, 1);
        let report = stdout(&report);
        assert!(report.contains(&format!("machine: the state after command {last},")), "{report}");
        assert!(report.contains(text), "{report}");
        let discarded = stdout(&run(&["dump"], &new)).matches(r#""type":"discarded""#).count();
        assert_eq!(discarded, if last == 5 { 2 } else { 0 });

        // The new log continues, with the numbers of the discarded commands.
        place(&new, [20, 21, 22]);
        assert_eq!(placed(&new), Vec::from_iter((1..=last).chain(20..=22)));
    }
}

#[test]
fn salvage_falls_back_to_the_commands_if_the_snapshot_is_lost() {
    let (_parent, dir) = new_dir();
    place(&dir, 1..=4).close().unwrap();
    flip_bit_in(&dir, SNAPSHOT, 0);
    let (report, new) = salvage(&dir);
    assert!(stdout(&report).contains("after command 4, from 4 commands\n"), "{}", stdout(&report));
    assert_eq!(placed(&new), [1, 2, 3, 4]);

    let warns = || stdout(&run(&["salvage", "--dry-run"], &dir)).contains("a new default state");
    assert!(!warns());
    let first_chunk = [&[1, 2][..], &[0; 16], &[0x90]].concat();
    flip_bit_in(&dir, &first_chunk, 0);
    assert!(warns());
}

#[test]
fn salvage_writes_nothing_if_no_state_is_left() {
    let (_parent, dir) = new_dir();
    place(&dir, 1..=4);
    place(&dir, []).close().unwrap();
    place(&dir, 5..=6);
    flip_bit_in(&dir, SNAPSHOT, 0);
    assert!(stdout(&run(&["stat"], &dir)).contains("snapshot:   unknown: "));
    let (report, new) = salvage(&dir);
    assert_exit(&report, 1);
    assert!(stdout(&report).contains("no state is left"), "{}", stdout(&report));
    assert!(!new.exists());
}

#[test]
fn salvage_recognizes_a_state_machine_without_its_state_file() {
    for has_snapshot in [true, false] {
        let (_parent, dir) = new_dir();
        machine_log(&dir);
        fs::remove_file(dir.join("state")).unwrap();
        if !has_snapshot {
            fs::remove_file(&segments(&dir)[0]).unwrap();
        }
        let (report, new) = salvage(&dir);
        assert_eq!(stdout(&report).contains("no state is left"), !has_snapshot);
        if has_snapshot {
            assert_exit(&run(&["append", "--generate", "1"], &new), 2);
            assert_eq!(placed(&new), Vec::from_iter(1..=8));
        }
    }
}

#[test]
fn a_log_with_a_gap_in_its_commands_is_found_and_mended_as_its_error_advises() {
    let (parent, dir) = new_dir();
    machine_log(&dir);
    flip_bit_in(&dir, b"order7", 0);
    let gapped = parent.path().join("gapped");
    Log::builder(&dir).salvage().unwrap().write_to(&gapped).unwrap();
    let refused = Durable::<Orders>::open(&gapped).unwrap_err();
    assert_matches!(refused, Error::Machine(MachineError::Missing { command: 7 }));
    assert!(stdout(&run(&["stat"], &gapped)).contains("commands are missing"));
    assert_exit(&run(&["verify"], &gapped), 1);

    let left = json(&run(&["salvage", "--dry-run", "--json"], &gapped))["machine"].take();
    let expected = json!({
        "commands": 6,
        "snapshot_covers": 4,
        "commands_discarded": 1,
        "may_lack_commands": true,
    });
    assert_eq!(left, expected);
    let (_, new) = salvage(&gapped);
    assert_exit(&run(&["verify"], &new), 0);
    assert_eq!(placed(&new), Vec::from_iter(1..=6));
}

#[test]
fn a_log_that_has_lost_its_kind_with_its_state_file_does_not_become_a_raw_log() {
    use ringwal::kv::DataWal;
    use ringwal::streams::Streams;
    type Use = fn(&Path);
    let programs: [(&str, Use); 3] = [
        ("a state machine", |dir| drop(place(dir, [1]))),
        ("key-value", |dir| DataWal::open(dir).unwrap().put("key", "value").unwrap()),
        ("streams", |dir| _ = Streams::open(dir).unwrap().stream(1).unwrap().append("x").unwrap()),
    ];
    for (kind, program) in programs {
        let (_parent, dir) = new_dir();
        program(&dir);
        fs::remove_file(dir.join("state")).unwrap();
        let assert_refused = |args: &[&str]| {
            let refused = run(args, &dir);
            assert_exit(&refused, 2);
            assert!(stderr(&refused).contains(kind), "{}", stderr(&refused));
        };
        assert_refused(&["append", "--generate", "1", "--recovery", "tolerate-tail"]);
        assert_exit(&run(&["recover", "--recovery", "tolerate-tail"], &dir), 0);
        assert_refused(&["append", "--generate", "1"]);
        assert_refused(&["checkpoint", "--set", "1"]);
        assert_refused(&["truncate", "--before", "2", "--beyond-checkpoint", "--execute"]);
        program(&dir);
    }
    let (_parent, dir) = new_dir();
    raw_log(&dir, 4);
    fs::remove_file(dir.join("state")).unwrap();
    assert_exit(&run(&["recover", "--recovery", "tolerate-tail"], &dir), 0);
    assert_exit(&run(&["append", "--generate", "1"], &dir), 0);
}

#[test]
fn a_raw_log_whose_kind_is_guessed_wrongly_continues_as_the_refusal_advises() {
    let commands: [&[&str]; 3] = [
        &["append", "--generate", "1"],
        &["checkpoint", "--set", "1"],
        &["truncate", "--before", "2", "--beyond-checkpoint", "--execute"],
    ];
    let tolerant: &[&str] = &["append", "--recovery", "tolerate-tail"];
    for (first, is_recovered) in
        commands.map(|it| (it, true)).into_iter().chain([(tolerant, false)])
    {
        let (_parent, dir) = new_dir();
        assert_exit(&run_with(&["append"], &dir, b"R0001 paid\nR0002 paid\n"), 0);
        fs::remove_file(dir.join("state")).unwrap();
        if is_recovered {
            assert_exit(&run(&["recover", "--recovery", "tolerate-tail"], &dir), 0);
        }
        let refused = run_with(first, &dir, b"");
        assert_exit(&refused, 2);
        let said = stderr(&refused);
        assert!(said.contains("a guess") && said.contains("\nnext: "), "{said}");
        let options = said.split_once(" --assume-raw").unwrap().1.split_whitespace();
        let advised = Vec::from_iter(["append", "--assume-raw"].into_iter().chain(options));
        assert_exit(&run_with(&advised, &dir, b""), 0);
        for args in commands {
            assert_exit(&run(args, &dir), 0);
        }
    }

    // The option does not override a kind that the log states.
    let (_parent, dir) = new_dir();
    drop(place(&dir, [1]));
    assert_exit(&run_with(&["append", "--assume-raw"], &dir, b"one\n"), 2);
}

#[test]
fn a_salvage_that_discards_commands_has_the_mark_although_it_renumbers_nothing() {
    let (_parent, dir) = new_dir();
    machine_log(&dir);
    // As a salvage by the library of an earlier release leaves it, the log lacks a command.
    let gapped = dir.with_extension("gapped");
    let records: Vec<_> = Log::builder(&dir).kind(None).read_only().unwrap().flatten().collect();
    let builder = Log::builder(&gapped).kind(Some(ringwal::Kind::Machine));
    let mut rebuild = builder.rebuild(records[0].seq()).unwrap();
    for record in records.iter().filter(|record| record.seq().get() != 10) {
        rebuild.push(record.time_nanos(), [record.data()]).unwrap();
    }
    rebuild.finish().unwrap();

    let (done, new) = salvage(&gapped);
    assert!(stdout(&done).contains("with the same numbers"), "{}", stdout(&done));
    assert!(Log::builder(&new).consumers().identity().unwrap().id.ends_with(b"salvaged"));
}
