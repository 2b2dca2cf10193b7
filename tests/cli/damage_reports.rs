//! Every command reports the damage that it encounters, never calls a foreign directory clean, and
//! never acknowledges an unwritten record.

use std::fs;
use std::path::Path;
use std::process::Output;

use crate::command::{
    assert_exit, damage_the_middle, new_dir, ringwal, run, run_with, segments, stderr,
};
use ringwal::kv::DataWal;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{BackendKind, Durability};
use serde_json::Value;

fn lines(output: &Output) -> usize {
    output.stdout.iter().filter(|&&byte| byte == b'\n').count()
}

/// Creates a log of 64 records and damages the middle one. Returns the number of records before it.
fn damaged_log(dir: &Path) -> usize {
    crate::operator::raw_log(dir, 64);
    damage_the_middle(dir) as usize
}

#[track_caller]
fn assert_told(output: &Output, shown: usize) {
    assert_exit(output, 1);
    assert_eq!(lines(output), shown);
    let said = stderr(output);
    assert!(said.contains("records are damaged") && said.contains(".seg at byte "), "{said}");
    assert_eq!(said.matches("are damaged").count(), 1, "it is told once: {said}");
}

// Checks promise 22.
#[test]
fn a_dump_of_a_damaged_log_prints_what_is_before_the_damage_and_tells_it() {
    let (_parent, dir) = new_dir();
    let before = damaged_log(&dir);
    for format in ["raw", "jsonl", "digest"] {
        assert_told(&run(&["dump", "--format", format], &dir), before);
    }
    // Even if the requested range ends before the damage or starts after it.
    for (limit, shown) in [("0", 0), ("1", 1), ("31", before), ("64", before)] {
        assert_told(&run(&["dump", "--limit", limit], &dir), shown);
    }
    assert_told(&run(&["dump", "--from", "30"], &dir), before - 29);
    assert_told(&run(&["dump", "--from", "40", "--limit", "3"], &dir), 0);
}

// Checks promise 22.
#[test]
fn a_dump_of_a_damaged_store_or_event_log_tells_it_as_well() {
    let (_parent, dir) = new_dir();
    let store = DataWal::builder(&dir).backend(BackendKind::Std).durability(Durability::Synced);
    let store = store.first_segment_bytes(support::first_segment_bytes()).open().unwrap();
    for key in 0..64_u8 {
        store.put([key], "value").unwrap();
    }
    store.close().unwrap();
    drop(store);
    let before = damage_the_middle(&dir) as usize;
    assert_told(&run(&["dump", "--format", "digest"], &dir), before);
    assert_told(&run(&["dump", "--format", "digest", "--limit", "2"], &dir), 2);

    let (_parent, dir) = new_dir();
    let config = WalConfig { dir: dir.clone(), ..WalConfig::default() };
    let (wal, _, _) = WalHandle::open(config).unwrap();
    for entity_id in 0..64 {
        let event = SignalEvent { entity_id, signal_type: 1, weight: 1.0, timestamp_nanos: 1 };
        wal.append(event).unwrap();
    }
    wal.shutdown().unwrap();
    let before = damage_the_middle(&dir.join("wal")) as usize;
    assert_told(&run(&["dump", "--format", "events"], &dir), before);
    assert_told(&run(&["dump", "--format", "events", "--limit", "1"], &dir), 1);
}

// Checks promise 22.
#[test]
fn an_append_that_tolerates_damage_tells_what_it_cut_off() {
    let (_parent, dir) = new_dir();
    assert_exit(&run_with(&["append", "--backend", "std"], &dir, b"one\n"), 0);
    assert_exit(&run_with(&["append", "--backend", "std"], &dir, b"two\n"), 0);
    let last = segments(&dir).remove(1);
    let mut bytes = fs::read(&last).unwrap();
    bytes[64 + 8 + 1] ^= 1;
    fs::write(&last, &bytes).unwrap();
    assert_exit(&run_with(&["append", "--backend", "std"], &dir, b"three\n"), 1);
    let args = ["append", "--backend", "std", "--recovery", "tolerate-tail"];
    let appended = run_with(&args, &dir, b"three\n");
    assert_exit(&appended, 0);
    assert!(stderr(&appended).contains("lost:     records 2 to 2"), "{}", stderr(&appended));
    // Damage is cut off once, and reported until it is acknowledged.
    let appended = run_with(&args, &dir, b"four\n");
    assert!(!stderr(&appended).contains("tolerated as asked"), "{}", stderr(&appended));
    let json: serde_json::Value =
        serde_json::from_slice(&run(&["verify", "--json"], &dir).stdout).unwrap();
    let loss = &json["losses"][0];
    assert_eq!((&json["verdict"], &loss["first_seq"]), (&"clean".into(), &2.into()), "{json}");
    assert!(Path::new(loss["path"].as_str().unwrap()).exists(), "{json}");
}

