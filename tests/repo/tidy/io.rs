//! Rules that keep a check of the I/O layer from being lost without notice.

use super::source::Source;
use super::text::words;
use super::{assert_tidy, complaints};

/// The implementations that wrap no other, for which the traits have their defaults.
const BACKENDS: [&str; 8] = [
    "FileContent",
    "SimDisk",
    "SimFile",
    "SimQueue",
    "StdFile",
    "StdQueue",
    "StdStorage",
    "UringQueue",
];
const LINT: &str = "#[warn(clippy::missing_trait_methods)]";

#[test]
fn a_wrapper_of_an_io_trait_is_linted_for_omitted_methods() {
    assert_tidy(wrappers);
    let count = |text| complaints(wrappers, "src/a.rs", text);
    assert_eq!(count("impl<F> StorageFile for Slow<F> {}"), 1);
    assert_eq!(count("impl Storage for Slow<StdStorage> {}"), 1);
    assert_eq!(count("impl Storage for StdStorage {}"), 0);
    assert_eq!(count(&format!("{LINT}\nimpl Storage for Slow {{}}")), 0);
}

fn wrappers(source: &Source) -> Vec<String> {
    let mut complaints = Vec::new();
    if !source.path.starts_with("src/") {
        return complaints;
    }
    let shipped = source.shipped();
    let mut previous = "";
    for (line, number) in shipped.lines().zip(1..) {
        for window in words(line).collect::<Vec<_>>().windows(3) {
            if let ["Storage" | "StorageFile" | "IoQueue", "for", name] = window
                && !BACKENDS.contains(name)
                && previous.trim() != LINT
            {
                complaints.push(source.complaint(number, format!("use io/view.rs, or {LINT}")));
            }
        }
        previous = line;
    }
    complaints
}

#[test]
fn failed_calls_are_told_apart_by_shared_constants() {
    assert_tidy(call_names);
    let count = |path, text| complaints(call_names, path, text);
    assert_eq!(count("src/a.rs", r#"matches!(error, Error::Io { op: "list", .. })"#), 1);
    assert_eq!(count("src/a.rs", "matches!(error, Error::Io { op: calls::READ, .. })"), 0);
    assert_eq!(count("src/io/a.rs", r#"Error::io("sync data", path, source)"#), 1);
}

fn call_names(source: &Source) -> Vec<String> {
    const COMPARED: [&str; 3] = ["Io { op: \"", "op == \"", "op != \""];
    const REPORTED: [&str; 4] = ["(\"sync", "(\"rename\"", "(\"open\"", "failed(\"read\""];
    let is_backend = source.path.starts_with("src/io/");
    let mut complaints = Vec::new();
    for ((code, line), number) in source.shipped().lines().zip(source.text.lines()).zip(1..) {
        let has = |texts: &[&str]| texts.iter().any(|text| line.contains(text));
        if !code.trim().is_empty() && (has(&COMPARED) || is_backend && has(&REPORTED)) {
            complaints.push(source.complaint(number, "use a constant of error/calls.rs"));
        }
    }
    complaints
}
