//! A kill or a power cut at every step of a replacement, also of one that is finished or undone.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::draft::Draft;
use super::maker::Maker;
use super::step::Step;
use super::swap::Swap;
use super::{NewLog, Replacement};
use crate::engine::copy::shards_backup::ShardsBackup;
use crate::error::{ConsumerError, Error, Result};
use crate::segment::name::is_aside;
use crate::shard::ShardId;
use crate::{BackendKind, Builder, Log, RecoveryPolicy, Seq, short_or_full};

const COMMAND: &str = "ringwal restore backup log";
/// The directory also has shard 1, which is not replaced.
const SHARDS: [ShardId; 2] = [ShardId(0), ShardId(2)];

fn builder(dir: &Path, shard: ShardId) -> Builder {
    Log::builder(dir).shard(shard).backend(BackendKind::Std).segment_bytes(4096).spare_segments(0)
}

/// Writes segments of one record, so that those of the old and the new log have the same names.
fn write_log(dir: &Path, shard: ShardId, record: &str, segments: usize) {
    let mut log = builder(&dir.with_extension(record), shard).rebuild(Seq::FIRST).unwrap();
    for _ in 0..segments {
        log.push(1, [record.repeat(2000)]).unwrap();
    }
    log.finish().unwrap();
    copy_tree(&dir.with_extension(record), dir);
    fs::remove_dir_all(dir.with_extension(record)).unwrap();
}

