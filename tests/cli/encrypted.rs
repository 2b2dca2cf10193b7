//! Copies into, and logs in, directories that fscrypt encrypts.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use ringwal::datawal::RecordType;
use ringwal::datawal::format::encode_record;
use ringwal::kv::DataWal;
use ringwal::wal::{WalConfig, WalHandle};
use ringwal::{Error, Log, Seq, TailFrom};
use support::fscrypt::{EncryptingDisk, on_encrypting_disk};

use crate::command::{assert_exit, damage_the_middle, stderr};

const SECRET: &str = "private-4711";
const NOTE: &str = "left out: the encryption";
const NOBODY: u32 = 65_534;

/// Each command that makes a copy. Its last argument, the target, is missing.
const COPIES: [&str; 5] = [
    "backup source/log",
    "backup source/log --all-shards",
    "salvage source/log --to",
    "import --from jsonl source/lines",
    "import --from datawal source/datawal",
];

fn command(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringwal"));
    command.args(line.split(' ')).stdin(Stdio::null());
    command
}

fn run(line: &str) -> Output {
    command(line).output().unwrap()
}

/// Fills the directory `source` with what [`COPIES`] read.
fn write_sources() {
    let log = Log::open("source/log").unwrap();
    log.append(SECRET).unwrap();
    log.close().unwrap();
    fs::write("source/lines", run("export source/log").stdout).unwrap();
    fs::create_dir("source/datawal").unwrap();
    let record = encode_record(RecordType::Put, 1, b"key", SECRET.as_bytes()).unwrap();
    fs::write("source/datawal/00000001.dwal", record).unwrap();
}

#[track_caller]
fn assert_encrypted(disk: &EncryptingDisk, targets: &[String]) {
    let readable = disk.files_with(SECRET);
    for target in targets {
        assert!(readable.iter().any(|it| it.starts_with(disk.root.join(target))), "{target}");
    }
    disk.lock();
    let readable = disk.files_with(SECRET);
    assert!(readable.is_empty(), "{readable:?}");
}

#[test]
fn every_copy_keeps_the_encryption_of_its_target() {
    on_encrypting_disk("every_copy_keeps_the_encryption_of_its_target", |disk| {
        disk.encrypted_dir("source");
        disk.encrypted_dir("parent");
        write_sources();
        let mut targets = Vec::new();
        for (number, copy) in COPIES.iter().enumerate() {
            let [empty, linked, link] =
                ["empty", "linked", "link"].map(|it| format!("{it}{number}"));
            let [inner, missing] = ["inner", "missing"].map(|it| format!("parent/{it}{number}"));
            disk.encrypted_dir(&empty);
            disk.encrypted_dir(&linked);
            std::os::unix::fs::symlink(linked, &link).unwrap();
            fs::create_dir(&inner).unwrap();
            for target in [empty, link, inner, missing] {
                let done = run(&format!("{copy} {target}"));
                assert_exit(&done, 0);
                assert!(!stderr(&done).contains(NOTE), "{}", stderr(&done));
                targets.push(target);
            }
        }
        let store = DataWal::open("source/store").unwrap();
        store.put("key", SECRET).unwrap();
        disk.encrypted_dir("compacted");
        store.compact_to("compacted").unwrap();
        targets.push("compacted".to_owned());
        store.close().unwrap();
        drop(store);
        assert_encrypted(disk, &targets);
    });
}

#[test]
fn a_user_who_has_not_added_the_key_makes_an_encrypted_copy() {
    const TEST: &str = "a_user_who_has_not_added_the_key_makes_an_encrypted_copy";
    on_encrypting_disk(TEST, |disk| {
        disk.encrypted_dir("source");
        write_sources();
        disk.encrypted_dir("copy");
        for path in support::tree(&disk.root) {
            std::os::unix::fs::chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
        }
        // That user may have no access to the build directory, or to the one above the disk.
        let open = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        fs::set_permissions("..", open).unwrap();
        assert_exit(
            &Command::new("cp").args([env!("CARGO_BIN_EXE_ringwal"), ".."]).output().unwrap(),
            0,
        );
        let as_nobody = || {
            let mut command = Command::new(disk.root.join("../ringwal"));
            command.uid(NOBODY).gid(NOBODY);
            command
        };
        if !crate::container::can_run(TEST, as_nobody().arg("--version")) {
            return;
        }
        assert_exit(&as_nobody().args(["backup", "source/log", "copy"]).output().unwrap(), 0);
        assert_encrypted(disk, &["copy".to_owned()]);
    });
}

#[test]
fn without_the_key_a_copy_fails_and_leaves_its_target() {
    on_encrypting_disk("without_the_key_a_copy_fails_and_leaves_its_target", |disk| {
        write_sources();
        disk.encrypted_dir("target");
        for copy in COPIES {
            disk.lock();
            let before = support::tree(&disk.root);
            for target in ["target", "target/new"] {
                let refused = run(&format!("{copy} {target}"));
                assert_exit(&refused, 1);
                assert!(stderr(&refused).contains("unlock it"), "{}", stderr(&refused));
                assert_eq!(support::tree(&disk.root), before, "{copy}");
            }
            disk.unlock();
        }
        assert_exit(&run("backup source/log target"), 0);
        fs::remove_dir_all("source").unwrap();
        assert_encrypted(disk, &["target".to_owned()]);
    });
}