#[test]
fn every_command_tells_a_tolerated_loss_until_recover_acknowledges_it() {
    let (parent, dir) = new_dir();
    for line in ["one\n", "two\n"] {
        assert_exit(&run_with(&["append", "--backend", "std"], &dir, line.as_bytes()), 0);
    }
    let last = segments(&dir).remove(1);
    let mut bytes = fs::read(&last).unwrap();
    bytes[64 + 8 + 1] ^= 1;
    fs::write(&last, &bytes).unwrap();
    let tolerate = &["recover", "--backend", "std", "--recovery", "tolerate-tail"];
    assert_exit(&run(tolerate, &dir), 0);

    let tell = |round: &str| {
        let copy = parent.path().join(format!("copy {round}"));
        let commands: [&[&str]; 6] = [
            &["append", "--backend", "std"],
            &["append", "--backend", "std", "--recovery", "tolerate-tail"],
            &["dump"],
            &["recover", "--backend", "std"],
            &["verify"],
            &["verify", "--json"],
        ];
        let mut told: Vec<_> = commands.map(|args| run(args, &dir)).into();
        let mut backup = ringwal(&["backup"], &dir);
        told.push(backup.arg(&copy).output().unwrap());
        told.push(run(&["dump"], &copy));
        told.iter()
            .inspect(|output| assert_exit(output, 0))
            .map(|output| {
                let all = format!("{}{}", stderr(output), String::from_utf8_lossy(&output.stdout));
                all.contains("lost-")
            })
            .collect::<Vec<_>>()
    };
    assert_eq!(tell("before"), [true; 8]);
    let mistyped = run(&["recover"], &parent.path().join("typo"));
    assert!(stderr(&mistyped).contains("this is a new log"), "{}", stderr(&mistyped));
    let recovered = run(&["recover", "--backend", "std"], &dir);
    assert!(!stderr(&recovered).contains("new log"), "{}", stderr(&recovered));
    assert!(stderr(&recovered).contains("--acknowledge-loss"), "{}", stderr(&recovered));
    let acknowledged = run(&["recover", "--backend", "std", "--acknowledge-loss"], &dir);
    assert_exit(&acknowledged, 0);
    assert!(stderr(&acknowledged).contains("acknowledged: 1"), "{}", stderr(&acknowledged));
    assert_eq!(tell("after"), [false; 8]);
}

#[test]
fn a_log_that_is_not_there_is_never_called_clean() {
    let (parent, dir) = new_dir();
    assert_exit(&run_with(&["append", "--shard", "3", "--backend", "std"], &dir, b"one\n"), 0);
    let only_lock = parent.path().join("only-lock");
    fs::create_dir(&only_lock).unwrap();
    fs::write(only_lock.join("lock"), "1\n").unwrap();
    let empty = parent.path().join("empty");
    fs::create_dir(&empty).unwrap();
    let file = parent.path().join("file");
    fs::write(&file, "").unwrap();
    let absent = parent.path().join("absent");
    for (path, args, reason) in [
        (&dir, &["--shard", "7"][..], "it has no shard 7, but shard 3 (--shard)"),
        (&dir, &["--shard", "0"], "it has no shard 0, but shard 3 (--shard)"),
        (&only_lock, &[], "it has no segments, but other files such as lock"),
        (&empty, &[], "the directory is empty"),
        (&file, &[], "it is not a directory"),
        (&absent, &[], "there is no such directory"),
    ] {
        for command in [&["dump"][..], &["verify"], &["verify", "--json"]] {
            let output = run(&[command, args].concat(), path);
            assert_exit(&output, 2);
            assert!(stderr(&output).contains(reason), "{}", stderr(&output));
            if command.contains(&"--json") {
                let report: Value = serde_json::from_slice(&output.stdout).unwrap();
                assert_eq!(report["verdict"], "not-a-log");
                assert_eq!(report["path"], path.to_str().unwrap());
                assert!(report["message"].as_str().unwrap().contains(reason), "{report}");
            } else {
                assert!(output.stdout.is_empty());
            }
        }
    }
    assert_exit(&run(&["verify", "--shard", "3"], &dir), 0);
    assert_exit(&run(&["dump"], &dir), 2);
    let report: Value = serde_json::from_slice(&run(&["verify", "--json"], &dir).stdout).unwrap();
    assert_eq!((&report["shard"], &report["verdict"]), (&3.into(), &"clean".into()));
}

