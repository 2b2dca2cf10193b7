//! The commands `salvage` and `inspect` on damaged logs.

use std::fs;

use ringwal::kv::DataWal;
use ringwal::streams::Streams;
use ringwal::wal::{WalConfig, WalHandle};
use ringwal::{Error, Kind, Log, Seq};

use super::{event_log, exported, json, raw_log, stdout, store};
use crate::command::{
    assert_exit, damage_the_middle, new_dir, ringwal, run, segments, signal, stderr,
};
use support::{batch_offset, snapshot};

#[test]
fn everything_but_the_damaged_record_is_in_the_new_log() {
    let (parent, dir) = new_dir();
    raw_log(&dir, 64);
    let all = stdout(&run(&["dump"], &dir));
    let lost = damage_the_middle(&dir) as usize + 1;
    let before = snapshot(&dir);
    let new = parent.path().join("new");
    let done = run(&["salvage", "--json", "--to", new.to_str().unwrap()], &dir);
    assert_exit(&done, 1);
    assert_eq!(snapshot(&dir), before);
    let told = json(&done);
    assert_eq!((&told["records_saved"], &told["records_lost"]), (&63.into(), &1.into()));
    assert_eq!(told["lost"][0]["first_seq"], lost);
    assert_eq!(told["saved"][0]["new_first_seq"], 2, "it moves up by the gap");

    let kept = all.lines().enumerate().filter(|(index, _)| *index != lost - 1);
    let kept: String = kept.map(|(_, line)| format!("{line}\n")).collect();
    assert_eq!(stdout(&run(&["dump"], &new)), kept);
    // The next append gets the number that it would have got.
    assert_eq!(Log::open(&new).unwrap().append("more").unwrap(), Seq::new(65));
}

/// Runs the `ringwal salvage` that a report advises through a shell, with `new` as NEWDIR.
#[cfg(unix)]
fn obey(report: &std::process::Output, new: &std::path::Path) -> std::process::Output {
    let report = stdout(report);
    let (_, advice) = report.rsplit_once("ringwal salvage ").expect(&report);
    let words = advice.split(" shows ").next().unwrap().replace("NEWDIR", "\"$1\"");
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", &format!("\"$0\" salvage {words}"), env!("CARGO_BIN_EXE_ringwal")]);
    shell.arg(new).output().unwrap()
}

#[cfg(unix)]
#[test]
fn the_advised_salvage_keeps_the_shard_and_the_options() {
    let (parent, _) = new_dir();
    let [dir, new] = ["the log's dir", "new"].map(|name| parent.path().join(name));
    for (shard, records) in [(0, ["a", "b", "c"]), (1, ["kept", "damaged", "later"])] {
        let log = Log::builder(&dir).shard(shard.into()).open().unwrap();
        for record in records {
            log.append(record).unwrap();
        }
        log.close().unwrap();
    }
    let segment = dir.join(ringwal::wal::segment::segment_filename(1.into(), 1));
    let mut bytes = fs::read(&segment).unwrap();
    let at = bytes.windows(7).position(|bytes| bytes == b"damaged").unwrap();
    bytes[at..at + 7].fill(0xff);
    fs::write(segment, bytes).unwrap();

    assert_exit(&obey(&run(&["inspect", "--damage", "--shard", "1"], &dir), &new), 1);
    let report = run(&["salvage", "--shard", "1", "--up-to-damage", "--dry-run"], &dir);
    assert_exit(&obey(&report, &new), 1);
    assert_eq!(stdout(&run(&["dump", "--shard", "1"], &dir)), "kept\n");
    assert_eq!(stdout(&run(&["dump", "--shard", "0"], &dir)), "a\nb\nc\n");

    let file = run(&["salvage", "--shard", "0", "--to", dir.join("state").to_str().unwrap()], &dir);
    assert_exit(&file, 2);
    assert!(stderr(&file).contains("name a missing or empty directory"), "{file:?}");
}