#[test]
fn an_unfinished_copy_is_encrypted_and_not_in_its_target() {
    on_encrypting_disk("an_unfinished_copy_is_encrypted_and_not_in_its_target", |disk| {
        disk.encrypted_dir("target");
        let mut copy = Log::builder("target").rebuild(Seq::FIRST).unwrap();
        copy.push(1, [SECRET.as_bytes()]).unwrap();
        assert_eq!(support::files(Path::new("target")), [""; 0]);
        copy.finish().unwrap();
        assert_encrypted(disk, &["target".to_owned()]);
    });
}

#[test]
fn a_target_that_is_encrypted_during_the_copy_is_not_replaced() {
    on_encrypting_disk("a_target_that_is_encrypted_during_the_copy_is_not_replaced", |disk| {
        let rebuild = || Log::builder("target").rebuild(Seq::FIRST).unwrap();
        let copy = rebuild();
        disk.encrypted_dir("target");
        let message = copy.finish().unwrap_err().to_string();
        assert!(message.contains("make the copy again"), "{message}");
        assert_eq!(support::files(Path::new("target")), [""; 0]);
        rebuild().finish().unwrap();
    });
}

#[test]
fn only_a_plain_copy_of_an_encrypted_source_is_reported() {
    on_encrypting_disk("only_a_plain_copy_of_an_encrypted_source_is_reported", |disk| {
        disk.encrypted_dir("safe");
        for is_encrypted in [false, true] {
            if is_encrypted {
                disk.encrypted_dir("source");
            }
            write_sources();
            for copy in COPIES {
                let done = run(&format!("{copy} plain"));
                assert_exit(&done, 0);
                assert_eq!(stderr(&done).contains(NOTE), is_encrypted, "{copy}");
                fs::remove_dir_all("plain").unwrap();
            }
            let export_to = |file: &str| {
                let mut export = command("export source/log");
                stderr(&export.stdout(File::create(file).unwrap()).output().unwrap())
            };
            assert_eq!(export_to("lines").contains(NOTE), is_encrypted);
            assert!(!export_to("safe/lines").contains(NOTE));
            for line in ["export source/log", "salvage source/log --dry-run --to plain"] {
                assert!(!stderr(&run(line)).contains(NOTE), "{line}");
            }
            fs::remove_dir_all("source").unwrap();
        }
    });
}

#[test]
fn a_locked_log_is_said_to_be_encrypted() {
    on_encrypting_disk("a_locked_log_is_said_to_be_encrypted", |disk| {
        let events = || WalConfig { dir: "events".into(), ..WalConfig::default() };
        ["log", "parent", "events"].iter().for_each(|name| disk.encrypted_dir(name));
        for dir in ["log", "parent/log"] {
            Log::open(dir).unwrap().append("one").unwrap();
        }
        WalHandle::open(events()).unwrap().0.shutdown().unwrap();
        disk.lock();
        let before = support::tree(&disk.root);
        let assert_names_it = |what: &str, said: String| {
            assert_eq!(said.matches(" is encrypted").count(), 1, "{what}: {said}");
        };
        for dir in ["log", "parent/log", "events"] {
            for line in [
                "append DIR",
                "recover DIR",
                "verify DIR",
                "verify DIR --all-shards",
                "stat DIR",
                "tail DIR",
                "consumers DIR",
                "backup DIR copy",
                "salvage DIR --dry-run",
                "follow DIR --name standby --once --must-exist -- false",
            ] {
                let line = line.replace("DIR", dir);
                assert_names_it(&line, stderr(&run(&line)));
            }
            let log = || Log::builder(dir);
            let errors: [Error; 6] = [
                log().open().unwrap_err(),
                log().create_if_missing(false).open().unwrap_err(),
                log().verify().unwrap_err(),
                log().tail(TailFrom::First).unwrap_err(),
                log().backup_to("copy").unwrap_err(),
                log().stats().unwrap_err(),
            ];
            errors.iter().for_each(|error| assert_names_it(dir, error.to_string()));
        }
        assert_names_it("events", WalHandle::open(events()).map(drop).unwrap_err().to_string());
        assert_eq!(support::tree(&disk.root), before);
        assert!(!stderr(&run("verify plain")).contains("encrypted"));

        disk.unlock();
        for dir in ["log", "parent/log", "events"] {
            assert_exit(&run(&format!("verify {dir}")), 0);
        }
    });
}

#[test]
fn a_log_stays_encrypted_after_a_restore_and_a_salvage() {
    const TEST: &str = "a_log_stays_encrypted_after_a_restore_and_a_salvage";
    on_encrypting_disk(TEST, |disk| {
        // The directory above the log is plain, so a copy beside the log would be too.
        fs::create_dir("source").unwrap();
        disk.encrypted_dir("source/log");
        let log = Log::open("source/log").unwrap();
        (0..3).for_each(|_| _ = log.append(SECRET).unwrap());
        log.close().unwrap();
        drop(log);
        assert_exit(&run("backup source/log plain"), 0);
        assert_exit(&run("restore plain source/log"), 0);
        damage_the_middle(Path::new("source/log"));
        assert_exit(&run("salvage source/log --replace --skip-damage"), 1);
        assert_exit(&run("verify source/log"), 0);
        fs::remove_dir_all("plain").unwrap();
        assert_encrypted(disk, &["source/log".to_owned()]);
    });
}
