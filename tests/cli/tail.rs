//! `ringwal tail` as a process, while another process writes the log.

use std::io::{BufRead, BufReader};

use crate::command::{
    BACKENDS, Writer, assert_exit, damage_the_middle, new_dir, run, run_with, segments, stderr,
};

/// Reads a follower's output up to and including the line `last`.
fn read_until(follower: &mut Writer, last: &str) -> Vec<String> {
    let mut lines = Vec::new();
    while lines.last().is_none_or(|line| line != last) {
        let mut line = String::new();
        assert!(follower.stdout.read_line(&mut line).unwrap() > 0, "it ended after {lines:?}");
        lines.push(line.trim_end().to_owned());
    }
    lines
}

#[test]
fn a_follower_shows_what_a_live_writer_appends_and_outlives_its_death() {
    for backend in BACKENDS {
        let (_parent, dir) = new_dir();
        let args = ["append", "--acks", "--segment-bytes", "8192", "--backend", backend];
        let mut writer = Writer::start(&args, &dir);
        writer.send(b"1\n");
        writer.read_acks(1);
        let mut follower = Writer::start(&["tail", "--from", "1", "--follow"], &dir);
        for n in 2..=20 {
            writer.send(format!("{n}\n").as_bytes());
            writer.read_acks(1);
        }
        // The last record appears with the idle watermark write.
        let expected = |range: std::ops::RangeInclusive<u32>| -> Vec<String> {
            range.map(|n| n.to_string()).collect()
        };
        assert_eq!(read_until(&mut follower, "20"), expected(1..=20), "{backend}");
        writer.send(b"21\n");
        writer.read_acks(1);
        writer.child.kill().unwrap();
        writer.child.wait().unwrap();
        assert_exit(&run_with(&["append"], &dir, b"22\n23\n"), 0);
        assert_eq!(read_until(&mut follower, "23"), expected(21..=23), "{backend}");
        follower.child.kill().unwrap();
        follower.child.wait().unwrap();
    }
}

#[test]
fn a_tail_from_the_checkpoint_fails_if_records_after_it_were_freed() {
    let (_parent, dir) = new_dir();
    for input in ["1\n2\n", "3\n"] {
        assert_exit(&run_with(&["append"], &dir, input.as_bytes()), 0);
    }
    assert_exit(&run(&["checkpoint", "--set", "1"], &dir), 0);
    assert_exit(&run(&["truncate", "--before", "3", "--beyond-checkpoint", "--execute"], &dir), 0);
    let refused = run(&["tail", "--from", "checkpoint"], &dir);
    assert_exit(&refused, 1);
    assert!(refused.stdout.is_empty() && stderr(&refused).contains("record 2 was truncated"));
    assert_eq!(run(&["tail", "--from", "first"], &dir).stdout, b"3\n");
}

#[test]
fn a_tail_begins_where_it_is_told_to() {
    let (_parent, dir) = new_dir();
    let input: String = (1..=30).map(|n| format!("{n}\n")).collect();
    assert_exit(&run_with(&["append"], &dir, input.as_bytes()), 0);
    for (args, first) in [
        (&["tail"][..], 21),
        (&["tail", "--from", "29"], 29),
        (&["tail", "--from", "checkpoint"], 1),
        (&["tail", "--from", "end"], 31),
    ] {
        let output = run(args, &dir);
        assert_exit(&output, 0);
        let expected: String = (first..=30).map(|n| format!("{n}\n")).collect();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), expected, "{args:?}");
    }
    let digests = run(&["tail", "--from", "30", "--format", "digest"], &dir);
    assert!(digests.stdout.starts_with(b"30 "));
    for from in ["0", "last", "-1"] {
        let refused = run(&["tail", &format!("--from={from}")], &dir);
        assert_exit(&refused, 2);
        assert!(stderr(&refused).contains("checkpoint, nor end"), "{}", stderr(&refused));
    }
    let (_parent, absent) = new_dir();
    assert_exit(&run(&["tail"], &absent), 2);
}

