//! Selection by time in a log whose clock was set while it was open.

use std::fs;
use std::path::Path;
use std::time::UNIX_EPOCH;

use ringwal::io::sim::SimClock;
use ringwal::io::{Access, Storage};
use ringwal::{Log, SimDisk};

use super::stdout;
use crate::command::{assert_exit, new_dir, run, stderr};

/// Writes a log with one record under each error of the wall clock, and cuts the power. Only a
/// simulated log runs entirely on the thread whose clock is set.
fn stepped_log(dir: &Path, error_hours: [i64; 3]) {
    let set = |hours: i64| SimClock { wall_seconds: hours * 3600, ..SimClock::default() }.set();
    set(error_hours[0]);
    let disk = SimDisk::new(1);
    let log = Log::builder("sim").segment_bytes(64 << 10).disk(&disk).open().unwrap();
    for (record, hours) in ["a", "b", "c"].into_iter().zip(error_hours) {
        set(hours);
        log.append(record).unwrap();
    }
    set(0);
    let disk = disk.crash();
    fs::create_dir_all(dir).unwrap();
    for name in disk.list().unwrap() {
        let file = disk.open(&name, Access::Read).unwrap();
        let mut bytes = vec![0; file.bytes().unwrap() as usize];
        file.read_at(&mut bytes, 0).unwrap();
        fs::write(dir.join(name), bytes).unwrap();
    }
}

#[test]
fn a_selection_by_time_is_right_or_names_the_records_in_doubt() {
    // Halfway between the two clocks, so that no delay moves a record across it.
    let in_an_hour = format!("@{}", UNIX_EPOCH.elapsed().unwrap().as_secs() + 3600);
    for (error_hours, args, printed, doubted) in [
        ([-2, 0, 0], &["--since", "1h"][..], "b\nc\n", "records 1 to 1 "),
        ([-2, 0, 0], &["--until", "1h"], "a\n", "records 1 to 1 "),
        ([-2, 0, 0], &["--since", "3h"], "a\nb\nc\n", ""),
        ([-2, 0, 0], &["--since", "1h", "--from", "2"], "b\nc\n", ""),
        ([2, 2, 0], &["--until", &in_an_hour], "c\n", "records 1 to 2 "),
        ([0, 2, 0], &["--since", "1h", "--until", "now"], "a\nb\nc\n", ""),
        ([0, -2, 0], &["--since", "1h"], "a\nb\nc\n", ""),
    ] {
        let (_parent, dir) = new_dir();
        stepped_log(&dir, error_hours);
        let [dumped, exported] = ["dump", "export"].map(|it| run(&[&[it], args].concat(), &dir));
        assert_eq!(stdout(&dumped), printed, "{error_hours:?}, {args:?}");
        assert_eq!(stdout(&exported).matches("data_b64").count(), printed.lines().count());
        for output in [dumped, exported] {
            assert_exit(&output, 0);
            let said = stderr(&output);
            assert!(
                said.contains(doubted) && said.contains("clock") != doubted.is_empty(),
                "{said}"
            );
        }
    }
}
