//! `ringwal import` as a process.

use std::fs;
use std::path::Path;
use std::process::Output;

use crate::command::{Writer, assert_exit, run, run_with, stderr};
use crate::operator::exports::without_origin;
use crate::operator::stdout;
use ringwal::datawal::RecordType;
use ringwal::datawal::format::encode_record;

/// A directory of two files with two records each.
fn old_dir(dir: &Path) {
    fs::create_dir(dir).unwrap();
    for id in 1..=2u64 {
        let first = encode_record(RecordType::Put, 2 * id - 1, b"key", &[id as u8]).unwrap();
        let second = encode_record(RecordType::Put, 2 * id, &[id as u8], b"value").unwrap();
        fs::write(dir.join(format!("{id:08}.dwal")), [first, second].concat()).unwrap();
    }
}

fn import(old: &Path, new: &Path, more: &[&str]) -> Output {
    let command = ["import", new.to_str().unwrap(), "--from", "datawal"];
    run(&[&command, more].concat(), old)
}

#[test]
fn an_import_says_what_it_moved_and_what_it_left_behind() {
    let scratch = tempfile::tempdir().unwrap();
    let (old, new) = (scratch.path().join("old"), scratch.path().join("new"));
    old_dir(&old);
    let file = old.join("00000002.dwal");
    let bytes = fs::read(&file).unwrap();
    fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
    let output = import(&old, &new, &[]);
    assert_exit(&output, 0);
    assert!(output.stdout.is_empty());
    let said = stderr(&output);
    assert!(said.contains("imported 3 records of 2 files"), "{said}");
    assert!(said.contains("left behind: 33 bytes of") && said.contains("interrupted"), "{said}");
    let store = ringwal::kv::DataWal::open(&new).unwrap();
    assert_eq!(store.get("key").unwrap(), Some(vec![2]));
    assert_eq!(store.len().unwrap(), 2);
    store.close().unwrap();

    // The new directory is not empty any more.
    let output = import(&old, &new, &[]);
    assert_exit(&output, 2);
    assert!(stderr(&output).contains("is not empty"), "{}", stderr(&output));
}

#[test]
fn a_source_that_is_none_is_a_wrong_request() {
    let scratch = tempfile::tempdir().unwrap();
    let (dir, new) = (scratch.path().join("dir"), scratch.path().join("new"));
    let refused = |what: &str| {
        let output = import(&dir, &new, &[]);
        assert_exit(&output, 2);
        let said = stderr(&output);
        assert!(said.contains(what) && said.contains(dir.to_str().unwrap()), "{said}");
        assert!(!new.exists());
    };
    refused("os error");
    fs::write(&dir, "a file").unwrap();
    refused("os error");
    fs::remove_file(&dir).unwrap();
    fs::create_dir(&dir).unwrap();
    refused("no file of the crate datawal");
    ringwal::Log::open(&dir).unwrap().close().unwrap();
    refused("no file of the crate datawal");
}

#[test]
fn a_damaged_source_is_refused_with_the_option_that_goes_on() {
    let scratch = tempfile::tempdir().unwrap();
    let (old, new) = (scratch.path().join("old"), scratch.path().join("new"));
    old_dir(&old);
    let file = old.join("00000001.dwal");
    let mut bytes = fs::read(&file).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&file, bytes).unwrap();
    let output = import(&old, &new, &[]);
    assert_exit(&output, 1);
    let said = stderr(&output);
    assert!(
        said.contains("byte 32 of") && said.contains("--up-to-damage imports the records"),
        "{said}"
    );
    assert!(!new.exists());
    let output = import(&old, &new, &["--up-to-damage"]);
    assert_exit(&output, 0);
    let said = stderr(&output);
    assert!(
        said.contains("imported 1 record of 2 files") && said.contains("comes after"),
        "{said}"
    );
}

