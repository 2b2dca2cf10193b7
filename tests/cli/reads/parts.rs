//! A command that reads a part of a log reports the damage in that part.

use std::fs;

use ringwal::{Log, Seq};

use super::{nine_records, printed, run_line, time_of};
use crate::command::{assert_exit, new_dir, segments, stderr};
use crate::operator::{flip_bit_in, stdout};

#[test]
fn a_part_fails_only_for_damage_in_it_or_in_the_last_segment() {
    let (_parent, dir) = new_dir();
    nine_records(&dir);
    let [second, seventh] = [2, 7].map(|seq| time_of(&dir, seq));
    flip_bit_in(&dir, b"<5>", 1);
    let damage = stderr(&run_line("dump", &dir));
    for (range, records, is_met) in [
        ("--limit 2", "<1>\n<2>\n", false),
        ("--to 4", "<1>\n<2>\n<3>\n<4>\n", false),
        ("--from 8", "<8>\n<9>\n", false),
        (&format!("--since {seventh}"), "<7>\n<8>\n<9>\n", false),
        (&format!("--until {second}"), "<1>\n", false),
        ("--from 4 --limit 2", "<4>\n", true),
        ("--from 3", "<3>\n<4>\n", true),
        (&format!("--since {second}"), "<2>\n<3>\n<4>\n", true),
    ] {
        let [dump, export] = ["dump", "export"].map(|it| run_line(&format!("{it} {range}"), &dir));
        assert_eq!(stdout(&dump), records, "{range}");
        assert_eq!(stderr(&dump), if is_met { &damage } else { "" }, "{range}");
        assert_eq!(stdout(&export).contains("export_records"), !is_met, "{range}");
        [dump, export].iter().for_each(|output| assert_exit(output, is_met.into()));
    }
    flip_bit_in(&dir, b"<8>", 1);
    let output = run_line("dump --limit 1", &dir);
    assert_exit(&output, 1);
    assert_eq!(stdout(&output), "<1>\n");
}

#[test]
fn a_part_that_may_have_records_of_a_missing_segment_fails() {
    let (_parent, dir) = new_dir();
    nine_records(&dir);
    let [fifth, sixth] = [5, 6].map(|seq| time_of(&dir, seq));
    fs::remove_file(&segments(&dir)[1]).unwrap();
    for line in [
        "dump --from 5 --limit 1",
        &format!("dump --since {fifth}"),
        &format!("dump --until {sixth}"),
        &format!("export --since {fifth} --until {sixth}"),
        &format!("tail --since {fifth}"),
    ] {
        assert_exit(&run_line(line, &dir), 1);
    }
}

#[test]
fn a_range_that_ends_before_the_first_record_is_not_silently_empty() {
    let (_parent, dir) = new_dir();
    nine_records(&dir);
    let [first, fourth, fifth] = [1, 4, 5].map(|seq| format!("--until {}", time_of(&dir, seq)));
    let check = |range: &str, records: usize, is_reported: bool| {
        for (command, header) in [("dump", 0), ("dump --reverse", 0), ("export", 1)] {
            let output = run_line(&format!("{command} {range}"), &dir);
            assert_exit(&output, 0);
            assert_eq!(stdout(&output).lines().count(), header + records, "{command} {range}");
            let notices = stderr(&output).matches("the log begins at record").count();
            assert_eq!(notices, usize::from(is_reported), "{command} {range}");
        }
    };
    check(&first, 0, false);
    let free_before = |seq| Log::open(&dir).unwrap().truncate_before(Seq::new(seq)).unwrap();
    free_before(4);
    for range in ["--to 3", "--from 0 --to 1", "--to 3 --since 1h", &first, &fourth] {
        check(range, 0, true);
    }
    for range in ["--to 0", "--from 3 --to 2", "--to 3 --limit 0", &format!("--from 4 {fourth}")] {
        check(range, 0, false);
    }
    check("--to 4", 1, false);
    check(&fifth, 1, false);
    free_before(10);
    check("--to 9", 0, true);
    check(&fifth, 0, true);
}

#[test]
fn a_change_of_roles_overlooks_old_damage_only_with_a_fast_open() {
    let (_parent, dir) = new_dir();
    nine_records(&dir);
    flip_bit_in(&dir, b"<2>", 1);
    printed("checkpoint --set 3", &dir);
    printed("demote", &dir);
    assert_exit(&run_line("promote", &dir), 1);
    printed("promote --fast-open", &dir);
    assert_exit(&run_line("verify", &dir), 1);
}

#[test]
fn a_follower_with_a_fast_open_continues_a_damaged_replica_unless_it_may_replace_it() {
    let (parent, dir) = new_dir();
    let replica = parent.path().join("replica");
    nine_records(&dir);
    let follow = |options: &[&str]| {
        let ship = ["--", env!("CARGO_BIN_EXE_ringwal"), "ship", dir.to_str().unwrap()];
        crate::command::run(&[&["follow", "--name=b", "--once"], options, &ship].concat(), &replica)
    };
    assert_exit(&follow(&["--fast-open"]), 0);
    flip_bit_in(&replica, b"<2>", 1);
    assert_exit(&follow(&[]), 1);
    assert_exit(&follow(&["--fast-open"]), 0);
    assert_exit(&follow(&["--fast-open", "--start-anew"]), 0);
    printed("verify", &replica);
}

#[test]
fn a_tail_prints_as_many_last_records_as_it_is_asked_for() {
    let (_parent, dir) = new_dir();
    nine_records(&dir);
    assert_eq!(printed("tail -n 2", &dir), "<8>\n<9>\n");
    assert_eq!(printed(&format!("tail -n {}", u64::MAX), &dir), printed("dump", &dir));
    let none = run_line("tail -n 0", &dir);
    assert!(none.stdout.is_empty() && stderr(&none).contains("the log ends at record 9"));
    for other in ["--since 1h", "--from 1", "--consumer a"] {
        assert_exit(&run_line(&format!("tail -n 2 {other}"), &dir), 2);
    }
}