#[test]
fn the_numbers_of_lost_last_records_are_not_given_again() {
    let (parent, dir) = new_dir();
    raw_log(&dir, 9);
    let segment = segments(&dir).remove(0);
    let bytes = fs::read(&segment).unwrap();
    // The last two batches are gone, but `close` recorded them in `state`.
    fs::write(&segment, &bytes[..batch_offset(&dir, 8)]).unwrap();
    let [new, old] = ["new", "old"].map(|name| parent.path().join(name));
    let done = run(&["salvage", "--to", new.to_str().unwrap()], &dir);
    assert_exit(&done, 1);
    let told = stdout(&done);
    assert!(told.contains("1 to 7                   as 3 to 9"), "{told}");
    assert!(told.contains("resumes: at record 10\n"), "{told}");
    assert_eq!(Log::open(&new).unwrap().append("more").unwrap(), Seq::new(10));
    // Like an old backup, this copy keeps its numbers, and the report warns of their reuse.
    let done = run(&["salvage", "--up-to-damage", "--to", old.to_str().unwrap()], &dir);
    assert!(stdout(&done).contains("Numbers up to 9 will be reused"), "{}", stdout(&done));
    assert_eq!(Log::open(&old).unwrap().append("more").unwrap(), Seq::new(8));
}

#[test]
fn nothing_is_written_if_more_is_lost_than_is_accepted() {
    let (parent, dir) = new_dir();
    raw_log(&dir, 9);
    damage_the_middle(&dir);
    let new = parent.path().join("new");
    let salvage = |most| run(&["salvage", "--to", new.to_str().unwrap(), "--max-loss", most], &dir);
    let refused = salvage("0");
    assert_exit(&refused, 1);
    assert!(stderr(&refused).contains("1 record lost, more than --max-loss 0"));
    assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 1, "only the log");
    assert_exit(&salvage("1"), 1);
    assert_exit(&run(&["verify"], &new), 0);
    for last in [&["--max-loss", "1"][..], &["--dry-run"]] {
        let again = run(&[&["salvage", "--to", new.to_str().unwrap()], last].concat(), &dir);
        assert_exit(&again, 2);
        assert!(stderr(&again).contains("is not empty"), "{}", stderr(&again));
    }
}

#[test]
fn a_log_of_which_nothing_is_left_has_lost_all_of_it() {
    // In the record, and in the log's tag in the header.
    for damaged in [73, 50] {
        a_log_whose_segments_are_damaged_at_this_byte_has_lost_all_of_it(damaged);
    }
}

fn a_log_whose_segments_are_damaged_at_this_byte_has_lost_all_of_it(at: usize) {
    let (parent, dir) = new_dir();
    raw_log(&dir, 1);
    raw_log(&dir, 1);
    for segment in segments(&dir) {
        let mut bytes = fs::read(&segment).unwrap();
        bytes[at] ^= 0xff;
        fs::write(&segment, bytes).unwrap();
    }
    let new = parent.path().join("new");
    let salvage = |most| run(&["salvage", "--to", new.to_str().unwrap(), "--max-loss", most], &dir);
    let refused = salvage("1");
    assert_exit(&refused, 1);
    assert!(stderr(&refused).contains("2 records lost"), "{}", stderr(&refused));
    assert!(!new.exists());
    assert_exit(&salvage("2"), 1);
    assert_eq!(Log::open(&new).unwrap().append("more").unwrap(), Seq::new(3));
}

#[test]
fn a_salvaged_event_log_and_a_salvaged_store_open_as_what_they_were() {
    let (parent, dir) = new_dir();
    let new = parent.path().join("new");
    event_log(&dir, 9);
    let lost = damage_the_middle(&dir.join("wal")) + 1;
    assert_exit(&run(&["salvage", "--to", new.to_str().unwrap()], &dir), 1);
    let config = WalConfig { dir: new, ..WalConfig::default() };
    let (_, events, _) = WalHandle::open(config).unwrap();
    let found: Vec<u64> = events.iter().map(|event| event.entity_id).collect();
    assert_eq!(found, (1..=9).filter(|id| *id != lost).collect::<Vec<_>>());

    let (parent, dir) = new_dir();
    let new = parent.path().join("new");
    store(&dir, 9);
    let lost = damage_the_middle(&dir) + 1;
    let done = run(&["salvage", "--to", new.to_str().unwrap()], &dir);
    assert_exit(&done, 1);
    assert!(stdout(&done).contains("keys:"), "{}", stdout(&done));
    assert!(matches!(Log::open(&new), Err(Error::OtherKind { found: Kind::Kv, .. })));
    let saved = DataWal::open(&new).unwrap();
    for key in 1..=9 {
        assert_eq!(saved.get(format!("key{key}")).unwrap().is_none(), key == lost, "{key}");
    }
}

