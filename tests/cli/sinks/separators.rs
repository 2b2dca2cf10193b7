//! No line of JSON has a character at which some readers end a line.

use ringwal::kv::DataWal;

use super::*;

const TEXT: &str = "é\u{85}\\\u{2028}\"\u{2029}…";
const ESCAPED: &str = r#"é\u0085\\\u2028\"\u2029…"#;

/// Checks that the lines have the text `count` times, and each time escaped.
#[track_caller]
fn assert_escapes(args: &[&str], dir: &Path, count: usize) {
    let json = String::from_utf8(run(args, dir).stdout).unwrap();
    assert!(!json.contains(['\u{85}', '\u{2028}', '\u{2029}']), "{json}");
    assert_eq!(json.matches(ESCAPED).count(), count, "{json}");
}

#[test]
fn records_keys_names_and_reports_have_line_separators_as_escapes() {
    assert_eq!(serde_json::from_str::<String>(&format!("\"{ESCAPED}\"")).unwrap(), TEXT);
    let (parent, raw) = log_of(0);
    let log = Log::open(&raw).unwrap();
    let seq = log.append(TEXT).unwrap();
    log.checkpoint(seq, TEXT).unwrap();
    log.close().unwrap();
    assert_escapes(&["dump", "--format", "jsonl"], &raw, 1);
    assert_escapes(&["checkpoint", "--json"], &raw, 1);
    let mut sink = Sink::start(&["--acks"], &raw);
    assert!((&mut sink.0.stdout).lines().next().unwrap().unwrap().contains(ESCAPED));
    assert_exit(&sink.leave(), 1);

    let store = parent.path().join("store");
    DataWal::open(&store).unwrap().put(TEXT, TEXT).unwrap();
    assert_escapes(&["tail"], &store, 2);

    let streams = parent.path().join("streams");
    Streams::builder(&streams).open().unwrap().stream(TEXT).unwrap().append(TEXT).unwrap();
    assert_escapes(&["dump"], &streams, 2);
    assert_escapes(&["stat", "--streams", "--json"], &streams, 1);
}
