//! `--since` and `--timestamps`.

use std::path::Path;

use ringwal::cli_support::time;
use ringwal::streams::Streams;
use ringwal::{Log, Seq};
use serde_json::Value;

use super::{nanos_of, nine_records, printed, run_line, time_of};
use crate::command::{assert_exit, new_dir, stderr};
use crate::operator::{event_log, stdout, store};

#[test]
fn times_in_the_wrong_order_are_a_usage_error() {
    let (_parent, dir) = new_dir();
    nine_records(&dir);
    for command in ["dump", "export"] {
        let refused = run_line(&format!("{command} --since 1h --until 2h"), &dir);
        assert_exit(&refused, 2);
        assert!(stderr(&refused).contains("--since is later") && refused.stdout.is_empty());
        for range in ["--since 2h --until 1h", "--since 2020-01-01 --until 2020-01-01"] {
            assert_exit(&run_line(&format!("{command} {range}"), &dir), 0);
        }
    }
}

#[test]
fn a_command_says_if_records_of_that_time_may_have_been_freed() {
    let (_parent, dir) = new_dir();
    nine_records(&dir);
    let [second, fifth] = [2, 5].map(|seq| time_of(&dir, seq));
    let check = |since: &str, records: usize, is_told: bool| {
        for (command, header) in [("dump", 0), ("export", 1), ("tail", 0)] {
            let output = run_line(&format!("{command} --since {since}"), &dir);
            assert_exit(&output, 0);
            assert_eq!(stdout(&output).lines().count(), header + records, "{command}");
            let said = stderr(&output);
            assert_eq!(said.contains("may have been freed"), is_told, "{command}: {said}");
        }
    };
    check("1h", 9, false);
    let free_before = |seq| Log::open(&dir).unwrap().truncate_before(Seq::new(seq)).unwrap();
    free_before(4);
    check(&second, 6, true);
    check(&fifth, 5, false);
    assert_eq!(stderr(&run_line("dump --since 1h --from 4", &dir)), "");
    for command in ["dump", "export"] {
        for range in ["--since 1h", "--until 2200-01-01"] {
            assert_exit(&run_line(&format!("{command} {range} --from 3"), &dir), 1);
        }
    }
    free_before(10);
    check("1h", 0, true);
}

#[test]
fn a_tail_from_a_time_follows_the_log_and_takes_no_other_start() {
    use std::io::BufRead;

    let (_parent, dir) = new_dir();
    nine_records(&dir);
    let args = ["tail", "--since", &time_of(&dir, 9), "--follow"];
    let mut tail = crate::command::Writer::start(&args, &dir);
    Log::open(&dir).unwrap().append("new").unwrap();
    let lines = Vec::from_iter((&mut tail.stdout).lines().take(2).map(Result::unwrap));
    tail.child.kill().unwrap();
    tail.child.wait().unwrap();
    assert_eq!(lines, ["<9>", "new"]);
    for other in ["--from 1", "--consumer a"] {
        assert_exit(&run_line(&format!("tail --since 1h {other}"), &dir), 2);
    }
}

#[test]
fn timestamps_precede_a_plain_line() {
    let (_parent, dir) = new_dir();
    nine_records(&dir);
    let time = time::show(nanos_of(&dir, 9));
    for command in ["dump --from 9", "tail -n 1"] {
        for format in ["", " --format raw", " --format digest"] {
            let plain = printed(&format!("{command}{format}"), &dir);
            let timed = printed(&format!("{command}{format} --timestamps"), &dir);
            assert_eq!(timed, format!("{time} {plain}"));
        }
        assert_exit(&run_line(&format!("{command} --timestamps --framing len32"), &dir), 2);
    }
}

#[test]
fn timestamps_add_one_field_to_the_json_of_every_kind() {
    fn streams(dir: &Path, _: u64) {
        Streams::open(dir).unwrap().stream(7).unwrap().append("entry").unwrap();
    }
    type Make = fn(&Path, u64);
    let kinds: [(Make, &str); 3] = [(event_log, "wal"), (store, ""), (streams, "")];
    for (make, inner) in kinds {
        let (_parent, dir) = new_dir();
        make(&dir, 1);
        for command in ["dump", "tail", "dump --format jsonl", "dump --format machine"] {
            let first = |line: &str| -> Value {
                serde_json::from_str(printed(line, &dir).lines().next().unwrap()).unwrap()
            };
            let mut expected = first(command);
            expected["time_nanos"] = nanos_of(&dir.join(inner), 1).to_string().into();
            assert_eq!(first(&format!("{command} --timestamps")), expected);
        }
    }
}
