//! A kill or a power cut at every step of a replacement, also of one that is being finished.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::Replacement;
use super::swap::{Step, Swap};
use crate::engine::copy::shards_backup::ShardsBackup;
use crate::error::{Error, Result};
use crate::segment::name::is_aside;
use crate::shard::ShardId;
use crate::{Builder, Log, RecoveryPolicy, short_or_full};

const COMMAND: &str = "ringwal restore backup log";
/// The directory also has shard 1, which is not replaced.
const SHARDS: [ShardId; 2] = [ShardId(0), ShardId(2)];

fn builder(dir: &Path, shard: ShardId) -> Builder {
    Log::builder(dir).shard(shard).segment_bytes(4096).spare_segments(0)
}

/// Writes segments of one record, so that those of the old and the new log have the same names.
fn write_log(dir: &Path, shard: ShardId, record: &str, segments: usize) {
    let mut log = builder(&dir.with_extension(record), shard).rebuild(crate::Seq::FIRST).unwrap();
    for _ in 0..segments {
        log.push(1, [record.repeat(2000)]).unwrap();
    }
    log.finish().unwrap();
    copy_tree(&dir.with_extension(record), dir);
    fs::remove_dir_all(dir.with_extension(record)).unwrap();
}

/// Links the files, which no step changes.
fn copy_tree(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_tree(&entry.path(), &target);
        } else if !entry.file_name().to_string_lossy().ends_with("lock") {
            fs::hard_link(entry.path(), target).unwrap();
        }
    }
}

/// The first letter of each record. No policy reads more of a log than this one.
fn read(dir: &Path, shard: ShardId) -> Result<String> {
    let reader = builder(dir, shard).recovery(RecoveryPolicy::TolerateTail).read_only()?;
    reader.map(|record| Ok(char::from(record?.data()[0]))).collect()
}

fn aside(dir: &Path) -> Option<String> {
    let names = fs::read_dir(dir).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    names.into_iter().find(|name| is_aside(name))
}

/// A directory whose new files are ready, and which has no guard yet.
fn prepared(parent: &Path) -> PathBuf {
    let (dir, backup) = (parent.join("log"), parent.join("backup"));
    for shard in SHARDS {
        write_log(&dir, shard, "old", 3);
        write_log(&backup, shard, "new", 2);
        drop(builder(&dir, shard).consumer("of-old").unwrap());
        drop(builder(&backup, shard).consumer("of-new").unwrap());
    }
    write_log(&dir, ShardId(1), "same", 1);
    let replacement = Replacement::begin(&dir, BTreeSet::from(SHARDS), None, COMMAND).unwrap();
    let copy = ShardsBackup::begin(&backup, &replacement.new_dir(), None).unwrap();
    SHARDS.into_iter().for_each(|shard| drop(copy.add(shard).unwrap()));
    copy.finish().unwrap();
    replacement.prepare().unwrap();
    dir
}

fn steps(dir: &Path) -> Vec<Step> {
    let swap = aside(dir).and_then(|aside| Swap::find(dir, &aside).unwrap());
    swap.map_or(Vec::new(), |swap| swap.steps(COMMAND).unwrap())
}

/// The steps that a power cut after `taken` can undo, because a directory was not synced since.
fn unsynced(taken: &[Step]) -> Vec<usize> {
    let is_unsynced = |at: &usize| {
        let paths = match &taken[*at] {
            Step::Write(path, _) | Step::Keep { to: path, .. } | Step::RemoveDir(path) => {
                vec![path]
            }
            Step::Rename { from, to } => vec![from, to],
            Step::SyncDir(_) => vec![],
        };
        let is_synced = |path: &&PathBuf| {
            let syncs =
                |step: &Step| matches!(step, Step::SyncDir(it) if Some(&**it) == path.parent());
            taken[*at..].iter().any(syncs)
        };
        !paths.iter().all(is_synced)
    };
    (0..taken.len()).filter(is_unsynced).collect()
}

