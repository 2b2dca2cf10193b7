//! The commands on a log that is damaged on the disk, while the page cache has a good copy.

use std::process::Command;

use crate::command::{assert_exit, new_dir};
use crate::container::can_run;

#[derive(Clone, Copy)]
struct Disk {
    make: &'static str,
    options: &'static str,
    bytes: &'static str,
}

const EXT4: Disk = Disk { make: "mkfs.ext4 -q -b 4096", options: "loop", bytes: "24M" };
const BTRFS: Disk = Disk { make: "mkfs.btrfs -q --mixed", bytes: "32M", ..EXT4 };
/// It has no direct I/O, so only an eviction gets a read past the cache.
const JOURNALED: Disk = Disk { options: "loop,data=journal", ..EXT4 };

/// Makes the log `disk/log` of two segments, with a backup, and defines these functions:
///
/// - `step` runs the command, and prints its exit code;
/// - `remount` empties the page cache;
/// - `spoil` changes the text `$1` on the disk, and `hide` does that behind a good cached copy.
const SETUP: &str = r#"
    step() { "$0" "$@" </dev/null; echo "exit $?"; echo NEXT; }
    remount() { umount disk; mount -o "$OPTIONS" image disk; }
    spoil() {
        for at in $(grep -abo "$1" image | cut -d: -f1); do
            printf X | dd of=image bs=1 seek="$at" conv=notrunc status=none
        done
    }
    hide() { remount; cat disk/log/* >/dev/null; spoil "$1"; }
    rm -rf disk image backup; mkdir disk; truncate -s $BYTES image; $MAKE image >/dev/null
    mount -o "$OPTIONS" image disk; trap 'umount -l disk' EXIT
    for from in 101 201; do
        seq -f order-%g $from $((from + 19)) | "$0" append disk/log --window 1 >/dev/null 2>&1
    done
    "$0" backup disk/log backup >/dev/null 2>&1"#;

const WARNING: &str = "has read the page cache";

/// Runs `script`, and checks what each of its `step`s says. Only those that expect the warning may
/// give it.
fn check(test: &str, disk: Disk, script: &str, expected: &[&[&str]]) {
    let (parent, _) = new_dir();
    let shell = |script: &str| {
        let script = format!("{SETUP}\nexec 2>&1; set +e; {script}");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", &script, env!("CARGO_BIN_EXE_ringwal")]);
        command.env("MAKE", disk.make).env("OPTIONS", disk.options).env("BYTES", disk.bytes);
        command.current_dir(parent.path());
        command
    };
    if !can_run(test, &mut shell("true")) {
        return;
    }
    let output = shell(script.trim()).output().unwrap();
    assert_exit(&output, 0);
    let said = String::from_utf8(output.stdout).unwrap();
    assert_eq!(said.matches("NEXT").count(), expected.len());
    for (step, expected) in said.split("NEXT").zip(expected) {
        assert!(expected.iter().all(|text| step.contains(text)), "{expected:?}: {step}");
        assert_eq!(step.contains(WARNING), expected.contains(&WARNING), "{expected:?}: {step}");
    }
}

#[test]
fn every_verdict_is_that_of_the_disk_and_a_salvage_keeps_the_cached_records() {
    let test = "every_verdict_is_that_of_the_disk_and_a_salvage_keeps_the_cached_records";
    let script = "
        step salvage disk/log --replace
        hide order-105
        step verify disk/log
        step inspect disk/log --damage
        step repair disk/log --from backup --dry-run
        step truncate disk/log --before 3 --beyond-checkpoint
        step truncate disk/log --before 3 --beyond-checkpoint --execute
        step salvage disk/log --dry-run
        step salvage disk/log --replace
        remount
        step verify disk/log
        step dump disk/log";
    let expected: [&[&str]; 10] = [
        &["opens as it is", "exit 0"],
        &["exit 1"],
        &["lost:  1 record: 5", "exit 1"],
        &["records 5 to 5", "exit 0"],
        &["exit 1"],
        &["exit 1"],
        &["batch of record 5", "supplied 1 record", "lost:    0 records", "--replace", "exit 0"],
        &["saved:   40 records", "replaced", "exit 0"],
        &["exit 0"],
        &["order-104\norder-105\norder-106", "exit 0"],
    ];
    for disk in [EXT4, BTRFS] {
        check(test, disk, script, &expected);
    }
}

#[test]
fn promote_refuses_hidden_damage_until_the_cached_records_have_repaired_it() {
    let test = "promote_refuses_hidden_damage_until_the_cached_records_have_repaired_it";
    let script = r#"
        "$0" demote disk/log >/dev/null 2>&1
        hide $RECORD
        step promote disk/log
        step salvage disk/log --to saved
        step repair disk/log --from saved
        step promote disk/log
        remount
        step verify disk/log --json
        rm -r saved"#;
    let expected: [&[&str]; 5] = [
        &["ringwal salvage disk/log --to NEWDIR", "ringwal repair disk/log --from", "exit 1"],
        &["saved:   40 records", "exit 0"],
        &["repaired:", "exit 0"],
        &["its next record is 41", "exit 0"],
        &[r#""records":40"#, "exit 0"],
    ];
    // An open would evict the last segment, and with it the only good copy of record 205.
    for (disk, record) in [(EXT4, "order-105"), (EXT4, "order-205"), (BTRFS, "order-105")] {
        check(test, disk, &script.replace("$RECORD", record), &expected);
    }
}

#[test]
fn a_damaged_replica_without_a_copy_becomes_the_leader_through_a_salvage() {
    let script = r#"
        "$0" demote disk/log >/dev/null 2>&1
        spoil order-105
        remount
        step promote disk/log
        step salvage disk/log --to saved --skip-damage
        step restore saved disk/log
        step append disk/log --generate 1"#;
    let expected: [&[&str]; 4] = [
        &["ringwal restore NEWDIR disk/log", "exit 1"],
        &["saved:   39 records"],
        &["exit 0"],
        &["exit 0"],
    ];
    check("a_damaged_replica_without_a_copy_becomes_the_leader", EXT4, script, &expected);
}

#[test]
fn without_direct_io_promote_warns_and_evicts_no_sealed_segment() {
    let script = r#"
        "$0" demote disk/log >/dev/null 2>&1
        hide order-105
        step promote disk/log
        step dump disk/log"#;
    let expected: [&[&str]; 2] = [&[WARNING, "exit 0"], &["order-105", "exit 0"]];
    check("without_direct_io_promote_warns", JOURNALED, script, &expected);
}

#[test]
fn a_replica_with_hidden_damage_is_started_anew() {
    let script = r#"
        cp -a disk/log leader
        "$0" demote disk/log >/dev/null 2>&1
        hide order-105
        step follow disk/log --name db2 --once --start-anew -- "$0" ship leader
        remount
        step promote disk/log"#;
    let expected: [&[&str]; 2] = [&["a new one is made", "exit 0"], &["record is 41", "exit 0"]];
    check("a_replica_with_hidden_damage_is_started_anew", EXT4, script, &expected);
}

#[test]
fn inspect_shows_the_bytes_that_are_on_the_disk() {
    let script = "
        hide order-105
        step inspect disk/log --damage
        step inspect disk/log --seq 5 --json";
    let expected: [&[&str]; 2] = [&["Xrder", "exit 1"], &[r#""crc_matches":false"#]];
    check("inspect_shows_the_bytes_that_are_on_the_disk", EXT4, script, &expected);
}

#[test]
fn the_truncation_that_verify_prints_removes_damage_that_the_cache_hides() {
    let test = "the_truncation_that_verify_prints_removes_damage_that_the_cache_hides";
    let script = r#"
        "$0" consumers disk/log --set app --from 11 >/dev/null 2>&1
        hide order-105
        step verify disk/log
        step truncate disk/log --before 11 --beyond-checkpoint --execute
        remount
        step verify disk/log --json"#;
    let expected: [&[&str]; 3] = [
        &["--before 11 --beyond-checkpoint --execute", "exit 1"],
        &["starts at record 11", "exit 0"],
        &[r#""records":30"#, "exit 0"],
    ];
    for disk in [EXT4, JOURNALED] {
        check(test, disk, script, &expected);
    }
}

#[test]
fn without_direct_io_nothing_is_evicted_before_a_salvage_has_copied_it() {
    let test = "without_direct_io_nothing_is_evicted_before_a_salvage_has_copied_it";
    let script = r#"
        step salvage disk/log --replace
        ls disk/log | grep -v -e ^wal- -e ^spare- -e ^state -e ^history -e ^lock && exit 1
        hide order-105
        step inspect disk/log --damage
        step inspect disk/log --seq 5
        step repair disk/log --from backup --dry-run
        step truncate disk/log --before 3 --beyond-checkpoint
        step truncate disk/log --before 99 --beyond-checkpoint --execute
        step salvage disk/log --dry-run
        step salvage disk/log --replace
        hide order-106
        step salvage disk/log --to saved
        step dump saved"#;
    let expected: [&[&str]; 10] = [
        &["opens as it is", "exit 0"],
        &[WARNING],
        &[WARNING],
        &[WARNING],
        &[WARNING],
        &["exit 2"],
        &[WARNING, "none in the page cache"],
        &["supplied", "saved:   40 records", "replaced", "exit 0"],
        &["supplied", "saved:   40 records", "exit 0"],
        &["order-104\norder-105\norder-106\norder-107", "exit 0"],
    ];
    check(test, JOURNALED, script, &expected);
}

#[test]
fn zeros_from_the_disk_do_not_make_verify_trust_the_cache() {
    // The first page of the sealed segment is cached, and the zeros after it are not.
    let script = r#"
        rm -r disk/log
        { printf only-cached; head -c 600000 /dev/zero; } | "$0" append disk/log >/dev/null 2>&1
        echo last | "$0" append disk/log >/dev/null 2>&1
        remount
        head -qc 100 disk/log/wal-* >/dev/null
        spoil only-cached
        step verify disk/log"#;
    let test = "zeros_from_the_disk_do_not_make_verify_trust_the_cache";
    check(test, JOURNALED, script, &[&["exit 1"]]);
}

#[test]
fn a_salvage_takes_a_record_from_the_disk_if_its_cached_copy_is_spoiled() {
    let test = "a_salvage_takes_a_record_from_the_disk_if_its_cached_copy_is_spoiled";
    let script = r#"
        remount
        at=$(grep -abo order-105 image | cut -d: -f1)
        spoil order-105
        cat disk/log/* >/dev/null
        printf o | dd of=image bs=1 seek="$at" conv=notrunc status=none
        step salvage disk/log --replace --skip-damage"#;
    check(test, EXT4, script, &[&["opens as it is", "saved:   40 records", "exit 0"]]);
}
