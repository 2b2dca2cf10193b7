//! A failed look is not an absence: every command, with each open, read, `stat` and listing failing
//! once. `bench`, `probe` and `soak` use no existing log, and are left out.
//!
//! A run that exits 0 without a warning must have the result of the undisturbed one. By default,
//! only a sample of the calls fails, and all of them do with `RINGWAL_FULL_TESTS=1`.

mod blocks;
mod logs;

use support::faults::Case;

use logs::{other_logs, raw_logs};

#[test]
fn no_failed_call_changes_what_a_command_reads_without_a_word() {
    let Some(it) = raw_logs("no_failed_call_changes_what_a_command_reads") else { return };
    it.fail_calls_of(&[
        Case::new("dump log"),
        Case::new("dump log --since 1h --reverse"),
        Case::new("tail log"),
        Case::new("tail log --since 1h"),
        Case::new("verify log"),
        Case::failing("verify damaged"),
        Case::new("stat log --segments"),
        Case::new("inspect log --seq 5"),
        Case::new("inspect log --stats"),
        Case::failing("inspect damaged --damage"),
        Case::new("export log"),
        Case::new("checkpoint log"),
        Case::new("consumers log"),
        Case::new("history log"),
        Case::new("history log backup"),
    ]);
}

#[test]
fn no_failed_call_changes_what_a_command_writes_without_a_word() {
    let Some(it) = raw_logs("no_failed_call_changes_what_a_command_writes") else { return };
    it.fail_calls_of(&[
        Case::new("append log --segment-bytes 1MiB --backend std --window 1"),
        Case::new("append new --segment-bytes 1MiB --backend std --window 1"),
        Case::new("recover log --segment-bytes 1MiB --backend std"),
        Case::new("tail log --consumer billing --commit-on-read"),
        Case::new("tail log --consumer billing --output new"),
        Case::new("checkpoint log --set 6 --payload later"),
        Case::new("consumers log --set audit --from checkpoint"),
        Case::new("consumers log --reset billing --from 7"),
        Case::new("consumers log --remove billing"),
        Case::new("truncate log --before 9 --beyond-checkpoint --execute"),
        Case::new("truncate log --retain-age 1h --execute"),
    ]);
}

#[test]
fn no_failed_call_changes_a_copy_without_a_word() {
    let Some(it) = raw_logs("no_failed_call_changes_a_copy") else { return };
    it.fail_calls_of(&[
        Case::new("backup log new"),
        Case::new("restore backup new"),
        Case::new("restore backup log"),
        Case::new("import --from jsonl exported new"),
        Case::new("repair damaged --from backup"),
        Case::new("repair damaged --from exported"),
        Case::new("salvage log --to new"),
        Case::new("salvage log --replace"),
        Case::new("salvage damaged --to new --skip-damage"),
    ]);
}

#[test]
fn no_failed_call_changes_a_replica_without_a_word() {
    let Some(it) = raw_logs("no_failed_call_changes_a_replica") else { return };
    it.fail_calls_of(&[
        Case::new("follow replica --name standby --once -- PROGRAM ship log"),
        Case::new("follow new --name second --once -- PROGRAM ship log"),
        Case::new("follow replica --rewind-to 5"),
        Case::new("promote replica"),
        Case::failing("promote behind"),
        Case::new("demote log"),
    ]);
}

#[test]
fn no_failed_call_hides_a_shard_or_the_kind_of_a_log() {
    let Some(it) = other_logs("no_failed_call_hides_a_shard_or_the_kind_of_a_log") else { return };
    let refused = |line| Case { code: 2, ..Case::new(line) };
    it.fail_calls_of(&[
        Case::new("verify shards"),
        Case::new("backup shards new --all-shards"),
        Case::new("restore saved shards"),
        Case::new("truncate shards --shard 0 --before 3 --beyond-checkpoint --execute"),
        refused("export shards"),
        refused("dump shards"),
        refused("truncate store --before 2 --beyond-checkpoint --execute"),
        refused("append store --generate 1"),
        refused("append events --generate 1"),
        Case::new("dump store"),
        Case::new("verify streams"),
        Case::new("recover events"),
        Case::new("backup events new"),
        Case::new("export events"),
    ]);
}