#[test]
fn a_path_that_leads_to_no_log_is_a_wrong_request_for_every_command() {
    let (parent, _) = new_dir();
    let file = parent.path().join("file");
    fs::write(&file, "").unwrap();
    let mut paths = vec![file.join("log"), parent.path().join("x".repeat(300))];
    #[cfg(unix)]
    {
        let circle = parent.path().join("circle");
        std::os::unix::fs::symlink(&circle, &circle).unwrap();
        paths.push(circle);
    }
    for path in paths {
        let commands = ["append", "dump", "recover", "verify", "bench"];
        for command in commands {
            let output = run(&[command], &path);
            assert_exit(&output, 2);
            assert!(stderr(&output).contains(path.to_str().unwrap()), "{}", stderr(&output));
        }
    }
}

#[cfg(unix)]
#[test]
fn what_is_no_file_under_the_name_of_a_segment_is_a_wrong_request_for_every_command() {
    let (parent, dir) = new_dir();
    assert_exit(&run_with(&["append", "--backend", "std"], &dir, b"one\n"), 0);
    let segment = dir.join("wal-00000000000000000002.seg");
    fs::create_dir(&segment).unwrap();
    let copy = parent.path().join("copy");
    let copy = copy.to_str().unwrap();
    for command in [&["append"][..], &["dump"], &["recover"], &["verify"], &["backup", copy]] {
        let output = run(command, &dir);
        assert_exit(&output, 2);
        let said = stderr(&output);
        assert!(said.contains("00002.seg") && said.contains("not a regular file"), "{said}");
    }
    assert!(!Path::new(copy).exists());
}

#[test]
fn a_state_file_that_is_gone_is_named_without_records_that_nobody_misses() {
    let (_parent, dir) = new_dir();
    assert_exit(&run_with(&["append", "--backend", "std"], &dir, b"one\n"), 0);
    fs::remove_file(dir.join("state")).unwrap();
    for command in ["append", "dump", "recover"] {
        let output = run(&[command], &dir);
        assert_exit(&output, 1);
        let said = stderr(&output);
        assert!(said.contains("state file is missing or unreadable: "), "{said}");
        assert!(said.contains("salvage the records") && !said.contains(" 0"), "{said}");
    }
}

#[test]
fn a_newer_version_is_told_in_json_as_well() {
    let (_parent, dir) = new_dir();
    assert_exit(&run_with(&["append", "--backend", "std"], &dir, b"one\n"), 0);
    let segment = segments(&dir).remove(0);
    let mut bytes = fs::read(&segment).unwrap();
    bytes[4] = 9;
    bytes[48] ^= 1; // a newer version need not keep our digest
    fs::write(&segment, &bytes).unwrap();
    let output = run(&["verify", "--json"], &dir);
    assert_exit(&output, 2);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["verdict"], "unsupported-version");
}

#[test]
fn acknowledgements_of_queued_records_come_with_a_warning() {
    let (_parent, dir) = new_dir();
    let queued = ["append", "--durability", "queued", "--backend", "std"];
    let warned = run_with(&[&queued[..], &["--acks"]].concat(), &dir, b"one\n");
    assert_exit(&warned, 0);
    assert_eq!(warned.stdout, run(&["dump", "--format", "digest"], &dir).stdout);
    let said = stderr(&warned);
    assert!(said.contains("warning") && said.contains("--durability written"), "{said}");
    let appended = run_with(&queued, &dir, b"one\n");
    assert_exit(&appended, 0);
    assert!(stderr(&appended).contains("records:  1 queued"), "{}", stderr(&appended));
    let acks = ["append", "--acks", "--durability", "written", "--backend", "std"];
    let appended = run_with(&acks, &dir, b"two\n");
    assert_exit(&appended, 0);
    assert!(appended.stdout.starts_with(b"3 ") && !stderr(&appended).contains("warning: with"));
}