#[test]
fn an_interrupted_import_leaves_nothing_and_the_next_one_removes_what_a_killed_one_left() {
    let scratch = tempfile::tempdir().unwrap();
    let new = scratch.path().join("new");
    let entries = || fs::read_dir(scratch.path()).unwrap().count();
    let args = ["import", new.to_str().unwrap(), "--from", "jsonl"];
    for (signal, left) in [("-INT", 0), ("-TERM", 0), ("-KILL", 1)] {
        let mut importer = Writer::start(&args, "-".as_ref());
        importer.send(b"{\"text\":\"one\"}\n");
        let is_begun = || {
            let mut entries = fs::read_dir(scratch.path()).unwrap();
            entries.any(|entry| entry.unwrap().path().join("content").exists())
        };
        let deadline = support::Deadline::start();
        while !is_begun() {
            deadline.check();
            std::thread::yield_now();
        }
        crate::command::signal(importer.child.id(), signal);
        // `wait` would close its input, and it might finish before it sees the signal.
        let _open = importer.child.stdin.take().unwrap();
        assert!(!importer.child.wait().unwrap().success());
        assert_eq!(entries(), left, "{signal}");
    }
    assert_exit(&run_with(&args, "-".as_ref(), b"{\"text\":\"one\"}\n"), 0);
    assert_eq!(entries(), 1, "the new log alone");
    assert_eq!(ringwal::Log::open(&new).unwrap().reader().unwrap().count(), 1);
}

#[test]
fn the_log_of_a_program_for_datawal_is_exported_and_imported_with_all_its_records() {
    let scratch = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| scratch.path().join(name));
    ringwal::datawal::RecordLog::open(&old).unwrap().append(b"it happened").unwrap();
    let lines = run(&["export"], &old).stdout;
    assert!(lines.starts_with(b"{") && lines.contains(&b'\n'));
    let args = ["import", new.to_str().unwrap(), "--from", "jsonl"];
    assert_exit(&run_with(&args, "-".as_ref(), &lines), 0);
    let [old, new] = [old, new].map(|dir| without_origin(&stdout(&run(&["export"], &dir))));
    assert_eq!(new, old);
}

#[test]
#[cfg(target_os = "linux")]
fn an_import_and_a_salvage_gather_small_batches_into_large_writes() {
    use crate::command::count_calls;
    const BATCHES: u64 = 2000;
    let scratch = tempfile::tempdir().unwrap();
    let [lines, log, copy] = ["lines", "log", "copy"].map(|name| scratch.path().join(name));
    let line = |time| format!("{{\"time_nanos\":{time},\"text\":\"order {time}\"}}\n");
    fs::write(&lines, String::from_iter((1..=BATCHES).map(line))).unwrap();
    let import = ["import", log.to_str().unwrap(), "--from", "jsonl"];
    let salvage = ["salvage", "--to", copy.to_str().unwrap()];
    for (args, source, made) in [(&import[..], &lines, &log), (&salvage[..], &log, &copy)] {
        let Some(writes) = count_calls("pwrite64", args, source) else {
            return support::skipped!("an_import_and_a_salvage_gather_small_batches: no strace");
        };
        assert_eq!(ringwal::Log::builder(made).kind(None).verify().unwrap().batches, BATCHES);
        assert!((1..BATCHES / 50).contains(&writes), "{}: {writes} writes", args[0]);
    }
}

#[test]
fn a_rebuild_has_every_batch_that_it_accepted_whatever_it_rejected_in_between() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("log");
    let first = ringwal::Seq::new(u64::MAX - 5);
    let mut rebuild = ringwal::Log::builder(&dir).rebuild(first).unwrap();
    let records = [10, 3 << 20, 10, 10].map(|bytes| vec![7; bytes]);
    for record in &records {
        rebuild.push(1, [record]).unwrap();
        rebuild.push(1, [""; 0]).unwrap_err();
        rebuild.push(1, ["more records than there are numbers"; 6]).unwrap_err();
    }
    rebuild.finish().unwrap();
    let read = ringwal::Log::builder(&dir).read_only().unwrap();
    assert!(read.map(|record| record.unwrap().data().to_vec()).eq(records));
}
