//! `dump --reverse`.

use std::fs;
use std::path::Path;

use ringwal::streams::Streams;
use ringwal::{Durability, Log, Seq};

use super::{imported, nine_records, printed, run_line, time_of};
use crate::command::{assert_exit, memory_dir, segments, stderr};
use crate::operator::{event_log, flip_bit_in, stdout, store};

/// Checks that `--reverse` prints the last lines of a plain dump, with and without `limits`.
#[track_caller]
fn assert_reversed(options: &str, limits: &[usize], dir: &Path) {
    let plain = printed(format!("dump {options}").trim_end(), dir);
    let reversed = Vec::from_iter(plain.lines().rev());
    let line = format!("dump --reverse {options}");
    assert!(printed(line.trim_end(), dir).lines().eq(reversed.clone()), "{line}");
    for &limit in limits {
        let line = format!("{} --limit {limit}", line.trim_end());
        assert!(printed(&line, dir).lines().eq(reversed.iter().copied().take(limit)), "{line}");
    }
}

#[test]
fn every_range_selects_the_same_records_in_both_orders() {
    let dir = memory_dir();
    let dir = dir.path();
    nine_records(dir);
    assert_eq!(printed("dump --reverse --to 7 --limit 2", dir), "<7>\n<6>\n");
    let [second, eighth] = [2, 8].map(|seq| time_of(dir, seq));
    for range in [
        "",
        "--from 3",
        "--to 4",
        "--to 0",
        "--from 0 --to 99",
        "--from 5 --to 4",
        "--from 10",
        &format!("--since {second}"),
        &format!("--until {eighth}"),
        &format!("--since {second} --until {eighth} --from 3 --to 6"),
        "--since 2200-01-01",
    ] {
        assert_reversed(range, &[0, 4], dir);
    }
}

#[test]
fn times_in_any_order_select_the_same_records() {
    let dir = memory_dir();
    imported(dir.path(), &[5, 1, 6, 6, 2, 9, 5, 3], 1);
    for range in ["--since @5", "--until @5", "--since @3 --until @7 --to 7"] {
        assert_reversed(range, &[1, 3], dir.path());
    }
}

#[test]
fn a_limit_is_reached_however_many_records_lie_between_its_matches() {
    let dir = memory_dir();
    imported(dir.path(), &[1, 9, 9, 9, 9, 9, 9, 9, 2, 9], 25_000);
    assert_reversed("--until @5 --from 24990 --to 200010 --format digest", &[15], dir.path());
}

#[test]
fn every_kind_of_log_and_every_format_is_reversed() {
    let parent = memory_dir();
    let [events, kv, streams, dense] =
        ["events", "kv", "streams", "dense"].map(|name| parent.path().join(name));
    event_log(&events, 5);
    store(&kv, 5);
    let (log, written) = (Streams::open(&streams).unwrap(), Durability::Written);
    let raw = Log::builder(&dense).durability(written).open().unwrap();
    for nth in 0..6 {
        log.stream(nth % 2).unwrap().append(nth.to_string()).unwrap();
        raw.append(nth.to_string()).unwrap();
    }
    log.close().unwrap();
    raw.close().unwrap();
    for dir in [&events, &kv, &streams, &dense] {
        for options in ["", "--format jsonl --timestamps"] {
            assert_reversed(options, &[2], dir);
        }
    }
    assert_reversed("--stream 1 --since 1h", &[2], &streams);
    assert_exit(&run_line("dump --reverse --stream 2", &streams), 2);
    assert_eq!(printed("dump --reverse --to 2 --framing len32", &dense).len(), 10);
}

#[test]
fn a_freed_record_is_an_error_only_if_from_names_it() {
    let dir = memory_dir();
    let dir = dir.path();
    nine_records(dir);
    Log::open(dir).unwrap().truncate_before(Seq::new(4)).unwrap();
    for range in ["", "--to 3", "--to 5", "--since 1h"] {
        assert_reversed(range, &[], dir);
    }
    for range in ["--from 3", "--from 3 --limit 1", "--from 3 --since 1h"] {
        let output = run_line(&format!("dump --reverse {range}"), dir);
        assert_exit(&output, 1);
        assert_eq!(output, run_line(&format!("dump {range}"), dir));
    }
}

#[test]
fn the_output_ends_at_the_newest_damage_that_it_meets() {
    type Damage = fn(&Path);
    let cases: [(Damage, &str); 5] = [
        (|dir| flip_bit_in(dir, b"<5>", 1), "<9>\n<8>\n<7>\n<6>\n"),
        (|dir| flip_bit_in(dir, b"<1>", -20), "<9>\n<8>\n<7>\n<6>\n<5>\n<4>\n<3>\n<2>\n"),
        (|dir| fs::remove_file(&segments(dir)[1]).unwrap(), "<9>\n<8>\n<7>\n"),
        // The view ends before damage in the last segment.
        (|dir| flip_bit_in(dir, b"<8>", 1), "<7>\n<6>\n<5>\n<4>\n<3>\n<2>\n<1>\n"),
        (|dir| fs::remove_file(&segments(dir)[0]).unwrap(), "<9>\n<8>\n<7>\n<6>\n<5>\n<4>\n"),
    ];
    for (damage, expected) in cases {
        let dir = memory_dir();
        nine_records(dir.path());
        let first = time_of(dir.path(), 1);
        damage(dir.path());
        for line in ["dump --reverse", &format!("dump --reverse --since {first}")] {
            let output = run_line(line, dir.path());
            assert_exit(&output, 1);
            assert_eq!(stdout(&output), expected, "{line}: {}", stderr(&output));
        }
    }
}

#[test]
fn damage_before_the_output_fails_no_search_by_time() {
    let dir = memory_dir();
    let dir = dir.path();
    imported(dir, &[11, 12, 13, 14, 15, 16, 17, 18], 1);
    fs::remove_file(&segments(dir)[1]).unwrap();
    assert_eq!(printed("dump --reverse --until @18 --limit 3", dir), "17\n16\n15\n");
    assert_exit(&run_line("dump --reverse --until @18 --limit 4", dir), 1);
}

#[test]
fn a_log_without_its_state_is_printed_in_both_orders() {
    let dir = memory_dir();
    nine_records(dir.path());
    fs::remove_file(dir.path().join("state")).unwrap();
    let [plain, reverse] = ["dump", "dump --reverse"].map(|line| run_line(line, dir.path()));
    assert_eq!(stdout(&plain).lines().count(), 9);
    assert!(stdout(&reverse).lines().eq(stdout(&plain).lines().rev()));
    assert_eq!((reverse.status, reverse.stderr), (plain.status, plain.stderr));
}
