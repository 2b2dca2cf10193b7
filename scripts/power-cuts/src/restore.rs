//! Power cuts during a restore in place.
//!
//! Afterwards each shard must be the old log, the new one, or refuse to open. A repeated restore
//! must finish the work and keep the old log, and no later one may touch a log that is in use.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use ringwal::replication::ShardId;
use ringwal::{BackendKind, Builder, Error, Log};
use support::crash::model::Broken;
use support::rng::Rng;

use crate::Arguments;
use crate::world::{Recording, World};

const SHARDS: [ShardId; 2] = [ShardId::new(0), ShardId::new(1)];
/// The records of each shard, one in each segment. The old log has more, so that a segment which
/// remains would continue the new one.
const OLD: &str = "aaooo";
const NEW: &str = "aa";
const POINTS_PER_RECORDING: u64 = 60;

pub(crate) fn all<W: World>(world: &W, arguments: &Arguments) -> Result<(), Broken> {
    let Arguments { kind, points, seed, .. } = arguments;
    let (mut rng, started) = (Rng::new(*seed), Instant::now());
    let fresh = world.fresh()?;
    let prepared = record(world, &fresh, &mut rng, prepare)?;
    let base = world.cut(&fresh, &prepared.operations, rng.next_u64());
    let mut recording = Recording::new();
    let mut refused = 0;
    for point in 0..*points {
        if point % POINTS_PER_RECORDING == 0 {
            recording = record(world, &base, &mut rng, |dir| restore(dir).map(drop))?;
        }
        let at = rng.below(recording.operations.len() as u64 + 1) as usize;
        let has_returned = recording.told_by(at).next().is_some();
        let disk = world.cut(&base, &recording.operations[..at], rng.next_u64());
        let mut look = |dir: &Path| check(dir, has_returned).map(|was| refused += u64::from(was));
        if let Err(broken) = world.with(&disk, &mut look)? {
            let (of, kept) = (recording.operations.len(), world.keep(&disk)?);
            return Err(format!(
                "{kind}, seed {seed}: {broken}\ncut after {at} of {of} operations\nthe disk as it \
                 was found: {}",
                kept.display()
            ));
        }
    }
    println!(
        "{kind}: {points} power cuts in {:.0} s, {refused} of them during the exchange; no promise \
         broken (seed {seed})",
        started.elapsed().as_secs_f64()
    );
    Ok(())
}

/// Records `action`, and reports one line when it has returned.
fn record<W: World>(
    world: &W,
    disk: &W::Disk,
    rng: &mut Rng,
    action: fn(&Path) -> ringwal::Result<()>,
) -> Result<Recording<W::Operation>, Broken> {
    let recording = world.record(disk, Recording::new(), rng.next_u64(), &|dir, witness| {
        witness.tell(action(dir).err().map_or(String::new(), |error| error.to_string()));
    })?;
    match recording.lines.iter().find(|(_, failure)| !failure.is_empty()) {
        Some((_, failure)) => Err(failure.clone()),
        None => Ok(recording),
    }
}

fn log(dir: &Path, shard: ShardId) -> Builder {
    Log::builder(dir).shard(shard).backend(BackendKind::Std).segment_bytes(16_384)
}

fn backup(dir: &Path) -> PathBuf {
    dir.with_file_name("backup")
}

fn restore(dir: &Path) -> ringwal::Result<ringwal::Replaced> {
    Log::restore(backup(dir), dir)
}

fn prepare(dir: &Path) -> ringwal::Result<()> {
    for shard in SHARDS {
        drop(log(dir, shard).open()?.consumer("billing")?);
        for (at, record) in OLD.bytes().enumerate() {
            if at == NEW.len() {
                let copy = dir.with_file_name(format!("shard-{shard}"));
                log(dir, shard).backup_to(&copy)?;
                log(&backup(dir), shard).restore_from(&copy)?;
            }
            let log = log(dir, shard).open()?;
            log.append([record])?;
            log.close()?;
        }
    }
    Ok(())
}

/// The records of a shard; `None` if it is being replaced.
fn read(dir: &Path, shard: ShardId) -> Result<Option<String>, Broken> {
    let records = log(dir, shard)
        .read_only()
        .and_then(|reader| reader.map(|record| Ok(char::from(record?.data()[0]))).collect());
    match records {
        Err(Error::Replacing { .. }) => Ok(None),
        records => records.map(Some).map_err(|error| format!("read shard {shard}: {error}")),
    }
}

fn require(dir: &Path, expected: &str, when: &str) -> Result<(), Broken> {
    for shard in SHARDS {
        let found = read(dir, shard)?;
        if found.as_deref() != Some(expected) {
            return Err(format!("{when}, shard {shard} has {found:?} instead of {expected:?}"));
        }
    }
    Ok(())
}

/// Returns whether a shard refused to open.
fn check(dir: &Path, has_returned: bool) -> Result<bool, Broken> {
    let found = [read(dir, SHARDS[0])?, read(dir, SHARDS[1])?];
    let is_all = |records| found.iter().flatten().all(|it| it == records);
    let is_refused = found.contains(&None);
    if !is_all(NEW) && !is_all(OLD) || has_returned && (is_refused || !is_all(NEW)) {
        return Err(format!("the shards have {found:?}; the restore had returned: {has_returned}"));
    }
    // An operator who finds the new log in place has no reason to repeat the command.
    if is_refused || !is_all(NEW) {
        restore(dir).map_err(|error| format!("the repeated restore: {error}"))?;
    }
    require(dir, NEW, "after the restore")?;
    let entries = fs::read_dir(dir).map_err(|error| error.to_string())?;
    let old_dirs = entries.flatten().map(|entry| entry.path());
    let old_dirs = old_dirs.filter(|path| path.to_string_lossy().contains("/replaced-"));
    require(&old_dirs.max().ok_or("the old log is gone")?, OLD, "in the old log")?;

    SHARDS.iter().try_for_each(|shard| go_on(dir, *shard)).map_err(|it| format!("go on: {it}"))?;
    if Log::restore(dir.with_file_name("missing"), dir).is_ok() {
        return Err("a missing backup was restored".to_owned());
    }
    require(dir, "z", "after a refused restore")?;
    Ok(is_refused)
}

/// Appends a record, and frees the others.
fn go_on(dir: &Path, shard: ShardId) -> ringwal::Result<()> {
    let log = log(dir, shard).open()?;
    let seq = log.append("z")?;
    log.consumers().reset("billing", seq)?;
    log.checkpoint(seq.prev(), b"")?;
    log.truncate_before(seq)?;
    log.close()
}
