//! The house rules, as tests: layering, sizes, comments, and constructs banned from the source.
//!
//! Each rule maps source text to a list of violations. Each also runs on a sample that breaks it,
//! to prove that it can fail.
//!
//! The source is read as text: comments, strings and characters are blanked out first, so that
//! words in them do not count as code.

use std::collections::BTreeMap;
use std::fs;

use source::{Source, sources};
use text::{blank, inline_modules, words};

mod cycles;
mod folders;
mod io;
mod source;
mod text;

/// The layers of ARCHITECTURE.md, lowest first. A module uses its own layer and those below.
const LAYERS: [&[&str]; 8] = [
    &[
        "buf",
        "changes",
        "clock",
        "collections",
        "crc",
        "error",
        "filesystem",
        "kind",
        "random",
        "seq",
        "shard",
        "shell",
        "sync",
        "sys",
        "wakers",
    ],
    &["format"],
    &["io"],
    &["segment"],
    &["compaction", "engine"],
    &["replication"],
    &["datawal", "kv", "machine", "streams", "wal"],
    &["cli_support"],
];
/// The layer of the facades: they use what the crate root exports, and these modules.
const FACADE_LAYER: usize = 6;
const FACADE_MAY_USE: [&str; 11] = [
    "buf",
    "clock",
    "collections",
    "compaction",
    "error",
    "format",
    "random",
    "replication",
    "shard",
    "sync",
    "wakers",
];
/// Exceptions: a facade, and another module that it may use.
const FACADE_EXCEPTIONS: [(&str, &str); 2] = [
    // It re-exports segment names, which the engine does not export.
    ("src/wal/segment.rs", "segment"),
    // It shares the key-value store's limits and its rename-on-completion helper.
    ("src/datawal/", "kv"),
];

/// The only files that may contain `unsafe`.
const UNSAFE_ISLANDS: [&str; 15] = [
    "benches/cases/loads/hand_written/linked.rs",
    "examples/minimal_ring.rs",
    "integrations/archive/tests/fork.rs",
    // The command sees only the public API, so it cannot use `src/sys.rs`.
    "src/bin/ringwal/util/system",
    "src/buf.rs",
    "src/crc.rs",
    "src/io/uring/",
    "src/sys",
    "tests/allocations/main.rs",
    "tests/cli/stdio/terminal.rs",
    "tests/fork/main.rs",
    "tests/kill/points.rs",
    "tests/limits/resource.rs",
    "tests/cli/uring_refused.rs",
    "tests/support/src/fscrypt.rs",
];

const COLUMNS_MAX: usize = 100;
const FILE_LINES_WARN: usize = 450;
const FILE_LINES_MAX: usize = 600;

/// Runs a rule on every file.
#[track_caller]
fn assert_tidy(rule: impl Fn(&Source) -> Vec<String>) {
    let complaints: Vec<String> = sources().iter().flat_map(rule).collect();
    assert!(complaints.is_empty(), "\n{}", complaints.join("\n"));
}

/// Runs a rule on a sample and returns the number of violations.
fn complaints(rule: impl Fn(&Source) -> Vec<String>, path: &str, text: &str) -> usize {
    rule(&Source::new(path, text)).len()
}

// Layers.

#[test]
fn modules_use_their_own_layer_and_those_below() {
    let exports = root_exports(&fs::read_to_string("src/lib.rs").unwrap());
    assert!(exports.contains_key("Seq"), "{exports:?}");
    assert_tidy(|source| layering(source, &exports));

    let count = |path, text| complaints(|source| layering(source, &exports), path, text);
    assert_eq!(count("src/io/mod.rs", "use crate::engine::Log;"), 1);
    assert_eq!(count("src/io/mod.rs", "use crate::{error::Result, engine};"), 1);
    assert_eq!(count("src/io/uring/mod.rs", "fn f() { super::super::engine::f() }"), 1);
    assert_eq!(count("src/wal/mod.rs", "use crate::io::Strategy;"), 1);
    assert_eq!(count("src/wal/mod.rs", "use crate::{Seq, format, wal::dedup};"), 0);
    assert_eq!(count("src/kv/mod.rs", "use crate::wal::WalHandle;"), 1);
    assert_eq!(count("src/kv/mod.rs", "use crate::datawal::RecordLog;"), 1);
    assert_eq!(count("src/datawal/mod.rs", "use crate::{kv::KEY_BYTES_MAX, wal::x};"), 1);
    assert_eq!(count("src/format/mod.rs", "use crate::Seq; // crate::engine"), 0);
    assert_eq!(count("src/format/mod.rs", "use super::segment::name;"), 1);
    assert_eq!(count("src/sys.rs", "mod linux { use super::Filesystem; }"), 0);
    assert_eq!(count("src/sys.rs", "mod linux { use super::super::io; }"), 1);
    assert_eq!(count("src/segment/name.rs", "use super::spare; use crate::nowhere::x;"), 1);
}

