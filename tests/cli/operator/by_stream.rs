//! The tools name streams and indexes.

use ringwal::streams::Streams;

use super::*;

/// Streams 7 and "orders" with nine records each, interleaved.
fn two_streams(dir: &Path) {
    let streams = Streams::open(dir).unwrap();
    for n in 0..9 {
        streams.stream(7).unwrap().append(format!("seven {n}")).unwrap();
        streams.stream("orders").unwrap().append(format!("order {n}")).unwrap();
    }
    streams.close().unwrap();
}

fn damage(dir: &Path, record: &[u8]) {
    let segment = dir.join("wal-00000000000000000001.seg");
    let mut bytes = std::fs::read(&segment).unwrap();
    let at = bytes.windows(record.len()).position(|bytes| bytes == record).unwrap();
    bytes[at] ^= 1;
    std::fs::write(&segment, bytes).unwrap();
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
    let unknown = run(&["dump", "--stream", "ordres"], &dir);
    assert_exit(&unknown, 2);
    assert!(stderr(&unknown).contains("no stream \"ordres\""), "{}", stderr(&unknown));
    let ahead = run(&["dump", "--stream", "7", "--index", "500"], &dir);
    assert!(stderr(&ahead).contains("no record 500 of stream 7"), "{}", stderr(&ahead));
    assert_exit(&run(&["dump", "--stream", "orders", "--from", "19"], &dir), 0);
    let (_parent, raw) = new_dir();
    raw_log(&raw, 1);
    assert_eq!(run(&["dump", "--stream", "7"], &raw).status.code(), Some(2));
}

#[test]
fn verify_names_every_index_of_a_gap() {
    let (_parent, dir) = new_dir();
    two_streams(&dir);
    for record in [b"order 4", b"order 5", b"order 6"] {
        damage(&dir, record);
    }
    let text = String::from_utf8(run(&["verify"], &dir).stdout).unwrap();
    assert!(text.contains("stream \"orders\" lacks records 4 to 6, and has 2 later"), "{text}");
}

#[test]
fn verify_names_the_stream_and_the_index_of_a_damaged_record() {
    let (_parent, dir) = new_dir();
    two_streams(&dir);
    damage(&dir, b"order 4");
    let told = run(&["verify"], &dir);
    let text = String::from_utf8_lossy(&told.stdout);
    assert!(text.contains("stream \"orders\" lacks record 4"), "{text}");
    assert_eq!(told.status.code(), Some(1));
    let cut = serde_json::json!([{
        "stream": "orders", "first_index": 0, "missing_at_front": 0, "next_index": 4,
        "records_lost": 4
    }]);
    assert_eq!(json(&run(&["verify", "--json"], &dir))["streams_cut"], cut);
}

#[test]
fn a_stream_whose_beginning_is_lost_keeps_its_records_also_after_half_a_salvage() {
    let (parent, dir) = new_dir();
    let streams = Streams::open(&dir).unwrap();
    let mut purge = ringwal::streams::StreamBatch::new();
    purge.truncate_before(7, 1000).unwrap().set_meta(7, "a snapshot").unwrap();
    streams.stream("orders").unwrap().append("first").unwrap();
    streams.write(&purge).unwrap();
    drop(streams);
    two_streams(&dir);
    // Flip two bits of the second batch's header, so that the whole batch is lost.
    let second_batch = support::batch_offset(&dir, 2) as isize;
    flip_bit_in(&dir, b"first", second_batch - 81 + 16);
    flip_bit_in(&dir, b"first", second_batch - 81 + 17);
    let told = stdout(&run(&["verify"], &dir));
    assert!(told.contains("stream 7 lacks records 0 to 999, or their truncation"), "{told}");
    // The library call alone does not repair the streams.
    let half = parent.path().join("half");
    ringwal::Log::builder(&dir).salvage().unwrap().write_to(&half).unwrap();
    for from in [dir, half] {
        let new = from.with_extension("new");
        let done = run(&["salvage", "--to", new.to_str().unwrap()], &from);
        assert_exit(&done, 1);
        assert!(stdout(&done).contains("begins at 1000, not at 0"), "{}", stdout(&done));
        assert!(!stdout(&done).contains("opens as it is"));
        let saved = Streams::open(&new).unwrap().find(7).unwrap();
        assert_eq!(saved.range().unwrap(), 1000..1009);
        assert_eq!(saved.read(1004).unwrap().data(), b"seven 4");
    }
}
