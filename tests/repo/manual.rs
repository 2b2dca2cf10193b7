//! Checks that each promise of TESTING.md has a test or a script.
//!
//! A comment such as `Checks promises 1, 2 and 5.` marks a test, on the line above its `#[test]`,
//! or a script. The faults that they inject are, by promise:
//!
//! 1. A power cut at any call, with unsynced data kept, lost or garbled.
//! 2. As for promise 1.
//! 3. As for promise 1, and a crash during recovery.
//! 4. Repeated crashes and recoveries in one directory.
//! 5. A kill, then an open, then a power cut.
//! 6. An interrupted write that garbles its sectors.
//! 7. A transient or permanent error at every call.
//! 8. Unsynced directory changes kept or lost independently.
//! 9. Late and reordered completions, broken links, short writes.
//! 10. EINTR, EAGAIN or EBUSY from the ring; a full disk; io_uring or O_DIRECT refused.
//! 11. SIGKILL at any time.
//! 12. Flipped bits; zeroed, garbled, swapped or stale blocks; truncated, extended, missing,
//!     duplicated or renamed files; wrong reads.
//! 13. Missing io_uring features.
//! 14. Any thread schedule, with concurrent close, drop or failure.
//! 15. Deliberate bugs, one at a time.
//! 16. A changed working directory; a renamed, replaced or unrelated directory; links and FIFOs
//!     with a log's file names.
//! 17. fork, with or without exec.
//! 18. Descriptor exhaustion during rotation.
//! 19. A writer that truncates and recycles segments.
//! 20. Callbacks that wait; wakers that append, rotate or close.
//! 21. Torn or stale records that contain headers, other format versions, or batches forged for
//!     their position.
//! 22. Damage before, inside or after the requested records; failing output streams.
//! 23. A deleted `lock` file, concurrent opens, a killed writer.
//! 24. Power cuts, kills and `truncate_after`, with a tail in the same or another process.
//! 25. Truncation at both ends, retention, power cuts, kills, restores, failovers.
//! 26. A power cut or an I/O error at any call of the upgrade; a full disk.
//! 27. Lost, repeated and delayed messages; power cuts and kills on both sides; truncation;
//!     compaction; invalid bytes from the peer.
//! 28. As for promise 27.
//! 29. A leader that was restored from a backup, also with a later `truncate_after`; tolerated
//!     damage.
//! 30. A follower that is slow, stuck or dead, or sends invalid requests.
//! 31. A power cut or an I/O error at any call of a snapshot; a full disk; failovers and restores.
//! 32. A slow, stopped or damaged consumer; restarts at the limit.
//! 33. Any order of deletes; power cuts; a disk that fills while the log is closed.
//! 34. A close, a last drop, a panic, or a failure on any thread, at any moment of a busy log.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

const PROMISES: &str = "TESTING.md";
const MARKED_DIRS: [&str; 4] = ["src", "tests", "examples", "integrations/archive/src"];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The numbers of the promises.
fn promises() -> BTreeSet<usize> {
    let text = fs::read_to_string(root().join(PROMISES)).unwrap();
    let section = text.split_once("\n## Promises\n").unwrap().1.split("\n#").next().unwrap();
    section.lines().filter_map(|line| line.split_once(". ")?.0.parse().ok()).collect()
}

/// The promises with which a script, or the tests of a Rust file, are marked.
fn marks(text: &str) -> Vec<usize> {
    let mut found = Vec::new();
    for (line, next) in text.lines().zip(text.lines().skip(1)) {
        let start = if next.trim() == "#[test]" { "// Checks promise" } else { "# Checks promise" };
        if let Some(list) = line.trim().strip_prefix(start) {
            found.extend(list.split([' ', ',', '.']).filter_map(|word| word.parse::<usize>().ok()));
        }
    }
    found
}

#[test]
fn every_promise_has_a_test_and_every_mark_a_promise() {
    let mut paths = MARKED_DIRS.map(|dir| support::tree(&root().join(dir))).concat();
    let scripts = root().join("scripts");
    for name in support::files(&scripts) {
        let path = scripts.join(name);
        paths.push(if path.is_dir() { path.join("run.sh") } else { path });
    }
    paths.retain(|path| path.extension().is_some_and(|end| end == "rs" || end == "sh"));
    paths.retain(|path| path.is_file());
    let marked: BTreeSet<usize> =
        paths.iter().flat_map(|path| marks(&fs::read_to_string(path).unwrap())).collect();
    let promises = promises();
    assert!(!promises.is_empty(), "{PROMISES} lists no promise");
    let unmarked = Vec::from_iter(promises.difference(&marked));
    assert!(unmarked.is_empty(), "no test is marked with the promises {unmarked:?}");
    let unknown = Vec::from_iter(marked.difference(&promises));
    assert!(unknown.is_empty(), "{PROMISES} lacks the promises {unknown:?}");
}

#[test]
fn a_mark_counts_only_on_a_test_or_in_a_script() {
    assert_eq!(marks("// Checks promises 1, 2 and 15.\n#[test]\nfn a() {}"), [1, 2, 15]);
    assert_eq!(marks("# Checks promise 7.\nset -e"), [7]);
    assert!(marks("// Checks promise 7.\nfn helper() {}").is_empty());
}