#[test]
fn a_message_names_the_option_that_the_command_has() {
    let (_parent, dir) = new_dir();
    let args = ["append", "--record-bytes-max", "4", "--backend", "std"];
    let output = run_with(&args, &dir, b"longer\n");
    assert_exit(&output, 1);
    let said = stderr(&output);
    assert!(said.contains("raise --record-bytes-max"), "{said}");
    assert!(!said.contains("record_bytes_max"), "{said}");
}

#[test]
fn an_environment_variable_is_named_where_its_value_is_refused() {
    let refused = |name: &str, value: &str, args: &[&str]| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_ringwal"));
        let output = command.arg("soak").args(args).env(name, value).output().unwrap();
        assert_exit(&output, 2);
        stderr(&output)
    };
    for name in ["SEED", "DURATION", "WORK_DIR", "KILL", "MODE", "SEGMENT_BYTES"] {
        let name = format!("RINGWAL_SOAK_{name}");
        let said = refused(&name, "", &[]);
        assert_eq!(
            said,
            format!(
                "ringwal: the environment variable {name} is empty: give it a value, or unset it\n"
            )
        );
    }
    let said = refused("RINGWAL_SOAK_DURATION", "soon", &[]);
    assert!(said.contains("environment variable RINGWAL_SOAK_DURATION, which is \"soon\""));
    // An option on the command line overrides the variable.
    let said = refused("RINGWAL_SOAK_DURATION", "1m", &["--duration", "soon"]);
    assert!(said.contains("--duration") && !said.contains("variable"), "{said}");
}

#[test]
fn events_come_out_of_json_exactly_also_where_all_numbers_are_floating_point() {
    let (_parent, dir) = new_dir();
    let config = WalConfig { dir: dir.clone(), ..WalConfig::default() };
    let (wal, _, _) = WalHandle::open(config).unwrap();
    let weights = [-0.0, 0.1, f32::MAX, f32::MIN_POSITIVE, f32::NEG_INFINITY];
    let weights = weights.into_iter().chain([f32::NAN, f32::from_bits(0xffc0_0001)]);
    let ids = [1, (1 << 53) - 1, 1 << 53, (1 << 53) + 1, u64::MAX].into_iter().cycle();
    let events: Vec<_> = ids
        .zip(weights)
        .map(|(entity_id, weight)| SignalEvent {
            entity_id,
            signal_type: 1,
            weight,
            timestamp_nanos: 1_700_000_000_000_000_000 + entity_id % 1000,
        })
        .collect();
    for event in &events {
        wal.append(*event).unwrap();
    }
    wal.shutdown().unwrap();
    let dumped = run(&["dump", "--format", "events"], &dir);
    assert_exit(&dumped, 0);
    let integer = |value: &Value| match value {
        Value::String(digits) => digits.parse().unwrap(),
        number => number.as_f64().unwrap() as u64,
    };
    let weight = |value: &Value| match value {
        Value::String(name) => match name.strip_prefix("NaN:0x") {
            Some(bits) => f32::from_bits(u32::from_str_radix(bits, 16).unwrap()),
            None => name.parse().unwrap(),
        },
        number => number.as_f64().unwrap() as f32,
    };
    let text = String::from_utf8(dumped.stdout).unwrap();
    let read: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(read.len(), events.len());
    for (line, event) in read.iter().zip(&events) {
        assert_eq!(integer(&line["entity_id"]), event.entity_id, "{line}");
        assert_eq!(integer(&line["timestamp_nanos"]), event.timestamp_nanos, "{line}");
        assert_eq!(weight(&line["weight"]).to_bits(), event.weight.to_bits(), "{line}");
    }
    assert!(text.contains("\"weight\":-0.0,") && text.contains("\"weight\":0.1,"), "{text}");
}

