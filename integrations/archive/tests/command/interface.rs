//! The options, exit codes, JSON fields and metrics that a release had, one fact per line of
//! `interface.txt`. New facts are allowed, and `RINGWAL_RECORD_INTERFACE=1` adds them to the file.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;

use crate::fixture::{Fixture, Running};

type Facts = BTreeSet<String>;

const COMMANDS: [&str; 6] = ["run", "status", "verify", "restore", "fence", "prune"];
const LINES: [&str; 15] = [
    "run log URL --once --metrics-file run.prom",
    "run missing URL --once",
    "run log URL --no-such-option",
    "status URL",
    "status URL --log log --metrics-file status.prom",
    "status URL --accept-gaps 2",
    "status URL-missing",
    "verify URL",
    "restore URL new",
    "restore URL new --dry-run",
    "restore URL other --to-seq 99",
    "prune URL --keep 1d",
    "prune URL --keep 1d --execute",
    "fence URL",
    "run log URL --once",
];

fn add_fields(name: &str, value: &Value, facts: &mut Facts) {
    let kind = match value {
        Value::Object(fields) => {
            return fields
                .iter()
                .for_each(|(key, it)| add_fields(&format!("{name}.{key}"), it, facts));
        }
        Value::Array(items) => {
            items.iter().for_each(|it| add_fields(&format!("{name}[]"), it, facts));
            "an array".into()
        }
        Value::String(text) if name.ends_with("event") || name.ends_with("reason") => text.clone(),
        Value::String(_) => "a string".into(),
        Value::Number(_) => "a number".into(),
        Value::Bool(_) => "a boolean".into(),
        Value::Null => "null".into(),
    };
    facts.insert(format!("{name} is {kind}"));
}

fn add_options(command: &str, help: &str, facts: &mut Facts) {
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    let (usage, options) = help.split_once("Options:").unwrap();
    let usage = usage.split_once("Usage:").unwrap().1.split("Arguments:").next().unwrap();
    facts.insert(format!("{command}: {} required values", usage.matches('<').count()));
    for option in options.split(" --").skip(1) {
        let mut words = option.split(' ');
        // A description may mention an option too, but no capital letter follows it there.
        let (name, next) = (words.next().unwrap(), words.next().unwrap_or_default());
        if next.starts_with(|c: char| c == '<' || c.is_uppercase()) {
            facts.insert(format!("{command} --{name}: takes {}", u8::from(next.starts_with('<'))));
            let default = option.split_once("[default: ").and_then(|it| it.1.split_once(']'));
            facts.extend(default.map(|it| format!("{command} --{name}: default {}", it.0)));
        }
    }
}

/// An archive with a gap, so that its status has every field.
fn with_a_gap() -> Fixture {
    let it = Fixture::archived();
    let log = ringwal::Log::open(it.path("log")).unwrap();
    log.consumers().remove("archive").unwrap();
    let freed = log.append("never archived").unwrap();
    log.rotate().unwrap();
    log.append("kept").unwrap();
    log.checkpoint_and_truncate(freed, "").unwrap();
    log.close().unwrap();
    it
}

#[test]
fn no_option_exit_code_json_field_or_metric_is_gone() {
    let (it, mut facts) = (with_a_gap(), Facts::new());
    for command in COMMANDS {
        add_options(command, &it.exits(0, &format!("{command} -h")).0, &mut facts);
    }
    for line in LINES {
        let output = it.command(&format!("{line} --json")).output().unwrap();
        facts.insert(format!("{line}: exits {}", output.status.code().unwrap()));
        let name = format!("{}: ", line.split(' ').next().unwrap());
        for json in str::from_utf8(&output.stdout).unwrap().lines() {
            add_fields(&name, &serde_json::from_str(json).unwrap(), &mut facts);
        }
    }
    let json = Running::start(&mut it.command("restore URL standby --follow --json")).wait_for("{");
    add_fields("restore --follow: ", &serde_json::from_str(&json).unwrap(), &mut facts);
    for file in ["run.prom", "status.prom"] {
        let text = fs::read_to_string(it.path(file)).unwrap();
        facts.extend(text.lines().filter_map(|it| it.strip_prefix("# TYPE ")).map(Into::into));
        let labeled = text.lines().filter_map(|it| it.split_once("{archive=\""));
        facts.extend(labeled.map(|(name, _)| format!("{name}: label archive")));
    }

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/command/interface.txt");
    let recorded: Facts = fs::read_to_string(path).unwrap().lines().map(Into::into).collect();
    let gone: Vec<_> = recorded.difference(&facts).collect();
    assert!(gone.is_empty(), "removed or changed: {gone:#?}");
    if std::env::var_os("RINGWAL_RECORD_INTERFACE").is_some() {
        fs::write(path, String::from_iter(facts.iter().flat_map(|fact| [fact, "\n"]))).unwrap();
    } else {
        assert!(!recorded.is_empty());
    }
}
