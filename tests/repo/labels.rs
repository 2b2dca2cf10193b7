//! Checks that each letter names one list of invariants, and that ARCHITECTURE.md says where it is.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// The letter of the list that begins in this line: `//! - P1 ...`, or `//! | A1 | ...`.
fn letter_of_list(line: &str) -> Option<char> {
    let item = line.strip_prefix("//! - ").or_else(|| line.strip_prefix("//! | "))?;
    match item.as_bytes() {
        [letter @ b'A'..=b'Z', b'1', b' ', ..] => Some(char::from(*letter)),
        _ => None,
    }
}

#[test]
fn each_letter_names_one_list_and_the_architecture_says_where_it_is() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut found = BTreeMap::new();
    for path in ["src", "integrations"].map(|dir| support::tree(&root.join(dir))).concat() {
        if path.extension().is_none_or(|end| end != "rs") {
            continue;
        }
        let name = path.strip_prefix(root).unwrap().to_str().unwrap().replace('\\', "/");
        for letter in fs::read_to_string(&path).unwrap().lines().filter_map(letter_of_list) {
            let other = found.insert(letter.to_string(), name.clone());
            assert_eq!(other, None, "{name} has a second list {letter}; choose a free letter");
        }
    }
    let text = fs::read_to_string(root.join("ARCHITECTURE.md")).unwrap();
    let section = text.split_once("\n## Invariants\n").unwrap().1.split("\n#").next().unwrap();
    let mut listed = BTreeMap::new();
    for row in section.lines() {
        if let Some((letter, rest)) = row.trim_start_matches("| ").split_once(" | `") {
            listed.insert(letter.to_owned(), rest.split_once('`').unwrap().0.to_owned());
        }
    }
    assert!(!found.is_empty(), "the source has no list");
    assert_eq!(listed, found, "update the table of invariants in ARCHITECTURE.md");
}