#[test]
fn a_backup_tells_damage_and_refuses_what_it_cannot_make() {
    let (parent, dir) = new_dir();
    assert_exit(&run_with(&["append", "--backend", "std"], &dir, b"one\ntwo\n"), 0);
    let path = |name: &str| parent.path().join(name);
    let back_up = |from: &Path, to: &Path| run(&["backup", to.to_str().unwrap()], from);
    let done = back_up(&dir, &path("copy"));
    assert_exit(&done, 0);
    assert!(stderr(&done).contains("records:  2 (1 to 2)") && done.stdout.is_empty());
    assert_eq!(run(&["dump"], &path("copy")).stdout, b"one\ntwo\n");
    fs::write(path("file"), "1").unwrap();
    for (from, to, code, reason) in [
        (&dir, path("copy"), 2, "is not empty"),
        (&dir, path("file"), 2, "file"),
        (&dir, path("absent/copy"), 2, "absent"),
        (&dir, dir.join("copy"), 2, "inside the log"),
        (&path("absent"), path("new"), 2, "there is no such directory"),
    ] {
        let output = back_up(from, &to);
        assert_exit(&output, code);
        assert!(stderr(&output).contains(reason), "{}", stderr(&output));
    }
    let damaged = path("damaged");
    damaged_log(&damaged);
    let output = back_up(&damaged, &path("new"));
    assert_exit(&output, 1);
    assert!(stderr(&output).contains("records are damaged"), "{}", stderr(&output));
    assert!(!path("new").exists());

    let events = path("events");
    let config = WalConfig { dir: events.clone(), ..WalConfig::default() };
    let (wal, _, _) = WalHandle::open(config).unwrap();
    let event = SignalEvent { entity_id: 1, signal_type: 1, weight: 1.0, timestamp_nanos: 1 };
    wal.append(event).unwrap();
    assert_exit(&back_up(&events, &path("new")), 0);
    let config = WalConfig { dir: path("new"), ..WalConfig::default() };
    assert_eq!(WalHandle::open(config).unwrap().1, [event]);
}

#[test]
fn a_scrub_finds_the_damage_that_a_fast_open_skips() {
    let (_parent, dir) = support::releases::copy_of(2, "raw");
    assert_exit(&run(&["verify", "--rate", "1GiB/s"], &dir), 0);
    support::releases::edit(&support::releases::segment(&dir, 7), |bytes| bytes[75] ^= 1);
    let opened = run(&["recover", "--fast-open"], &dir);
    assert_exit(&opened, 0);
    assert!(stderr(&opened).contains("the records before 15 are verified when they are read"));
    let scrubbed = run(&["verify", "--rate", "1GiB"], &dir);
    assert_exit(&scrubbed, 1);
    assert!(String::from_utf8_lossy(&scrubbed.stdout).contains("wal-00000000000000000007.seg"));
    let refused = run(&["verify", "--rate", "20"], &dir);
    assert_exit(&refused, 2);
    assert!(stderr(&refused).contains("at least 64KiB"));
}

#[test]
fn a_store_that_had_two_writers_is_reported_and_salvaged() {
    let (_parent, first) = new_dir();
    let (_other_parent, dir) = new_dir();
    let open = |dir: &Path| {
        let builder = DataWal::builder(dir).durability(Durability::Synced);
        builder.first_segment_bytes(support::first_segment_bytes()).open().unwrap()
    };
    let store = open(&first);
    store.put("both", "value").unwrap();
    store.backup_to(&dir).unwrap();
    open(&dir).put("second", "value").unwrap();
    store.put("late", "value").unwrap();
    store.put("later", "value").unwrap();
    fs::copy(&segments(&first)[0], &segments(&dir)[0]).unwrap();

    let saved = dir.with_extension("saved");
    for (args, text) in [
        (&["verify"][..], "two writers had the log open"),
        (&["inspect", "--damage"], "after it had lost its lock"),
        (&["salvage", "--dry-run"], "two writers have used the numbers from 2 on"),
        (&["salvage", "--to", saved.to_str().unwrap()], "lost:    2 records"),
    ] {
        let output = run(args, &dir);
        assert_exit(&output, 1);
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(said.contains(text), "{said}");
    }
    assert!(stderr(&run(&["salvage", "--dry-run", "--up-to-damage"], &dir)).contains("omit"));
    let saved = open(&saved);
    let found = ["both", "second", "late"].map(|key| saved.get(key).unwrap().is_some());
    assert_eq!(found, [true, true, false]);
}