#[test]
fn a_service_that_must_miss_no_change_gets_the_log_as_it_was_before_the_damage() {
    let (parent, dir) = new_dir();
    raw_log(&dir, 9);
    let all = stdout(&run(&["dump"], &dir));
    let before = damage_the_middle(&dir) as usize;
    let new = parent.path().join("new");
    let args = ["salvage", "--up-to-damage", "--json", "--to", new.to_str().unwrap()];
    let told = json(&run(&args, &dir));
    assert_eq!((&told["lost"][0]["first_seq"], &told["records_lost"]), (&5.into(), &5.into()));
    let expected: String = all.lines().take(before).map(|line| format!("{line}\n")).collect();
    assert_eq!(stdout(&run(&["dump"], &new)), expected);
}

#[test]
fn a_store_is_not_cut_at_its_damage_because_the_only_copy_of_a_key_may_lie_behind_it() {
    let (_parent, dir) = new_dir();
    store(&dir, 9);
    let args = ["salvage", "--up-to-damage", "--dry-run"];
    assert_exit(&run(&args, &dir), 0);
    damage_the_middle(&dir);
    let refused = run(&args, &dir);
    assert_exit(&refused, 2);
    assert!(stderr(&refused).contains("copies old data to its end"), "{}", stderr(&refused));
}

#[test]
fn a_salvaged_log_of_streams_opens_and_a_stream_ends_before_the_record_that_it_lacks() {
    let (parent, dir) = new_dir();
    let streams = Streams::open(&dir).unwrap();
    for number in 0..9 {
        assert_eq!(streams.stream(number % 2).unwrap().append("data").unwrap(), number / 2);
    }
    streams.close().unwrap();
    drop(streams);
    let shown = stdout(&run(&["dump", "--limit", "1"], &dir));
    let first = r#""stream":0,"step":"record","index":0,"bytes":4,"text":"data""#;
    assert!(shown.contains(first), "{shown}");
    // The fifth record is the third one of stream 0, which ends before it.
    assert_eq!(damage_the_middle(&dir), 4);
    let tried = stdout(&run(&["salvage", "--dry-run"], &dir));
    assert!(tried.contains("loses the records after it"), "{tried}");
    assert!(tried.contains("do not restart a Raft node"), "{tried}");
    let [new, same] = ["new", "same"].map(|name| parent.path().join(name));
    // The stream loses its fourth and fifth record too.
    let args = ["salvage", "--max-loss", "2", "--to", new.to_str().unwrap()];
    let refused = run(&args, &dir);
    assert_exit(&refused, 1);
    assert!(stderr(&refused).contains("3 records lost, more than --max-loss 2"));
    assert!(!new.exists());
    let done = run(&["salvage", "--max-loss", "3", "--to", new.to_str().unwrap()], &dir);
    assert_exit(&done, 1);
    assert!(stdout(&done).contains("resumes at 2, without 2 later records"), "{}", stdout(&done));
    let done = json(&run(&["salvage", "--json", "--to", same.to_str().unwrap()], &dir));
    let cut = serde_json::json!([{
        "stream": 0, "first_index": 0, "missing_at_front": 0, "next_index": 2, "records_lost": 2
    }]);
    assert_eq!((&done["streams_cut"], &done["records_lost"]), (&cut, &3.into()));
    let last = json(&run(&["stat", "--json"], &same))["last_seq"].as_u64().unwrap();
    assert_eq!(done["next_seq"], last + 1, "the ends of the stream are records, too");
    let saved = Streams::open(&new).unwrap();
    let ends = [0, 1].map(|id| saved.stream(id).unwrap().range().unwrap().end);
    assert_eq!(ends, [2, 4]);
}

#[test]
fn a_log_without_its_state_file_is_saved_and_the_loss_of_that_is_told() {
    let (parent, dir) = new_dir();
    raw_log(&dir, 5);
    let all = stdout(&run(&["dump"], &dir));
    fs::remove_file(dir.join("state")).unwrap();
    let new = parent.path().join("new");
    let done = run(&["salvage", "--to", new.to_str().unwrap()], &dir);
    assert_exit(&done, 1);
    assert!(stdout(&done).contains("the state file is lost"), "{}", stdout(&done));
    assert_eq!(stdout(&run(&["dump"], &new)), all);
    Log::open(&new).unwrap();
}

