//! Where deleted data can still be read, as the manual's section "Deleted data" says.

use std::path::Path;

use ringwal::kv::DataWal;
use ringwal::streams::Streams;

/// The names of the files that contain `text`.
fn files_with(dir: &Path, text: &str) -> Vec<String> {
    let has_text = |bytes: &[u8]| bytes.windows(text.len()).any(|it| it == text.as_bytes());
    // The log may rename or remove a spare at any time, and Windows cannot read its lock file.
    let has = |name: &String| std::fs::read(dir.join(name)).is_ok_and(|bytes| has_text(&bytes));
    support::files(dir).into_iter().filter(has).collect()
}

#[test]
fn a_deleted_key_and_its_value_stay_until_compact_and_a_consumer_release_them() {
    let dir = tempfile::tempdir().unwrap();
    let store = DataWal::builder(dir.path()).compact_above_percent(None).open().unwrap();
    drop(store.consumer("audit").unwrap());
    store.put("other", "stays").unwrap();
    store.put("secret key", "secret value").unwrap();
    store.delete("secret key").unwrap();
    store.compact().unwrap();
    assert!(!files_with(dir.path(), "secret value").is_empty());
    store.consumers().remove("audit").unwrap();
    store.compact().unwrap();
    assert_eq!(files_with(dir.path(), "secret"), [""; 0]);
}

#[test]
fn a_deleted_stream_stays_in_the_active_segment_and_leaves_with_the_recycled_files() {
    let dir = tempfile::tempdir().unwrap();
    let segment_bytes = support::sixteen_units();
    let streams = Streams::builder(dir.path()).segment_bytes(segment_bytes).open().unwrap();
    let secret = streams.stream("secret name").unwrap();
    secret.append("secret record").unwrap();
    secret.delete().unwrap();
    streams.compact().unwrap();
    assert!(!files_with(dir.path(), "secret record").is_empty());
    let other = streams.stream(1).unwrap();
    for _ in 0..16 {
        other.truncate_before(other.append("garbage").unwrap()).unwrap();
    }
    streams.compact().unwrap();
    streams.close().unwrap();
    assert_eq!(files_with(dir.path(), "secret"), [""; 0]);
}
