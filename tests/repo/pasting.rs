//! No block of commands in a document discards data for good, because a reader may paste it whole,
//! and on the wrong machine.

use std::path::Path;

use crate::links::markdown_files;

const DISCARDING_WORDS: [&str; 8] = [
    "rm",
    "--beyond-checkpoint",
    "--consumer",
    "--delete",
    "--execute",
    "--reset",
    "--retain-age",
    "--retain-bytes",
];
/// Only a leader has these consumers, and a new replica can take the place of each.
const FOLLOWERS: [&str; 2] = ["db2", "standby"];

fn discards_data(line: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().take_while(|word| *word != "#").collect();
    if words.iter().any(|word| DISCARDING_WORDS.contains(word)) {
        return true;
    }
    if words.contains(&"--rewind-to") {
        // A shell runs the next line even if the backup has failed.
        return !(line.starts_with("ringwal backup ") && words.contains(&"&&"));
    }
    words.windows(2).any(|pair| pair[0] == "--remove" && !FOLLOWERS.contains(&pair[1]))
}

#[test]
fn no_block_of_commands_discards_data() {
    let mut blocks = 0;
    let mut found = Vec::new();
    for file in markdown_files(Path::new(env!("CARGO_MANIFEST_DIR"))) {
        for rest in std::fs::read_to_string(&file).unwrap().split("```sh").skip(1) {
            blocks += 1;
            for line in rest.split_once("```").unwrap().0.lines() {
                if discards_data(line) {
                    found.push(format!("{}: {line}", file.display()));
                }
            }
        }
    }
    assert!(blocks > 30, "only {blocks} blocks");
    assert!(found.is_empty(), "give these steps in words, after their warnings: {found:#?}");
}

#[test]
fn a_rewind_needs_a_backup_and_only_a_follower_may_be_removed() {
    assert!(discards_data("rm -r /srv/orders/*"));
    assert!(discards_data("ringwal follow log --rewind-to 7"));
    assert!(!discards_data("ringwal backup log copy && ringwal follow log --rewind-to 7"));
    assert!(discards_data("ringwal consumers log --remove audit"));
    assert!(!discards_data("ringwal consumers log --remove db2"));
}

/// An interactive zsh takes such a comment for arguments.
#[test]
fn no_command_is_followed_by_a_comment() {
    for file in markdown_files(Path::new(env!("CARGO_MANIFEST_DIR"))) {
        for rest in std::fs::read_to_string(&file).unwrap().split("```sh").skip(1) {
            for line in rest.split_once("```").unwrap().0.lines() {
                assert!(line.starts_with('#') || !line.contains(" # "), "{file:?}: {line}");
            }
        }
    }
}

#[test]
fn no_example_in_a_help_text_is_followed_by_a_comment() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let dirs = ["src/bin", "integrations/archive/src/bin"];
    let mut examples = 0;
    for file in dirs.map(|dir| support::tree(&root.join(dir))).concat() {
        if file.extension().is_none_or(|end| end != "rs") {
            continue;
        }
        for line in std::fs::read_to_string(&file).unwrap().lines() {
            if line.starts_with("  ringwal") {
                examples += 1;
                assert!(!line.contains(" # "), "{file:?}: {line}");
            }
        }
    }
    assert!(examples > 30, "only {examples} examples");
}
