//! The golden guard of a log that is being replaced.

use ringwal::{Error, Log, RecoveryPolicy};

const GOLDEN: &[u8] = include_bytes!("golden_guards/v1.state");

#[test]
fn the_golden_guard_is_refused_with_its_command_and_a_damaged_one_by_its_version() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Log::builder(&dir).recovery(RecoveryPolicy::TolerateTail).open().unwrap_err();
    std::fs::write(dir.path().join("state"), GOLDEN).unwrap();
    let Error::Replacing { command, .. } = open() else { panic!("{}", open()) };
    assert_eq!(command, "ringwal restore /backup/log-monday /srv/log");

    let mut damaged = GOLDEN.to_vec();
    damaged[30] ^= 1;
    std::fs::write(dir.path().join("state"), damaged).unwrap();
    assert!(matches!(open(), Error::UnsupportedVersion { version: 255, .. }), "{}", open());
}
