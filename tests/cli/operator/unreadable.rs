//! The commands on a real disk that cannot read a block. btrfs fails the read of any block whose
//! checksum is wrong.

use std::process::Command;

use crate::command::{assert_exit, new_dir, run, run_with};
use crate::container::can_run;

/// Puts the log `backup` on btrfs as `disk/log`, and makes the block with record 700 unreadable.
const SPOIL: &str = r#"
    mkdir -p disk; rm -f image; truncate -s 256M image; mkfs.btrfs -q image >/dev/null
    mount -o loop image disk; "$0" backup backup disk/log >/dev/null 2>&1; umount disk
    for at in $(grep -abo order-0700 image | cut -d: -f1); do
        printf X | dd of=image bs=1 seek="$at" conv=notrunc status=none
    done
    mount -o loop image disk; trap 'umount -l disk' EXIT
    if cat disk/log/wal-* >/dev/null 2>&1; then echo "the block is readable" >&2; exit 1; fi"#;

#[test]
fn on_btrfs_an_unreadable_block_costs_a_salvage_one_record_and_a_repair_none() {
    let test = "on_btrfs_an_unreadable_block_costs_a_salvage_one_record_and_a_repair_none";
    let (parent, _) = new_dir();
    let backup = parent.path().join("backup");
    let input = String::from_iter((1..=1000).map(|n| format!("order-{n:04}\n")));
    let append = ["append", "--window", "1", "--first-segment-bytes", "16MiB"];
    assert_exit(&run_with(&append, &backup, input.as_bytes()), 0);
    let shell = |script: &str| {
        let script = format!("{SPOIL}\nexec 2>&1; set +e; {script}");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", &script, env!("CARGO_BIN_EXE_ringwal")]);
        command.current_dir(&parent);
        command
    };
    if !can_run(test, &mut shell("true")) {
        return;
    }
    let script = r#"
        step() { "$0" "$@" </dev/null; echo "exit $?"; echo NEXT; }
        step append disk/log
        step verify disk/log
        step verify disk/log --json
        step verify disk/log --rate 1GiB
        step inspect disk/log --damage
        step salvage disk/log --skip-damage --to new
        step repair disk/log --from backup --dry-run
        step repair disk/log --from backup
        "$0" dump disk/log >repaired"#;
    let output = shell(script).output().unwrap();
    assert_exit(&output, 0);
    let said = String::from_utf8(output.stdout).unwrap();
    let expected: [&[&str]; 8] = [
        &["`ringwal repair`", "exit 1"],
        &["`ringwal repair`", "export COPY --from 699 --to 701", "exit 1"],
        &[r#""export_range":{"from":699,"to":701}"#, r#""verdict":"unreadable""#, "exit 1"],
        &["export COPY --from 1 |", "exit 1"],
        &["cannot read 1 block", "next:  ringwal repair", "exit 1"],
        &["999 records", "exit 1"],
        &["records 700 to 700", "exit 0"],
        &["repaired: records 700 to 700", "exit 0"],
    ];
    assert_eq!(said.matches("NEXT").count(), expected.len());
    for (step, expected) in said.split("NEXT").zip(expected) {
        assert!(expected.iter().all(|text| step.contains(text)), "{expected:?}: {step}");
    }
    assert_eq!(std::fs::read_to_string(parent.path().join("repaired")).unwrap(), input);
    let saved = run(&["dump"], &parent.path().join("new")).stdout;
    assert_eq!(String::from_utf8(saved).unwrap(), input.replace("order-0700\n", ""));
}