#[test]
fn streams_without_their_state_file_open_after_a_salvage() {
    let (parent, dir) = new_dir();
    let streams = Streams::open(&dir).unwrap();
    (0..9).for_each(|index| assert_eq!(streams.stream(7).unwrap().append("data").unwrap(), index));
    streams.close().unwrap();
    drop(streams);
    assert_eq!(damage_the_middle(&dir), 4);
    fs::remove_file(dir.join("state")).unwrap();
    let new = parent.path().join("new");
    assert_exit(&run(&["salvage", "--to", new.to_str().unwrap()], &dir), 1);
    assert_eq!(Streams::open(&new).unwrap().stream(7).unwrap().range().unwrap(), 0..4);
}

#[test]
fn damage_is_shown_with_its_bytes_and_a_likely_cause() {
    let (_parent, dir) = new_dir();
    raw_log(&dir, 9);
    let offset = batch_offset(&dir, 5).to_string();
    damage_the_middle(&dir);
    let shown = stdout(&run(&["inspect", "--damage"], &dir));
    for text in ["52 57 41 4c", "one flipped bit would explain it", "bytes 0 to", "1 record: 5"] {
        assert!(shown.contains(text), "{text}: {shown}");
    }
    let segment = segments(&dir).remove(0);
    let name = segment.file_name().unwrap().to_str().unwrap();
    let batch = stdout(&run(&["inspect", "--segment", name, "--offset", &offset], &dir));
    assert!(batch.contains("in the log: no: the checksum of record 0"), "{batch}");
    let whole = stdout(&run(&["inspect", "--seq", "2"], &dir));
    assert!(whole.contains("in the log: yes") && whole.contains("the tag of this log"), "{whole}");
}

#[test]
fn a_batch_behind_damage_is_found_by_its_record() {
    let (_parent, dir) = new_dir();
    raw_log(&dir, 9);
    let seventh = json(&run(&["inspect", "--seq", "7", "--json"], &dir));
    // Without the fifth header, a walk over the headers cannot reach the later batches.
    let segment = segments(&dir).remove(0);
    let mut bytes = fs::read(&segment).unwrap();
    bytes[batch_offset(&dir, 5)..][..64].fill(0);
    fs::write(&segment, &bytes).unwrap();
    assert_eq!(json(&run(&["inspect", "--seq", "7", "--json"], &dir)), seventh);
    // Without the first one, a search cannot either.
    bytes[..64].fill(0);
    fs::write(&segment, bytes).unwrap();
    let shown = run(&["inspect", "--seq", "7", "--json"], &dir);
    assert_exit(&shown, 0);
    let shown = json(&shown);
    assert!(shown["why_not"].as_str().unwrap().contains("behind damage"), "{shown}");
    assert_eq!((&shown["batch"], &shown["records"]), (&seventh["batch"], &seventh["records"]));
    for seq in ["5", "10"] {
        let missing = run(&["inspect", "--seq", seq], &dir);
        assert_exit(&missing, 2);
        assert!(stderr(&missing).contains(&format!("no batch has record {seq}")));
    }
}

#[test]
fn a_dense_segment_is_inspected_in_one_pass_and_its_filler_is_named() {
    let (_parent, dir) = new_dir();
    let builder = Log::builder(&dir).durability(ringwal::Durability::Written).sync_after(None);
    let log = builder.first_segment_bytes(2 << 20).open().unwrap();
    for seq in 1..=1000 {
        log.append([7; 100]).unwrap();
        if seq % 250 == 0 {
            log.flush().unwrap();
        }
    }
    log.close().unwrap();
    let segment = segments(&dir).remove(0);
    let name = segment.file_name().unwrap().to_str().unwrap();
    let gap = (batch_offset(&dir, 251) - 64).to_string();
    let shown = stdout(&run(&["inspect", "--segment", name, "--offset", &gap], &dir));
    assert!(shown.contains("in the log: no: the bytes are filler"), "{shown}");

    let last = json(&run(&["inspect", "--seq", "1000", "--json"], &dir));
    let mut bytes = fs::read(&segment).unwrap();
    bytes[batch_offset(&dir, 5)..][..64].fill(0);
    fs::write(&segment, &bytes).unwrap();
    assert_eq!(json(&run(&["inspect", "--seq", "1000", "--json"], &dir))["batch"], last["batch"]);
    #[cfg(target_os = "linux")]
    {
        // A shell's counters include those of its finished children.
        let script = r#""$0" inspect "$1" --seq 1000 >/dev/null && grep rchar /proc/$$/io; true"#;
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", script, env!("CARGO_BIN_EXE_ringwal")]).arg(&dir);
        let counter = stdout(&shell.output().unwrap());
        let Some(read) = counter.strip_prefix("rchar:") else {
            return support::skipped!("a_dense_segment_is_inspected_in_one_pass: no I/O counters");
        };
        assert!(read.trim().parse::<usize>().unwrap() < 32 * bytes.len(), "{counter}");
    }
}

