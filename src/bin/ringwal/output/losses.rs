//! Reports what a log or a copy lacks: unacknowledged losses, and what a copy leaves out.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ringwal::cli_support::kept::kept_consumers;
use ringwal::cli_support::left_out::list;
use ringwal::cli_support::{encryption_note, is_harmless, may_hold_state, names_in};
use ringwal::replication::ShardId;
use ringwal::{Error, Kind, Log, Recovery};

use crate::options::log_dir::{knows_what_it_needs, log_dir};
use crate::output::advice::shard_option;
use crate::output::exit::Failure;
use crate::output::stdio::{say, say_also};

/// Reports the unacknowledged losses, for commands that do not print the recovery report.
pub(crate) fn report_losses(found: &Recovery) -> Result<(), Failure> {
    for loss in &found.losses {
        say(format_args!("lost:     loss not acknowledged: {loss}"))?;
    }
    hint(found)
}

/// Says how to acknowledge the losses, if there are any.
pub(crate) fn hint(found: &Recovery) -> Result<(), Failure> {
    match found.losses.is_empty() {
        true => Ok(()),
        false => say(format_args!(
            "          to acknowledge them: ringwal recover --acknowledge-loss DIR{}",
            shard_option()
        )),
    }
}

/// Acknowledges the losses and reports their number.
pub(crate) fn acknowledge(log: &Log) -> Result<(), Failure> {
    match log.acknowledge_loss()? {
        0 => say("losses acknowledged: none, there were none"),
        count => say(format_args!(
            "losses acknowledged: {count}; their bytes stay in lost-*.seen until you delete them"
        )),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyKind {
    /// It includes the files of unacknowledged losses.
    Backup,
    Export,
    Salvage,
}

/// Reports the files in `dir` that a copy of `shard` leaves out.
pub(crate) fn report_left_out(dir: &Path, shard: ShardId, copy: CopyKind) -> Result<(), Failure> {
    let log = log_dir(dir);
    let names = notable_names(&log);
    let own = |start: &'static str, end: &'static str| {
        names.iter().filter(move |name| {
            let prefix = name.strip_prefix('s').and_then(|rest| rest.split_once('-'));
            let prefix = prefix.filter(|(digits, _)| digits.parse::<u16>().is_ok());
            prefix.map_or(name.as_str(), |(_, rest)| rest).starts_with(start) && name.ends_with(end)
        })
    };
    let mut others = other_files(dir, shard);
    if copy != CopyKind::Backup {
        others.entry(log.clone()).or_default().extend(own("lost-", ".bin").cloned());
    }
    for (dir, names) in &others {
        report_files(dir, names)?;
    }
    if own("lost-", ".seen").next().is_some() {
        say("left out: the bytes of acknowledged losses (*.seen)")?;
    }
    Ok(())
}

/// Lists the consumers that the new log in `dir` has kept.
pub(crate) fn report_consumers(dir: &Path, shards: &[ShardId]) -> Result<(), Failure> {
    kept_consumers(dir, shards).map_or(Ok(()), say)
}

/// Warns of a part of a log, unless a log of that kind works without its other records.
pub(crate) fn warn_of_part(kind: Option<Kind>) -> Result<(), Failure> {
    if kind.is_some_and(knows_what_it_needs) {
        say("warning:  a part of this kind of log may lack keys or streams, or fail to open")?;
    }
    Ok(())
}

/// Reports it if `source` is encrypted and its `copy` is not.
pub(crate) fn report_encryption(source: &Path, copy: &Path) -> Result<(), Failure> {
    match encryption_note(source, copy) {
        Some(note) => say(note),
        None => Ok(()),
    }
}

/// The names of the files in `dir` and its log that belong to no log, by directory.
pub(crate) fn other_files(dir: &Path, shard: ShardId) -> BTreeMap<PathBuf, BTreeSet<String>> {
    let log = log_dir(dir);
    let mut others = BTreeMap::<_, BTreeSet<_>>::new();
    let paths = Log::builder(&log).shard(shard).consumers().other_files();
    if let Err(error @ Error::Io { .. }) = &paths {
        say_also(format_args!("left out: any other files, which cannot be listed: {error}"));
    }
    for path in paths.unwrap_or_default() {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        others.entry(path.parent().unwrap_or(&log).to_path_buf()).or_default().insert(name);
    }
    if log != dir {
        // The user has named this directory, whatever kind of log is in its `wal`.
        let names = notable_names(dir).into_iter().filter(|name| name != "wal");
        others.insert(dir.to_path_buf(), names.collect());
    }
    others.retain(|_, names| !names.is_empty());
    others
}

/// Reports the entries of `dir` that `is_left_out` selects.
pub(crate) fn report_other_files(
    dir: &Path,
    mut is_left_out: impl FnMut(&str) -> bool,
) -> Result<(), Failure> {
    report_files(dir, &notable_names(dir).into_iter().filter(|name| is_left_out(name)).collect())
}

fn notable_names(dir: &Path) -> BTreeSet<String> {
    let names = names_in(dir).into_iter();
    names.filter(|name| !is_harmless(name) || may_hold_state(&dir.join(name))).collect()
}

/// Reports that a copy leaves out these files of `dir`, if there are any.
pub(crate) fn report_files(dir: &Path, names: &BTreeSet<String>) -> Result<(), Failure> {
    match list(names.iter().map(|name| format!("{name:?}"))) {
        Some(names) => say(format_args!("left out: other files in {}: {names}", dir.display())),
        None => Ok(()),
    }
}
