//! The tools name streams and indexes.

use ringwal::streams::Streams;

use super::*;

/// Streams 7 and "orders" with nine records each, by turns.
fn two_streams(dir: &Path) {
    let streams = Streams::open(dir).unwrap();
    for n in 0..9 {
        streams.stream(7).unwrap().append(format!("seven {n}")).unwrap();
        streams.stream("orders").unwrap().append(format!("order {n}")).unwrap();
    }
    streams.close().unwrap();
}

#[test]
fn dump_chooses_by_stream_and_index_before_it_counts_its_limit() {
    let (_parent, dir) = new_dir();
    two_streams(&dir);
    let text = |args: &[&str]| json(&run(&[&["dump"], args].concat(), &dir))["text"].clone();
    assert_eq!(text(&["--stream", "orders", "--limit", "1"]), "order 0");
    assert_eq!(text(&["--stream", "7", "--index", "4"]), "seven 4");
    Streams::open(&dir).unwrap().stream("7").unwrap().append("a name").unwrap();
    assert_eq!(text(&["--stream", "\"7\""]), "a name");
    let (_parent, raw) = new_dir();
    raw_log(&raw, 1);
    assert_eq!(run(&["dump", "--stream", "7"], &raw).status.code(), Some(2));
}

#[test]
fn verify_names_the_stream_and_the_index_of_a_damaged_record() {
    let (_parent, dir) = new_dir();
    two_streams(&dir);
    let segment = dir.join("wal-00000000000000000001.seg");
    let mut bytes = std::fs::read(&segment).unwrap();
    let at = bytes.windows(7).position(|bytes| bytes == b"order 4").unwrap();
    bytes[at] ^= 1;
    std::fs::write(&segment, bytes).unwrap();
    let told = run(&["verify"], &dir);
    let text = String::from_utf8_lossy(&told.stdout);
    assert!(text.contains("stream \"orders\" lacks record 4"), "{text}");
    assert_eq!(told.status.code(), Some(1));
    let cut = serde_json::json!([{ "stream": "orders", "next_index": 4, "records_lost": 4 }]);
    assert_eq!(json(&run(&["verify", "--json"], &dir))["streams_cut"], cut);
}