#[test]
fn a_damaged_batch_and_its_surroundings_are_there_as_json() {
    let (_parent, dir) = new_dir();
    raw_log(&dir, 9);
    let third = exported(&dir, 3)["data_b64"].clone();
    assert_eq!(damage_the_middle(&dir), 4);
    let whole = json(&run(&["inspect", "--json", "--seq", "3"], &dir));
    assert_eq!((&whole["counts"], &whole["batch"]["first_seq"]), (&true.into(), &3.into()));
    assert_eq!(whole["records"][0]["data_b64"], third);
    let time = whole["batch"]["time_nanos"].as_str().unwrap();
    assert!(time.parse::<u64>().unwrap() > 1 << 53, "a number that some readers would round");

    let damaged = json(&run(&["inspect", "--json", "--seq", "5"], &dir));
    assert!(damaged["why_not"].as_str().unwrap().contains("checksum"), "{damaged}");
    assert_eq!(damaged["records"][0]["crc_matches"], false);
    let shown = run(&["inspect", "--json", "--damage"], &dir);
    assert_exit(&shown, 1);
    let shown = json(&shown);
    let place = &shown["places"][0];
    assert_eq!((&place["offset"], &place["expected_seq"]), (&damaged["offset"], &5.into()));
    assert_eq!(shown["corruption"], json(&run(&["verify", "--json"], &dir))["corruption"]);
    assert_eq!(
        (&shown["islands"][1]["first_seq"], &shown["lost"][0]["last_seq"]),
        (&6.into(), &5.into())
    );
    let stats = run(&["inspect", "--json", "--stats"], &dir);
    assert_exit(&stats, 1);
    assert_eq!(json(&stats)["record_bytes"]["count"], 4, "the records before the damage");
}

#[test]
fn large_records_count_with_their_size() {
    let (_parent, dir) = new_dir();
    let args = ["append", "--generate", "3", "--size", "100000", "--backend", "std"];
    assert_exit(&run(&args, &dir), 0);
    let stats = json(&run(&["inspect", "--json", "--stats"], &dir));
    for sizes in ["record_bytes", "batch_bytes"] {
        assert!(stats[sizes]["p50"].as_u64().unwrap() >= 100_000, "{stats}");
    }
}

#[test]
#[cfg(unix)]
fn an_interrupted_backup_or_salvage_leaves_nothing() {
    let (parent, dir) = new_dir();
    let args = ["append", "--generate", "20000", "--size", "1000", "--backend", "std"];
    assert_exit(&run(&args, &dir), 0);
    let new = parent.path().join("new");
    let names = || fs::read_dir(parent.path()).unwrap().map(|entry| entry.unwrap().path());
    for args in
        [&["backup", new.to_str().unwrap()][..], &["salvage", "--to", new.to_str().unwrap()]]
    {
        let deadline = support::Deadline::start();
        // Retry if the copy completes before the signal arrives.
        loop {
            deadline.check();
            let mut copying = ringwal(args, &dir).spawn().unwrap();
            loop {
                deadline.check();
                let ended = copying.try_wait().unwrap();
                if names().count() > 1 {
                    break;
                }
                assert_eq!(ended, None, "it ended and made nothing");
                std::thread::yield_now();
            }
            signal(copying.id(), "-TERM");
            copying.wait().unwrap();
            assert!(names().all(|path| path == dir || path == new), "{args:?}");
            if !new.exists() {
                break;
            }
            fs::remove_dir_all(&new).unwrap();
        }
    }
}