#[test]
fn damage_hides_neither_the_last_records_behind_it_nor_those_before_it() {
    // Each open of a log starts a new segment.
    let lines = |seqs: &[u32]| seqs.iter().map(|n| format!("{n}\n")).collect::<String>();
    let log = |lives: &[std::ops::RangeInclusive<u32>]| {
        let (parent, dir) = new_dir();
        for life in lives {
            let input = lines(&life.clone().collect::<Vec<_>>());
            assert_exit(&run_with(&["append", "--window", "1"], &dir, input.as_bytes()), 0);
        }
        (parent, dir)
    };
    let last = |dir: &std::path::Path, told: &str| {
        let output = run(&["tail"], dir);
        assert_exit(&output, 1);
        assert!(stderr(&output).contains(told), "{}", stderr(&output));
        String::from_utf8(output.stdout).unwrap()
    };
    for (lost, shown, told) in [
        (2, &[13, 14, 15, 16, 17, 18, 19, 20][..], "continuing at record 13"),
        (3, &[11, 12, 17, 18, 19, 20], "records 13 to 16"),
        (4, &[11, 12, 13, 14, 15, 16], "records 17 to 20"),
    ] {
        let (_parent, dir) = log(&[1..=4, 5..=8, 9..=12, 13..=16, 17..=20]);
        std::fs::remove_file(&segments(&dir)[lost]).unwrap();
        assert_eq!(last(&dir, told), lines(shown));
    }
    let one_batch = 1..=19;
    let (_parent, dir) = log(&[one_batch]);
    assert_eq!(damage_the_middle(&dir), 9);
    assert_eq!(last(&dir, "records 10 to 19"), lines(&(1..=9).collect::<Vec<_>>()));
}

#[test]
fn tail_explains_why_it_withholds_records_that_are_written_but_not_durable() {
    let (_parent, dir) = new_dir();
    let args = ["append", "--acks", "--durability", "written", "--sync-after", "none"];
    let mut writer = Writer::start(&args, &dir);
    writer.send(b"1\n2\n");
    writer.read_acks(2);
    let assert_explains = |message: &str| {
        let parts =
            ["records 1 to 2", "not known to be durable", "confirms a sync", "ringwal dump"];
        assert!(parts.iter().all(|part| message.contains(part)), "{message}");
    };
    let output = run(&["tail"], &dir);
    assert_exit(&output, 0);
    assert!(output.stdout.is_empty());
    assert_explains(&stderr(&output));

    let mut follower = Writer::start(&["tail", "--follow"], &dir);
    let mut messages = BufReader::new(follower.child.stderr.take().unwrap()).lines();
    assert_explains(&messages.next().unwrap().unwrap());
    assert!(writer.end().success());
    assert_eq!(read_until(&mut follower, "2"), ["1", "2"]);
    follower.child.kill().unwrap();
    follower.child.wait().unwrap();
}

#[test]
fn tail_says_why_it_prints_nothing() {
    let (_parent, dir) = new_dir();
    let message = |args: &[&str]| {
        let output = run(args, &dir);
        assert_exit(&output, 0);
        stderr(&output)
    };
    assert_exit(&run_with(&["append"], &dir, b""), 0);
    assert!(message(&["tail"]).contains("the log has no records"));
    assert_exit(&run_with(&["append"], &dir, b"1\n2\n"), 0);
    assert_eq!(message(&["tail"]), "");
    assert!(message(&["tail", "--from", "700"]).contains("700: the log ends at record 2"));
}

#[test]
#[cfg(unix)]
fn a_follower_fails_when_a_backup_is_restored_in_place() {
    let (parent, dir) = new_dir();
    let backup = parent.path().join("backup");
    assert_exit(&run_with(&["append"], &dir, b"1\n"), 0);
    assert_exit(&run(&["backup", backup.to_str().unwrap()], &dir), 0);
    assert_exit(&run_with(&["append"], &dir, b"2\n"), 0);
    let mut follower = Writer::start(&["tail", "--follow"], &dir);
    read_until(&mut follower, "2");
    let files = |dir| std::fs::read_dir(dir).unwrap().map(Result::unwrap);
    files(&dir).for_each(|file| std::fs::remove_file(file.path()).unwrap());
    for file in files(&backup) {
        std::fs::copy(file.path(), dir.join(file.file_name())).unwrap();
    }
    let output = follower.child.wait_with_output().unwrap();
    assert_exit(&output, 1);
    assert!(stderr(&output).contains("replaced or rolled back"), "{}", stderr(&output));
}
