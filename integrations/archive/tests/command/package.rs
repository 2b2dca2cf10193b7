//! The files that this package repeats, so that it builds without the rest of the repository.

use std::path::Path;

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

#[test]
fn the_licences_are_those_of_ringwal() {
    for name in ["LICENSE-APACHE", "LICENSE-MIT"] {
        assert_eq!(read(name), read(&format!("../../{name}")));
    }
}

#[test]
fn both_commands_parse_and_print_values_with_the_same_code() {
    for (folder, name) in [("options", "parse"), ("output", "escape"), ("util", "time")] {
        let original = read(&format!("../../src/bin/ringwal/{folder}/{name}.rs"));
        for part in read(&format!("src/bin/ringwal-archive/text/{name}.rs")).split("\n\n") {
            assert!(original.contains(part), "{folder}/{name}.rs no longer has:\n{part}");
        }
    }
}