/// Links the files. No step changes one, and a writer copies it first.
fn copy_tree(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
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

/// A log and its backup, which have different consumers.
fn log_and_backup(parent: &Path) -> (PathBuf, PathBuf) {
    let (dir, backup) = (parent.join("log"), parent.join("backup"));
    for shard in SHARDS {
        write_log(&dir, shard, "old", 3);
        write_log(&backup, shard, "new", 2);
        drop(builder(&dir, shard).consumer("of-old").unwrap());
        drop(builder(&backup, shard).consumer("of-new").unwrap());
    }
    write_log(&dir, ShardId(1), "same", 1);
    (dir, backup)
}

fn new_log() -> NewLog {
    NewLog { shards: BTreeSet::from(SHARDS), ..NewLog::default() }
}

fn copy_backup(backup: &Path, target: &Path) {
    let copy = ShardsBackup::begin(backup, &BTreeSet::from(SHARDS), target, None).unwrap();
    SHARDS.into_iter().for_each(|shard| drop(copy.add(shard).unwrap()));
    copy.finish().unwrap();
}

/// A directory whose new files are ready, and all the steps of its exchange.
fn prepared(parent: &Path) -> (PathBuf, Vec<Step>) {
    let (dir, backup) = log_and_backup(parent);
    let new = new_log();
    let mut draft = Draft::begin(&dir, &new).unwrap();
    copy_backup(&backup, &draft.dir());
    let mut swap = draft.stage(COMMAND).unwrap();
    drop(draft);
    let mut steps = swap.guard_steps().unwrap();
    swap.guarded = swap.shards();
    steps.extend(swap.move_steps().unwrap());
    (dir, steps)
}

/// The steps that the next command takes.
fn remaining_steps(dir: &Path) -> Vec<Step> {
    let Some(swap) = Swap::all(dir).unwrap().pop() else { return Vec::new() };
    if swap.goes_on() { swap.move_steps() } else { swap.undo_steps() }.unwrap()
}

fn start(dir: &Path, maker: Maker) -> Replacement {
    Replacement::new(dir, None, maker, "another command".to_owned()).unwrap()
}

/// The steps that a power cut after `taken` can undo, because a directory was not synced since.
fn unsynced(taken: &[Step]) -> Vec<usize> {
    let is_unsynced = |at: &usize| {
        let paths = match &taken[*at] {
            Step::Write { path, .. } | Step::Keep { to: path, .. } => vec![path],
            Step::Remove(path) | Step::RemoveDir(path) => vec![path],
            Step::Move { from, to } | Step::RenameDir { from, to } => vec![from, to],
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

/// What a power cut has made of some of the steps that were taken.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Crash {
    lost: Vec<usize>,
    /// The moves that have left their file under both names.
    doubled: Vec<usize>,
}

/// Of the unsynced steps, one is lost, or all but one; or one move is doubled, or all are.
fn power_cuts(taken: &[Step]) -> Vec<Crash> {
    let unsynced = unsynced(taken);
    let mut moves = unsynced.clone();
    moves.retain(|at| matches!(taken[*at], Step::Move { .. }));
    let mut crashes = vec![Crash { doubled: moves.clone(), ..Crash::default() }];
    for &one in &unsynced {
        let others = unsynced.iter().copied().filter(|at| *at != one).collect();
        crashes.extend([vec![one], others].map(|lost| Crash { lost, ..Crash::default() }));
    }
    crashes.extend(moves.iter().map(|&one| Crash { doubled: vec![one], ..Crash::default() }));
    crashes
}

/// Takes a step of `dir` in `copy`, without a sync.
fn replay(step: &Step, is_doubled: bool, dir: &Path, copy: &Path) -> std::io::Result<()> {
    let moved = |path: &PathBuf| copy.join(path.strip_prefix(dir).unwrap());
    let link = |from, to| {
        drop(fs::remove_file(moved(to)));
        fs::hard_link(moved(from), moved(to))
    };
    match step {
        Step::Write { path, bytes, .. } => fs::write(moved(path), bytes),
        Step::Keep { from, to } => link(from, to),
        Step::Move { from, to } if is_doubled => link(from, to),
        Step::Move { from, to } => link(from, to).and_then(|()| fs::remove_file(moved(from))),
        Step::RenameDir { from, to } => fs::rename(moved(from), moved(to)),
        Step::Remove(path) => fs::remove_file(moved(path)).or(Ok(())),
        Step::RemoveDir(path) => fs::remove_dir(moved(path)).or(Ok(())),
        Step::SyncDir(_) => Ok(()),
    }
}

/// Calls `check` with a copy of `dir` for each point of a crash in the steps `planned`.
fn each_crash(
    dir: &Path,
    planned: &[Step],
    cuts_power: bool,
    check: &mut dyn FnMut(&Path, &Crash),
) {
    let copy = dir.with_extension("crashed").join("log");
    for end in 0..=planned.len() {
        let mut crashes = BTreeSet::from([Crash::default()]);
        // Just before a sync, every loss of an earlier point is still possible.
        if cuts_power && matches!(planned.get(end), None | Some(Step::SyncDir(_))) {
            crashes.extend(power_cuts(&planned[..end]));
        }
        for crash in crashes {
            copy_tree(dir, &copy);
            for (at, step) in planned[..end].iter().enumerate() {
                if !crash.lost.contains(&at) {
                    let taken = replay(step, crash.doubled.contains(&at), dir, &copy);
                    assert!(taken.is_ok() || !crash.lost.is_empty(), "{step:?}: {taken:?}");
                }
            }
            check(&copy, &crash);
            fs::remove_dir_all(&copy).unwrap();
        }
    }
}

fn consumer_names(dir: &Path, shard: ShardId) -> Vec<String> {
    let listed = builder(dir, shard).consumers().list().unwrap();
    listed.into_iter().filter(|info| info.error.is_none()).map(|info| info.name).collect()
}

/// What each replaced shard is: `ooo`, `nn`, or `refused`.
fn outcomes(dir: &Path) -> BTreeSet<String> {
    assert_eq!(read(dir, ShardId(1)).unwrap(), "s");
    let outcome = |shard| match read(dir, shard) {
        Ok(records) => {
            let expected = if records == "nn" { &["of-new", "of-old"][..] } else { &["of-old"] };
            assert_eq!(consumer_names(dir, shard), expected);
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
    let (dir, steps) = prepared(parent.path());
    let mut seen = BTreeSet::new();
    each_crash(&dir, &steps, true, &mut |dir, crash| {
        let before = outcomes(dir);
        let replacement = start(dir, Maker::Restore);
        if before.contains("ooo") {
            assert_eq!((Vec::from_iter(outcomes(dir)), aside(dir)), (vec!["ooo".into()], None));
            assert_eq!(replacement.finished(), []);
        } else {
            assert_eq!(Vec::from_iter(outcomes(dir)), ["nn"], "{crash:?}");
            let has_moved = replacement.finished().iter().any(|done| !done.shards.is_empty());
            assert_eq!(has_moved, before.contains("refused"));
            let old = dir.join(aside(dir).unwrap());
            assert_eq!(SHARDS.map(|shard| read(&old, shard).unwrap()), ["ooo", "ooo"]);
            assert!(Swap::all(dir).unwrap().is_empty());
        }
        seen.insert(Vec::from_iter(before).join(" "));
    });
    assert_eq!(Vec::from_iter(seen), ["nn", "nn refused", "ooo", "ooo refused", "refused"]);
}

/// Appends a record to each shard that opens, and frees the others. Returns those shards.
fn use_shards(dir: &Path, record: &str) -> Vec<ShardId> {
    let mut used = Vec::new();
    for shard in SHARDS {
        let log = match builder(dir, shard).open() {
            Err(Error::Replacing { .. }) => continue,
            opened => opened.unwrap(),
        };
        let seq = log.append(record).unwrap();
        for name in consumer_names(dir, shard) {
            log.consumers().reset(&name, seq).unwrap();
        }
        log.checkpoint(seq.prev(), b"").unwrap();
        log.truncate_before(seq).unwrap();
        drop(log.consumer("late").unwrap());
        log.close().unwrap();
        used.push(shard);
    }
    used
}

#[test]
fn no_later_command_harms_a_shard_that_is_used_after_a_crash() {
    let parent = tempfile::tempdir().unwrap();
    let (dir, steps) = prepared(parent.path());
    let mut crashes = 0_u32;
    each_crash(&dir, &steps, true, &mut |dir, crash| {
        crashes += 1;
        if crash.doubled.len() < 2 && !crashes.is_multiple_of(short_or_full(9, 1)) {
            return;
        }
        // First before any command has run, and then once all shards open.
        for record in ["x", "y"] {
            let used = use_shards(dir, record);
            assert!(record == "x" || used == SHARDS);
            for maker in [Maker::Salvage, Maker::Follower, Maker::Restore] {
                start(dir, maker);
                for &shard in &used {
                    assert_eq!(read(dir, shard).unwrap(), record, "{crash:?}");
                    assert_eq!(builder(dir, shard).verify().unwrap().corruption, None);
                    assert!(consumer_names(dir, shard).contains(&"late".to_owned()));
                }
            }
        }
    });
    assert!(crashes > 100);
}

#[test]
fn a_second_kill_while_the_work_is_finished_or_undone_does_no_harm() {
    let parent = tempfile::tempdir().unwrap();
    let (dir, steps) = prepared(parent.path());
    let mut kills = 0_u32;
    each_crash(&dir, &steps, false, &mut |dir, _| {
        kills += 1;
        if kills.is_multiple_of(short_or_full(5, 1)) {
            each_crash(dir, &remaining_steps(dir), false, &mut |dir, _| drop(outcomes(dir)));
        }
    });
    assert!(kills > 20);
}

/// Takes the steps before the old files count as gone, and leaves each under both names if
/// `are_doubled`. Returns the step that follows.
fn move_old_files<'a>(dir: &Path, steps: &'a [Step], are_doubled: bool) -> &'a Step {
    let end = steps.iter().position(|step| matches!(step, Step::RenameDir { .. })).unwrap();
    steps[..end].iter().for_each(|step| replay(step, are_doubled, dir, dir).unwrap());
    &steps[end]
}

#[test]
fn a_power_cut_while_a_failed_exchange_is_undone_does_no_harm() {
    let parent = tempfile::tempdir().unwrap();
    let (dir, steps) = prepared(parent.path());
    move_old_files(&dir, &steps, false);
    let undo = Swap::all(&dir).unwrap()[0].undo_steps().unwrap();
    let mut seen = BTreeSet::new();
    each_crash(&dir, &undo, true, &mut |dir, _| {
        let expected = if outcomes(dir).contains("ooo") { "ooo" } else { "nn" };
        start(dir, Maker::Restore);
        assert_eq!(Vec::from_iter(outcomes(dir)), [expected]);
        seen.insert(expected);
    });
    assert_eq!(seen.len(), 2);
}

#[test]
#[cfg(unix)]
fn old_files_that_an_earlier_release_has_left_under_both_names_do_not_join_the_new_log() {
    let parent = tempfile::tempdir().unwrap();
    let (dir, steps) = prepared(parent.path());
    move_old_files(&dir, &steps, true).take().unwrap();
    start(&dir, Maker::Restore);
    assert_eq!(Vec::from_iter(outcomes(&dir)), ["nn"]);
    let segments = |dir: &Path| {
        let names = fs::read_dir(dir).unwrap().map(|it| it.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().ends_with(".seg")).count()
    };
    assert_eq!((segments(&dir), segments(&dir.join(aside(&dir).unwrap()))), (5, 6));
}

#[test]
fn a_consumer_that_starts_during_the_copy_is_kept_or_stops_the_replacement() {
    for stays_open in [false, true] {
        let parent = tempfile::tempdir().unwrap();
        let (dir, backup) = log_and_backup(parent.path());
        let mut open = None;
        let replaced = start(&dir, Maker::Restore).run_blocking(&new_log(), |target| {
            copy_backup(&backup, target);
            let late = builder(&dir, SHARDS[1]).consumer("late")?;
            open = stays_open.then_some(late);
            Ok::<_, Error>(true)
        });
        let is_refused = matches!(replaced, Err(Error::Consumer(ConsumerError::InUse { .. })));
        assert_eq!((is_refused, aside(&dir).is_none()), (stays_open, stays_open));
        assert_eq!(read(&dir, SHARDS[0]).unwrap(), if stays_open { "ooo" } else { "nn" });
        assert!(consumer_names(&dir, SHARDS[1]).contains(&"late".to_owned()));
    }
}

#[test]
fn a_check_that_fails_once_the_shards_have_their_guards_undoes_the_exchange() {
    let parent = tempfile::tempdir().unwrap();
    let (dir, _) = prepared(parent.path());
    let mut swap = Swap::all(&dir).unwrap().pop().unwrap();
    swap.command = COMMAND.to_owned();
    let refused = swap.run(|| {
        assert_eq!(Vec::from_iter(outcomes(&dir)), ["refused"]);
        Err(Error::Closed)
    });
    assert!(matches!(refused, Err(Error::Closed)));
    assert_eq!((Vec::from_iter(outcomes(&dir)), aside(&dir)), (vec!["ooo".into()], None));
}