fn layering(source: &Source, exports: &BTreeMap<String, String>) -> Vec<String> {
    let Some(module) = top_module(&source.path).filter(|_| !source.is_test) else {
        return Vec::new();
    };
    let Some(own) = layer(module) else {
        return vec![source.complaint(1, format!("{module} has no layer in tests/repo/tidy.rs"))];
    };
    let code = source.shipped();
    let mut complaints = Vec::new();
    for (line, name) in root_paths(&source.path, &code) {
        let target = exports.get(&name).unwrap_or(&name);
        let allowed = match layer(target) {
            _ if target == module => true,
            _ if own == FACADE_LAYER => {
                exports.contains_key(&name)
                    || FACADE_MAY_USE.contains(&target.as_str())
                    || is_exception(&source.path, target)
            }
            Some(other) => other <= own,
            // A macro of the crate's root, or something this does not understand.
            None => false,
        };
        if !allowed {
            complaints.push(source.complaint(line, format!("{module} may not use {name}")));
        }
    }
    complaints
}

fn is_exception(path: &str, target: &str) -> bool {
    FACADE_EXCEPTIONS.iter().any(|(place, module)| path.starts_with(place) && target == *module)
}

/// The module right under the crate's root that a file belongs to.
fn top_module(path: &str) -> Option<&str> {
    let inside = path.strip_prefix("src/")?;
    let name = inside.split('/').next()?.trim_end_matches(".rs");
    (!["lib", "bin", "manual"].contains(&name)).then_some(name)
}

fn layer(module: &str) -> Option<usize> {
    LAYERS.iter().position(|modules| modules.contains(&module))
}

/// The names that `lib.rs` re-exports, and their modules.
fn root_exports(text: &str) -> BTreeMap<String, String> {
    let mut exports = BTreeMap::new();
    let code = blank(text);
    for statement in code.split(';') {
        // The crate-private re-exports exist for the facades.
        let public = statement.split_once("pub use ");
        let found = public.or_else(|| statement.split_once("pub(crate) use "));
        let Some((_, path)) = found else { continue };
        let path = path.trim().trim_start_matches("crate::");
        let Some((module, rest)) = path.split_once("::") else { continue };
        for name in words(rest) {
            exports.insert(name.to_owned(), module.to_owned());
        }
    }
    exports
}

/// The first names of all paths that start at the crate's root, with their lines: `crate::x`,
/// `crate::{x, y::z}` and as many `super::` as lead there.
fn root_paths(path: &str, code: &str) -> Vec<(usize, String)> {
    let inside = path.trim_start_matches("src/").trim_end_matches(".rs");
    let depth = inside.split('/').filter(|part| *part != "mod").count();
    let modules = inline_modules(code);
    let mut found = Vec::new();
    let starts = code.match_indices("crate::").chain(code.match_indices("super::"));
    for (at, start) in starts {
        let before = code[..at].chars().next_back();
        if before.is_some_and(|c| c.is_alphanumeric() || "_:$".contains(c)) {
            continue;
        }
        let mut rest = &code[at + start.len()..];
        if start == "super::" {
            let nested = modules.iter().filter(|module| module.contains(&at)).count();
            let mut up = 1;
            while let Some(further) = rest.strip_prefix(start) {
                rest = further;
                up += 1;
            }
            if up < depth + nested {
                continue;
            }
        }
        let names = match rest.strip_prefix('{') {
            Some(group) => first_names(group),
            None => words(rest).next().into_iter().collect(),
        };
        let line = code[..at].matches('\n').count() + 1;
        found.extend(names.into_iter().map(|name| (line, name.to_owned())));
    }
    found.retain(|(_, name)| name != "super" && name != "self");
    found
}

