//! A directory with four shards, archived and restored as the manual says.

use std::path::Path;
use std::process::{Command, Output};

use ringwal::Log;
use ringwal::replication::ShardRouter;

use crate::fixture::{Fixture, PROGRAM, Running};
use crate::service::find_ringwal;

const PAGE: &str = include_str!("../../../../docs/shards.md");

/// Appends `record` to these shards, and returns the records of all.
fn append(dir: &Path, shards: &[usize], record: &str) -> Vec<Vec<Vec<u8>>> {
    let open = |shard, label| Log::builder(dir).shard(shard).label(label).open();
    let logs = ShardRouter::new(4).unwrap().open(dir, open).unwrap();
    for &shard in shards {
        logs[shard].append(format!("{record} in {shard}")).unwrap();
    }
    logs.iter().map(support::contents).collect()
}

#[track_caller]
fn paste(it: &Fixture, ringwal: &Path, heading: &str, number: usize) {
    let output = try_paste(it, ringwal, heading, number);
    assert!(output.status.success(), "{heading}, block {number}: {output:?}");
}

/// Runs a block of the page's section, with local stand-ins for its paths and its bucket.
fn try_paste(it: &Fixture, ringwal: &Path, heading: &str, number: usize) -> Output {
    let block = PAGE.split_once(heading).unwrap().1.split("```sh\n").nth(number + 1).unwrap();
    let block = block.split_once("```").unwrap().0.replace("/srv/", "").replace("/backup/", "");
    assert!(!block.contains(" /"), "{block} has a path outside the test's directory");
    let local = block.replace("s3://backups/log", &it.url).replace(" &\n", " --once || exit\n");
    // A user would see the message.
    let local = local.replace("|| break", "|| exit");
    assert!(!local.contains("s3:"), "{local}");
    let local = local.replace("ringwal-archive ", "\"$0\" ").replace("ringwal ", "\"$1\" ");
    let mut shell = Command::new("sh");
    shell.args(["-c", &local, PROGRAM]).arg(ringwal);
    shell.current_dir(it.path("")).output().unwrap()
}

#[test]
fn each_shard_is_archived_and_restored_into_one_directory() {
    const TEST: &str = "each_shard_is_archived_and_restored_into_one_directory";
    let Some(ringwal) = find_ringwal(TEST) else { return };
    let it = Fixture::local();
    let expected = append(&it.path("log"), &[0, 2, 3], "order");
    paste(&it, &ringwal, "## Archiving", 0);
    std::fs::remove_dir_all(it.path("log")).unwrap();
    paste(&it, &ringwal, "## Archiving", 1);
    assert_eq!(append(&it.path("log"), &[], ""), expected);
    for shard in 0..4 {
        it.exits(0, &format!("fence URL-{shard}"));
        it.exits(0, &format!("run log URL-{shard} --shard {shard} --take-over --once"));
    }
}

#[test]
fn the_restore_of_all_shards_fails_without_one_archive_and_can_be_repeated() {
    const TEST: &str = "the_restore_of_all_shards_fails_without_one_archive_and_can_be_repeated";
    let Some(ringwal) = find_ringwal(TEST) else { return };
    let it = Fixture::local();
    let expected = append(&it.path("log"), &[0, 1, 2, 3], "order");
    paste(&it, &ringwal, "## Archiving", 0);
    append(&it.path("log"), &[0, 1, 2, 3], "mistake");
    std::fs::rename(it.path("archive-1"), it.path("elsewhere")).unwrap();
    assert!(!try_paste(&it, &ringwal, "## Archiving", 1).status.success());

    std::fs::rename(it.path("elsewhere"), it.path("archive-1")).unwrap();
    paste(&it, &ringwal, "## Archiving", 1);
    assert_eq!(append(&it.path("log"), &[], ""), expected);
}

#[test]
fn idle_shards_are_restored_to_a_time_as_the_manual_says() {
    const TEST: &str = "idle_shards_are_restored_to_a_time_as_the_manual_says";
    let Some(ringwal) = find_ringwal(TEST) else { return };
    let it = Fixture::local();
    let expected = append(&it.path("log"), &[0, 1], "order");
    let time = jiff::Timestamp::now();
    append(&it.path("log"), &[0, 2], "mistake");
    paste(&it, &ringwal, "## Archiving", 0);

    it.exits(0, &format!("restore URL-0 log --replace --to-time {time}"));
    for (shard, refusal, option) in [
        (1, "has no batch as late as that time", ""),
        (2, "does not reach back that far", " --to-seq 0"),
        (3, "has no batch as late as that time", ""),
    ] {
        assert!(PAGE.contains(&format!("| `{refusal}` |")));
        let restore = format!("restore URL-{shard} log --replace");
        it.refuses(2, &format!("{restore} --to-time {time}"), refusal);
        it.exits(0, &format!("{restore}{option}"));
    }
    assert_eq!(append(&it.path("log"), &[], ""), expected);
}

#[test]
fn run_and_status_need_the_option_in_a_directory_with_several_shards() {
    let it = Fixture::local();
    append(&it.path("log"), &[0, 1, 2, 3], "order");
    it.refuses(2, "run log URL --once", "has shards 0, 1, 2, 3, and");
    it.exits(0, "run log URL --once --shard 0");
    it.exits(0, "run log URL-2 --once --shard 2");
    it.refuses(2, "status URL --log log", "with --shard N");
    it.refuses(2, "status URL --log log --shard 2", "of shard 0, not of shard 2");
    // No archiver runs, so this check fails.
    assert_eq!(it.json_of(1, "status URL-2 --log log --shard 2")["lag_records"], 0);
    it.exits(0, "status URL-2");

    Running::start(&mut it.command("restore URL standby --follow")).wait_for("caught up");
    let mut follow = it.command("restore URL-2 standby --follow");
    follow.stderr(std::fs::File::create(it.path("said")).unwrap());
    let mut follow = Running::start(&mut follow);
    follow.wait_for("caught up");
    crate::signals::terminate(&follow);
    assert!(follow.child.wait().unwrap().success());
    assert!(!std::fs::read_to_string(it.path("said")).unwrap().contains("left out"));
}
