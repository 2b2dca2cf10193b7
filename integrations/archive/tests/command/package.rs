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