/// Calls `check` with a copy of `dir` for each point of a crash. Of the unsynced steps, either none
/// is lost, or one, or all but one.
fn each_crash(dir: &Path, may_lose_steps: bool, check: &mut dyn FnMut(&Path)) {
    let copy = dir.with_extension("crashed").join("log");
    let planned = steps(dir);
    for end in 0..=planned.len() {
        let mut losses = BTreeSet::from([Vec::new()]);
        // Just before a sync, every loss of an earlier point is still possible.
        if may_lose_steps && matches!(planned.get(end), None | Some(Step::SyncDir(_))) {
            let unsynced = unsynced(&planned[..end]);
            for &one in &unsynced {
                losses.insert(vec![one]);
                losses.insert(unsynced.iter().copied().filter(|at| *at != one).collect());
            }
        }
        for lost in losses {
            copy_tree(dir, &copy);
            // The order of a listing can differ between the two directories.
            let moved = |path: &PathBuf| copy.join(path.strip_prefix(dir).unwrap());
            for (_, step) in planned[..end].iter().enumerate().filter(|(at, _)| !lost.contains(at))
            {
                let taken = match step {
                    Step::Write(path, bytes) => fs::write(moved(path), bytes),
                    Step::Keep { from, to } => {
                        drop(fs::remove_file(moved(to)));
                        fs::hard_link(moved(from), moved(to))
                    }
                    Step::Rename { from, to } => fs::rename(moved(from), moved(to)),
                    Step::RemoveDir(path) => fs::remove_dir(moved(path)).or(Ok(())),
                    Step::SyncDir(_) => Ok(()),
                };
                assert!(taken.is_ok() || !lost.is_empty(), "{step:?}: {taken:?}");
            }
            check(&copy);
            fs::remove_dir_all(&copy).unwrap();
        }
    }
}

/// What each replaced shard is: `ooo`, `nn`, or `refused`.
fn outcomes(dir: &Path) -> BTreeSet<String> {
    assert_eq!(read(dir, ShardId(1)).unwrap(), "s");
    let outcome = |shard| match read(dir, shard) {
        Ok(records) => {
            let listed = builder(dir, shard).consumers().list().unwrap();
            let sound = listed.iter().filter(|info| info.error.is_none());
            let expected = if records == "nn" { &["of-new", "of-old"][..] } else { &["of-old"] };
            assert_eq!(Vec::from_iter(sound.map(|info| &info.name)), expected);
            records
        }
        Err(Error::Replacing { command, .. }) if command == COMMAND => "refused".to_owned(),
        Err(error) => panic!("{error}"),
    };
    let outcomes = BTreeSet::from(SHARDS.map(outcome));
    assert!(outcomes.iter().all(|it| ["ooo", "nn", "refused"].contains(&&**it)), "{outcomes:?}");
    assert!(!outcomes.contains("ooo") || !outcomes.contains("nn"), "the shards are of two logs");
    outcomes
}

#[test]
fn after_a_crash_each_shard_is_old_new_or_refused_and_the_command_finishes_the_work() {
    let parent = tempfile::tempdir().unwrap();
    let mut seen = BTreeSet::new();
    each_crash(&prepared(parent.path()), true, &mut |dir| {
        let before = outcomes(dir);
        let resumed = Replacement::resume(dir, COMMAND).unwrap();
        assert_eq!(resumed.is_some(), before.contains("refused"));
        if before == BTreeSet::from(["ooo".to_owned()]) {
            assert_eq!((outcomes(dir), aside(dir)), (before.clone(), None));
        } else {
            assert_eq!(Vec::from_iter(outcomes(dir)), ["nn"]);
            let old = dir.join(aside(dir).unwrap());
            assert_eq!(SHARDS.map(|shard| read(&old, shard).unwrap()), ["ooo", "ooo"]);
            assert!(steps(dir).is_empty());
        }
        seen.insert(Vec::from_iter(before).join(" "));
    });
    assert_eq!(Vec::from_iter(seen), ["nn", "nn refused", "ooo", "ooo refused", "refused"]);
}

#[test]
fn a_second_kill_while_the_work_is_finished_does_no_harm() {
    let parent = tempfile::tempdir().unwrap();
    let mut kills = 0_u32;
    each_crash(&prepared(parent.path()), false, &mut |dir| {
        kills += 1;
        if kills.is_multiple_of(short_or_full(5, 1)) {
            each_crash(dir, false, &mut |dir| drop(outcomes(dir)));
        }
    });
    assert!(kills > 20);
}
