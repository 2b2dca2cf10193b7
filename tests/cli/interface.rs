//! Compares the command and the exported metrics with the snapshots in `tests/interface`.
//!
//! A snapshot has one fact per line. A test fails if a recorded fact no longer holds. New facts are
//! allowed, except by `scripts/interface/run.sh --complete`. Its `--record` adds them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use ringwal::streams::Streams;
use ringwal::{BackendKind, Log};
use serde_json::Value;

use crate::command::{damage_the_middle, memory_dir, segments};
use crate::operator::machines::machine_log;
use crate::operator::{event_log, flip_bit_in, raw_log, stdout, store};

type Facts = BTreeSet<String>;

/// Checks the snapshot `name`. A fact is excused if it starts with one of `unknown`.
#[track_caller]
fn assert_snapshot(name: &str, found: &Facts, unknown: &Facts) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/interface").join(name);
    let recorded: Facts = fs::read_to_string(&path).unwrap().lines().map(str::to_owned).collect();
    let gone = missing(&recorded, found, unknown);
    assert!(gone.is_empty(), "removed or changed since {name} was recorded: {gone:#?}");
    if std::env::var_os("RINGWAL_RECORD_INTERFACE").is_some() {
        let lines: String = recorded.union(found).flat_map(|fact| [fact, "\n"]).collect();
        fs::write(path, lines).unwrap();
    } else {
        assert!(!recorded.is_empty(), "{name} is empty");
    }
    if std::env::var_os("RINGWAL_COMPLETE_INTERFACE").is_some() {
        let new: Vec<_> = found.difference(&recorded).collect();
        assert!(new.is_empty(), "{name} lacks {new:#?}; run scripts/interface/run.sh --record");
    }
}

fn missing<'a>(recorded: &'a Facts, found: &'a Facts, unknown: &Facts) -> Vec<&'a String> {
    let is_unknown = |fact: &str| unknown.iter().any(|prefix| fact.starts_with(prefix));
    recorded.difference(found).filter(|fact| !is_unknown(fact)).collect()
}

