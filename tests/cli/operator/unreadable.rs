//! The commands on a real disk that cannot read a block. btrfs fails the read of any block whose
//! checksum is wrong.

use std::path::Path;
use std::process::Command;

use crate::command::{assert_exit, new_dir, run, run_with};
use crate::container::can_run;

/// Puts the log `backup` on btrfs as `disk/log`, after the script `$PREPARE` has run there, and
/// makes each block unreadable that has the text `$SPOILED`.
const SPOIL: &str = r#"
    mkdir -p disk; rm -f image; truncate -s 256M image; mkfs.btrfs -q image >/dev/null
    mount -o loop image disk; "$0" backup backup disk/log >/dev/null 2>&1; eval "$PREPARE"
    umount disk
    for at in $(grep -abo "$SPOILED" image | cut -d: -f1); do
        printf X | dd of=image bs=1 seek="$at" conv=notrunc status=none
    done
    mount -o loop image disk; trap 'umount -l disk' EXIT
    if cat disk/log/* >/dev/null 2>&1; then echo "the block is readable" >&2; exit 1; fi"#;

/// Runs `script` beside the spoiled log, and checks what each of its `step`s says. Returns false if
/// the test is skipped.
fn on_btrfs(test: &str, root: &Path, how: Spoiling, script: &str, expected: &[&[&str]]) -> bool {
    let shell = |script: &str| {
        let step = r#"step() { "$0" "$@" </dev/null; echo "exit $?"; echo NEXT; }"#;
        let script = format!("{SPOIL}\nexec 2>&1; set +e; {step}; {script}");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", &script, env!("CARGO_BIN_EXE_ringwal")]);
        command.env("PREPARE", how.prepare).env("SPOILED", how.text).current_dir(root);
        command
    };
    if !can_run(test, &mut shell("true")) {
        return false;
    }
    let output = shell(script.trim()).output().unwrap();
    assert_exit(&output, 0);
    let said = String::from_utf8(output.stdout).unwrap();
    assert_eq!(said.matches("NEXT").count(), expected.len());
    for (step, expected) in said.split("NEXT").zip(expected) {
        assert!(expected.iter().all(|text| step.contains(text)), "{expected:?}: {step}");
    }
    true
}

#[derive(Clone, Copy)]
struct Spoiling {
    prepare: &'static str,
    text: &'static str,
}

#[test]
fn on_btrfs_the_advice_gets_past_an_unreadable_slot_of_state_and_of_a_cursor() {
    let test = "on_btrfs_the_advice_gets_past_an_unreadable_slot_of_state_and_of_a_cursor";
    let (parent, _) = new_dir();
    assert_exit(&run_with(&["append"], &parent.path().join("backup"), b"one\ntwo\n"), 0);
    let prepare = r#""$0" consumers disk/log --set app >/dev/null
        for file in state consumer-app.cursor; do
            printf spoil-me | dd of=disk/log/$file bs=1 seek=3000 conv=notrunc status=none
        done"#;
    let script = "
        step inspect disk/log --damage
        step salvage disk/log --dry-run
        step repair disk/log --from backup
        step consumers disk/log
        step consumers disk/log --reset app --from 2
        step tail disk/log --consumer app --commit-on-read";
    let expected: [&[&str]; 6] = [
        &["next:  ringwal repair", "exit 1"],
        &["a block that an open needs cannot be read", "--replace"],
        &["one slot cannot be read", "exit 0"],
        &["unreadable", "--reset NAME", "exit 1"],
        &["exit 0"],
        &["two\nexit 0"],
    ];
    let how = Spoiling { prepare, text: "spoil-me" };
    if on_btrfs(test, parent.path(), how, script, &expected) {
        let script = "step salvage disk/log --replace; step recover disk/log";
        on_btrfs(test, parent.path(), how, script, &[&["replaced", "exit 0"], &["exit 0"]]);
    }
}

#[test]
fn on_btrfs_an_unreadable_block_costs_a_salvage_one_record_and_a_repair_none() {
    let test = "on_btrfs_an_unreadable_block_costs_a_salvage_one_record_and_a_repair_none";
    let (parent, _) = new_dir();
    let backup = parent.path().join("backup");
    let input = String::from_iter((1..=1000).map(|n| format!("order-{n:04}\n")));
    let append = ["append", "--window", "1", "--first-segment-bytes", "16MiB"];
    assert_exit(&run_with(&append, &backup, input.as_bytes()), 0);
    let script = r#"
        step append disk/log
        step verify disk/log
        step verify disk/log --json
        step verify disk/log --rate 1GiB
        step inspect disk/log --damage
        step salvage disk/log --skip-damage --to new
        step repair disk/log --from backup --dry-run
        step repair disk/log --from backup
        "$0" dump disk/log >repaired"#;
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
    let how = Spoiling { prepare: "", text: "order-0700" };
    if !on_btrfs(test, parent.path(), how, script, &expected) {
        return;
    }
    assert_eq!(std::fs::read_to_string(parent.path().join("repaired")).unwrap(), input);
    let saved = run(&["dump"], &parent.path().join("new")).stdout;
    assert_eq!(String::from_utf8(saved).unwrap(), input.replace("order-0700\n", ""));
}