/// The first name of each path in a braced group; `group` begins after its brace.
fn first_names(group: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut depth = 0;
    let mut start = 0;
    for (at, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            ',' | '}' if depth == 0 => {
                names.extend(words(&group[start..at]).next());
                start = at + 1;
                if c == '}' {
                    break;
                }
            }
            '}' => depth -= 1,
            _ => {}
        }
    }
    names
}

// Sizes.

#[test]
fn lines_are_at_most_100_columns() {
    assert_tidy(columns);
    assert_eq!(complaints(columns, "src/a.rs", &"é".repeat(101)), 1);
    assert_eq!(complaints(columns, "src/a.rs", &"é".repeat(100)), 0);
}

fn columns(source: &Source) -> Vec<String> {
    let lines = source.text.lines().zip(1..);
    let long = lines.filter(|(line, _)| line.chars().count() > COLUMNS_MAX);
    long.map(|(_, number)| source.complaint(number, "more than 100 columns")).collect()
}

#[test]
fn files_are_at_most_600_lines() {
    for source in sources() {
        let lines = source.text.lines().count();
        if lines > FILE_LINES_WARN {
            println!("warning: {} has {lines} lines: is it still one thing?", source.path);
        }
    }
    assert_tidy(file_lines);
    assert_eq!(complaints(file_lines, "src/a.rs", &"\n".repeat(601)), 1);
    assert_eq!(complaints(file_lines, "src/a.rs", &"\n".repeat(600)), 0);
}

fn file_lines(source: &Source) -> Vec<String> {
    let lines = source.text.lines().count();
    let long = lines > FILE_LINES_MAX;
    long.then(|| source.complaint(lines, "more than 600 lines")).into_iter().collect()
}

// Banned and required constructs.

#[test]
fn unsafe_code_stays_on_its_islands() {
    assert_tidy(islands);
    assert_eq!(complaints(islands, "src/engine/mod.rs", "fn f() { unsafe { g() } }"), 1);
    assert_eq!(complaints(islands, "src/buf.rs", "fn f() { unsafe { g() } }"), 0);
    assert_eq!(complaints(islands, "src/a.rs", "#![deny(unsafe_code)] // unsafe"), 0);
}

fn islands(source: &Source) -> Vec<String> {
    if UNSAFE_ISLANDS.iter().any(|island| source.path.starts_with(island)) {
        return Vec::new();
    }
    let lines = source.code.lines().zip(1..);
    let outside = lines.filter(|(line, _)| words(line).any(|word| word == "unsafe"));
    outside.map(|(_, number)| source.complaint(number, "unsafe outside of its islands")).collect()
}

/// Clippy forbids `sleep` with the same lint as `Path::exists`, which the test binaries allow.
#[test]
fn no_test_waits_for_time_to_pass() {
    assert_tidy(sleeps);
    assert_eq!(complaints(sleeps, "tests/log/a.rs", "fn f() { thread::sleep(TICK) }"), 1);
    assert_eq!(complaints(sleeps, "tests/log/a.rs", "// thread::sleep"), 0);
}

fn sleeps(source: &Source) -> Vec<String> {
    if !source.path.starts_with("tests/") {
        return Vec::new();
    }
    let lines = source.code.lines().zip(1..);
    let sleeping = lines.filter(|(line, _)| words(line).any(|word| word == "sleep"));
    sleeping.map(|(_, number)| source.complaint(number, "wait for the event itself")).collect()
}

#[test]
fn every_file_says_what_it_is() {
    assert_tidy(module_docs);
    assert_eq!(complaints(module_docs, "src/a.rs", "use std::fs;\n//! Late.\n"), 1);
    assert_eq!(complaints(module_docs, "src/a/tests.rs", "use super::*;\n"), 0);
    assert_eq!(complaints(module_docs, "src/a.rs", "\n#![cfg(x)]\n//! Early.\n"), 0);
}

fn module_docs(source: &Source) -> Vec<String> {
    if source.is_test && source.path.starts_with("src/") {
        // The name of the case says what it tests.
        return Vec::new();
    }
    let mut lines = source.text.lines();
    let first = lines.find(|line| !line.trim().is_empty() && !line.starts_with("#!["));
    let documented = first.is_some_and(|line| line.starts_with("//!"));
    (!documented).then(|| source.complaint(1, "no module documentation")).into_iter().collect()
}