#[test]
fn a_snapshot_rejects_removals_and_changes_but_not_additions() {
    let facts = |json: &str| {
        let mut fields = Fields::default();
        fields.add("x: ", &serde_json::from_str(json).unwrap(), true);
        fields.found
    };
    let recorded = facts(r#"{"a": 1, "b": [{"c": true}]}"#);
    let gone = |json| missing(&recorded, &facts(json), &Facts::new()).len();
    assert_eq!(gone(r#"{"a": 2, "b": [{"c": false, "d": 1}], "e": null}"#), 0);
    assert_eq!(gone(r#"{"a": "1", "b": [{"c": true}]}"#), 1);
    assert_eq!(gone(r#"{"a": 1, "b": [{"d": true}]}"#), 2);
}

/// Runs a command line, whose words contain no spaces, in `dir`.
fn run_in(dir: &Path, line: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringwal"));
    command.args(line.split(' ')).current_dir(dir).stdin(Stdio::null()).output().unwrap()
}

#[test]
fn no_command_option_value_or_default_is_gone() {
    let help = |line: &str| stdout(&run_in(Path::new("."), line));
    let mut facts = Facts::new();
    add_arguments("ringwal", &help("-h"), &mut facts);
    let overview = help("-h");
    let listed = overview.lines().skip_while(|line| *line != "Commands:").skip(1);
    let listed = listed.take_while(|line| !line.is_empty()).filter(|it| !it.starts_with("   "));
    for command in listed.filter_map(|line| line.split_whitespace().next()) {
        facts.insert(command.to_owned());
        if command != "help" {
            add_arguments(command, &help(&format!("{command} -h")), &mut facts);
        }
    }
    assert_snapshot("options.txt", &facts, &Facts::new());
}

/// Adds the arguments that a short help lists, with their values, defaults and variables.
fn add_arguments(command: &str, help: &str, facts: &mut Facts) {
    let mut entries: Vec<String> = Vec::new();
    let mut is_in_entry = false;
    for line in help.lines() {
        let (text, indent) = (line.trim(), line.len() - line.trim_start().len());
        if [2, 6].contains(&indent) && text.starts_with(['-', '<', '[']) {
            entries.push(format!("{text}  "));
            is_in_entry = true;
        } else if let Some(entry) = entries.last_mut().filter(|_| is_in_entry && indent > 6) {
            entry.push_str(&format!(" {text}"));
        } else {
            is_in_entry = false;
        }
    }
    let mut position = 0;
    for entry in &entries {
        let (head, text) = entry.split_once("  ").unwrap();
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let head = head.replace("[=", " [");
        let words = head.split([' ', ',']).filter(|word| !word.is_empty());
        let (flags, values): (Vec<_>, Vec<_>) = words.partition(|word| word.starts_with('-'));
        position += usize::from(flags.is_empty());
        let name = flags.last().map_or(format!("argument {position}"), |flag| (*flag).to_owned());
        facts.insert(format!("{command} {name}: takes {}", values.len()));
        if let [short, _] = flags[..] {
            facts.insert(format!("{command} {name}: short {short}"));
        }
        for (label, fact) in [("possible values", "value"), ("default", "default"), ("env", "env")]
        {
            let Some((_, rest)) = text.split_once(&format!("[{label}: ")) else { continue };
            let items = rest.split([']', '=', ';']).next().unwrap();
            // A default that is described in words may be reworded.
            if fact == "value" || !items.contains(' ') {
                facts.extend(items.split(", ").map(|it| format!("{command} {name}: {fact} {it}")));
            }
        }
    }
}

/// Creates logs of every kind and condition, each named after it.
fn make_logs(parent: &Path) {
    for name in ["raw", "damaged", "torn", "locked"] {
        raw_log(&parent.join(name), 8);
    }
    run_in(parent, "checkpoint raw --set 2 --payload two");
    damage_the_middle(&parent.join("damaged"));
    let last = segments(&parent.join("torn")).remove(0);
    let mut bytes = fs::read(&last).unwrap();
    let unit = support::batch_offset(&parent.join("torn"), 2);
    bytes.resize(bytes.len().next_multiple_of(unit), 0);
    fs::write(last, [&bytes[..], b"RWAL, torn"].concat()).unwrap();
    event_log(&parent.join("events"), 3);
    for name in ["kv", "damaged-kv"] {
        store(&parent.join(name), 5);
    }
    flip_bit_in(&parent.join("damaged-kv"), b"value3", 0);
    for name in ["streams", "damaged-streams"] {
        let streams = Streams::builder(parent.join(name)).backend(BackendKind::Std).open().unwrap();
        for index in 0..9 {
            streams.stream(7).unwrap().append(format!("record{index}")).unwrap();
        }
        streams.close().unwrap();
    }
    flip_bit_in(&parent.join("damaged-streams"), b"record4", 0);
    for name in ["machine", "damaged-machine"] {
        machine_log(&parent.join(name));
    }
    flip_bit_in(&parent.join("damaged-machine"), b"order6", 0);
    fs::create_dir(parent.join("empty")).unwrap();
}

/// The JSON fields of some outputs.
#[derive(Default)]
struct Fields {
    found: Facts,
    /// The prefixes of fields whose parent is null or an empty array.
    unknown: Facts,
}

impl Fields {
    fn add(&mut self, path: &str, value: &Value, with_types: bool) {
        let kind = match value {
            Value::Object(object) => {
                // The keys of `unknown` depend on the machine.
                for (name, value) in object.iter().filter(|_| !path.ends_with(".unknown")) {
                    self.found.insert(format!("{path}.{name}"));
                    self.add(&format!("{path}.{name}"), value, with_types);
                }
                return;
            }
            Value::Array(items) if !items.is_empty() => {
                return items.iter().for_each(|it| self.add(&format!("{path}[]"), it, with_types));
            }
            Value::Null | Value::Array(_) => {
                return self.unknown.extend([format!("{path}."), format!("{path}[]")]);
            }
            Value::Bool(_) => "boolean",
            Value::Number(_) => "number",
            Value::String(_) => "string",
        };
        if with_types {
            self.found.insert(format!("{path} is a {kind}"));
        }
    }
}

/// Commands that print JSON. `LOG` stands for each of [`LOGS`].
const JSON_COMMANDS: [&str; 15] = [
    "verify LOG --json",
    "verify LOG --all-shards --json",
    "stat LOG --json",
    "stat LOG --json --streams",
    "inspect LOG --seq 5 --json",
    "inspect LOG --damage --json",
    "inspect LOG --stats --json",
    "repair LOG --from LOG --dry-run --json",
    "salvage LOG --dry-run --json",
    "truncate LOG --before 1 --json",
    "checkpoint LOG --json",
    "export LOG",
    "dump LOG --format jsonl",
    "dump LOG",
    "tail LOG",
];

const LOGS: [&str; 12] = [
    "raw",
    "events",
    "kv",
    "streams",
    "machine",
    "torn",
    "damaged",
    "damaged-kv",
    "damaged-streams",
    "damaged-machine",
    "empty",
    "missing",
];

/// Further command lines whose exit code is recorded. `locked` is open in this process.
const OTHER_COMMANDS: [&str; 20] = [
    "--version",
    "no-such-command",
    "append raw --no-such-option",
    "append raw --threads 0",
    "append raw --backend std --generate 1 --size 2048 --record-bytes-max 1024",
    "append raw --backend std --generate 1",
    "append raw --backend std --generate 1 --acks --durability queued",
    "append kv --backend std --generate 1",
    "append damaged --backend std --generate 1",
    "append locked --backend std --generate 1",
    "probe empty --require raft=fast",
    "verify locked",
    "dump raw --shard 9",
    "recover torn --backend std",
    "recover damaged --backend std",
    "backup raw copy",
    "backup raw kv",
    "backup damaged other-copy",
    "salvage damaged --to salvaged",
    "recover damaged --backend std --recovery tolerate-tail",
];

#[test]
fn no_json_field_or_exit_code_is_gone() {
    let parent = memory_dir();
    make_logs(parent.path());
    let (mut fields, mut codes) = (Fields::default(), Facts::new());
    let mut run = |line: &str| {
        let output = run_in(parent.path(), line);
        codes.insert(format!("{line}: {}", output.status.code().unwrap()));
        output.stdout
    };
    for command in JSON_COMMANDS {
        for log in LOGS {
            let printed = run(&command.replace("LOG", log));
            let values = serde_json::Deserializer::from_slice(&printed).into_iter::<Value>();
            for value in values.map_while(Result::ok).filter(Value::is_object) {
                fields.add(&format!("{command}: "), &value, true);
            }
        }
    }
    let _locked = Log::builder(parent.path().join("locked")).backend(BackendKind::Std).open();
    OTHER_COMMANDS.into_iter().for_each(|line| drop(run(line)));
    assert_snapshot("json.txt", &fields.found, &Facts::new());
    assert_snapshot("exit-codes.txt", &codes, &Facts::new());
}

/// The steps of a switchover, in order. `RINGWAL` stands for the command itself.
const SWITCHOVER: [&str; 15] = [
    "consumers old --json --set billing",
    "follow new --json --name new --once -- RINGWAL ship old",
    "consumers old --json",
    "consumers new --json",
    "consumers missing --json",
    "follow new --json --rewind-to 4",
    "promote new --json",
    "promote new --json --max-loss any",
    "promote old --json",
    "history new --json",
    "history old new --json",
    "history missing --json",
    "demote old --json",
    "demote missing --json",
    "follow old --json --name old --once -- RINGWAL ship new",
];

#[test]
fn no_json_field_or_exit_code_of_a_switchover_is_gone() {
    let parent = memory_dir();
    raw_log(&parent.path().join("old"), 8);
    let mut fields = Fields::default();
    for line in SWITCHOVER {
        let ringwal = env!("CARGO_BIN_EXE_ringwal");
        let words = line.split(' ').map(|word| if word == "RINGWAL" { ringwal } else { word });
        let output = Command::new(ringwal).args(words).current_dir(&parent).output().unwrap();
        fields.found.insert(format!("{line}: {}", output.status.code().unwrap()));
        for value in serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>() {
            fields.add(&format!("{line}: "), &value.unwrap(), true);
        }
    }
    assert_snapshot("switchover.txt", &fields.found, &Facts::new());
}

/// These reports describe the machine, so any value may be null, and only names are recorded.
#[test]
fn no_json_field_of_bench_or_probe_is_gone() {
    let parent = memory_dir();
    let mut fields = Fields::default();
    let tiny = "--secs 0.01 --size 100 --drop-caches false --rounds 1 --segment-bytes 64KiB";
    for mode in ["blocking --threads 1", "recovery --bytes 64KiB", "age --bytes 512KiB --ages 1"] {
        let line = format!("bench . {tiny} --backend std --json bench.json --mode {mode}");
        crate::command::assert_exit(&run_in(parent.path(), &line), 0);
        let results = fs::read(parent.path().join("bench.json")).unwrap();
        let name = format!("bench --mode {}: ", mode.split(' ').next().unwrap());
        fields.add(&name, &serde_json::from_slice(&results).unwrap(), false);
    }
    fields.add("probe: ", &crate::lab::JSON_PROBE.json, false);
    assert_snapshot("json-lab.txt", &fields.found, &fields.unknown);
}

#[test]
#[cfg(feature = "metrics")]
fn no_metric_or_label_is_gone() {
    // The ring thread registers the metrics, so the recorder must be the global one.
    let recorder =
        metrics_exporter_prometheus::PrometheusBuilder::new().install_recorder().unwrap();
    let dir = memory_dir();
    // The second open exports the gauges of the consumer.
    for _ in 0..2 {
        let log = Log::builder(dir.path()).backend(BackendKind::Std).open().unwrap();
        log.append("one").unwrap();
        drop(log.consumer("billing").unwrap());
        log.close().unwrap();
    }
    let mut facts = Facts::new();
    for line in recorder.render().lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|it| it.split_once(' ')) {
            facts.insert(format!("{name}: {}", kind.replace("summary", "histogram")));
        } else if let Some((name, labels)) = line.split_once('{') {
            let labels = labels.split("\",").filter_map(|label| Some(label.split_once('=')?.0));
            let labels = labels.filter(|label| *label != "quantile");
            facts.extend(labels.map(|label| format!("{name}: label {label}")));
        }
    }
    // The manual also lists the metrics that only some logs export.
    let rows = include_str!("../../docs/monitoring.md").lines();
    let names = rows.filter_map(|row| Some(row.strip_prefix("| `ringwal_")?.split_once('`')?.0));
    facts.extend(names.map(|name| format!("ringwal_{name}")));
    assert_snapshot("metrics.txt", &facts, &Facts::new());
}
