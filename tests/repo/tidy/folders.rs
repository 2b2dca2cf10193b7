//! Imports between folders: the engine's have no cycle, and the command's are layered.

use std::collections::BTreeMap;

use super::cycles::{Imports, complaints, imports};
use super::source::sources;

/// A builder opens its handle, and the handle starts its builder.
const ENGINE_PAIR: [(&str, &str); 1] = [("options", "log")];

#[test]
fn the_folders_of_the_engine_import_each_other_without_a_cycle() {
    let parts = engine_parts(&imports(sources()));
    assert!(parts["append"].contains_key("commit"), "{parts:?}");
    let found = complaints(&parts, &ENGINE_PAIR);
    assert!(found.is_empty(), "\n{}", found.join("\n"));

    // These files form no cycle, but their folders do.
    let edges = [("commit/a", "read/b"), ("read/c", "commit/d")];
    let sample = edges.into_iter().flat_map(|(from, to)| edge("src/engine", from, to)).collect();
    assert_eq!(complaints(&engine_parts(&sample), &[]).len(), 1);
}

/// The imports between the folders and loose files of the engine.
fn engine_parts(imports: &Imports) -> Imports {
    let part = |file: &str| Some(first_name(file.strip_prefix("src/engine/")?).to_owned());
    let mut parts = Imports::new();
    for (from, targets) in imports {
        for (to, line) in targets {
            if let Some((from, to)) = part(from).zip(part(to)).filter(|(from, to)| from != to) {
                parts.entry(from).or_default().insert(to, *line);
            }
        }
    }
    parts
}

/// The parts of the command, lowest first. A file imports its own part and those below it. `*`
/// makes each other entry of a folder a part of its own, so no command imports another.
const COMMAND: [&[&str]; 9] = [
    &["util"],
    &["options"],
    &["output"],
    &["lab/process", "lab/report"],
    &["lab/html"],
    &["lab/measure"],
    &["commands/*", "lab/*"],
    &["cli"],
    &["main"],
];

#[test]
fn no_command_imports_another() {
    let found = between_commands(&imports(sources()));
    assert!(found.is_empty(), "\n{}", found.join("\n"));

    let count = |from, to| between_commands(&edge("src/bin/ringwal", from, to)).len();
    assert_eq!(count("commands/dump", "output/records"), 0);
    assert_eq!(count("lab/soak/run/mod", "lab/soak/args"), 0);
    assert_eq!(count("lab/probe/mod", "lab/measure/case"), 0);
    assert_eq!(count("commands/dump", "commands/verify"), 1);
    assert_eq!(count("lab/soak/args", "lab/bench/args"), 1);
    assert_eq!(count("util/signal", "output/stdio"), 1);
    assert_eq!(count("commands/dump", "unknown"), 1);
}

fn between_commands(imports: &Imports) -> Vec<String> {
    let part = |file: &str| {
        let inside = file.strip_prefix("src/bin/ringwal/")?;
        Some(match inside.split_once('/') {
            Some((folder @ ("commands" | "lab"), rest)) => format!("{folder}/{}", first_name(rest)),
            _ => first_name(inside).to_owned(),
        })
    };
    let layer = |part: &str| {
        let find = |name: &str| COMMAND.iter().position(|parts| parts.contains(&name));
        find(part).or_else(|| find(&format!("{}/*", first_name(part))))
    };
    let mut complaints = Vec::new();
    for (from, targets) in imports {
        for (to, line) in targets {
            let Some((own, other)) = part(from).zip(part(to)) else { continue };
            let is_below = layer(&other).zip(layer(&own)).is_some_and(|(other, own)| other < own);
            if own != other && !is_below {
                complaints.push(format!("{from}:{line}: {own} may not use {other}"));
            }
        }
    }
    complaints
}

/// The first folder of a path, or its file without the extension.
fn first_name(path: &str) -> &str {
    path.split(['/', '.']).next().unwrap_or(path)
}

fn edge(root: &str, from: &str, to: &str) -> Imports {
    let [from, to] = [from, to].map(|file| format!("{root}/{file}.rs"));
    Imports::from([(from, BTreeMap::from([(to, 1)]))])
}
