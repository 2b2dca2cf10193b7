//! What the commands say about a directory with several shards.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use clap::parser::ValueSource;
use ringwal::cli_support::ShardSet;
use ringwal::cli_support::left_out::{list, other_shards_note, require_one_shard};
use ringwal::replication::ShardId;

use crate::options::log_dir::{log_dir, no_shard_in};
use crate::output::advice::set_shard;
use crate::output::exit::Failure;
use crate::output::stdio::say_also;

/// If a command would take shard 0 of several by default, refuses it or names the others. A note
/// changes no exit code, even if it cannot be written.
pub(crate) fn check_default_shard(matches: &ArgMatches) -> Result<(), Failure> {
    let Some((name, command)) = matches.subcommand() else { return Ok(()) };
    let is_default = matches!(command.try_get_one::<u16>("shard"), Ok(Some(_)))
        && command.value_source("shard") == Some(ValueSource::DefaultValue);
    // `bench` measures a new log in a subdirectory.
    if !is_default || name == "bench" {
        return Ok(());
    }
    let next_step = match name {
        "follow" | "ship" => "follow each with --shard",
        _ => "select each with --shard",
    };
    let may_create =
        name == "append" || matches!(command.try_get_one::<bool>("must_exist"), Ok(Some(false)));
    // `history` compares two directories.
    for argument in ["dir", "other"] {
        let Ok(Some(dir)) = command.try_get_one::<PathBuf>(argument) else { continue };
        let dir = log_dir(dir);
        if matches!(name, "export" | "promote" | "demote") {
            return require_one_shard(&dir).map_err(Failure::Request);
        }
        if name_other_shards(&dir, may_create, next_step) {
            break;
        }
    }
    Ok(())
}

/// Names the shards of `dir` other than 0, and returns whether it did.
pub(crate) fn name_other_shards(dir: &Path, may_create: bool, next_step: &str) -> bool {
    let Ok(shards) = ShardSet::of(dir) else { return false };
    // Otherwise the command is refused, and the error names them.
    if (may_create || shards.has(ShardId::SINGLE))
        && let Some(note) = other_shards_note(&shards, ShardId::SINGLE, next_step)
    {
        set_shard(ShardId::SINGLE);
        say_also(note);
        return true;
    }
    false
}

/// The shards that `verify` and `backup` take if `--shard` names none.
pub(crate) struct AllShards<'a> {
    dir: &'a Path,
    found: ShardSet<'a>,
    /// The shard whose label has the directory's count, and that count.
    count: Option<(ShardId, u16)>,
    pub(crate) expected: BTreeSet<ShardId>,
}

impl AllShards<'_> {
    /// Fails if `dir` has no log at all.
    pub(crate) fn of(dir: &Path) -> Result<AllShards<'_>, Failure> {
        let found = ShardSet::of(dir)?;
        if found.logs().is_empty() {
            return Err(no_shard_in(dir).into());
        }
        Ok(AllShards { dir, count: found.count(), expected: found.expected(), found })
    }

    /// The shards that have a log.
    pub(crate) fn present(&self) -> &BTreeSet<ShardId> {
        self.found.logs()
    }

    /// Whether shard 0 is the only log. Its report then names no shard.
    pub(crate) fn is_one_log(&self) -> bool {
        self.present().iter().eq([&ShardId::SINGLE])
    }

    /// Fails if any shard has vanished, and names those.
    pub(crate) fn require_all_present(&self) -> Result<(), Failure> {
        let missing = Vec::from_iter(self.expected.difference(self.present()));
        match list(missing.iter().map(ToString::to_string)) {
            Some(listed) => Err(self.missing(&format!("shard {listed}"), *missing[0])),
            None => Ok(()),
        }
    }

    /// Fails if the shard has vanished.
    pub(crate) fn require_present(&self, shard: ShardId) -> Result<(), Failure> {
        self.found.has(shard).ok_or_else(|| self.missing("it", shard))
    }

    /// The failure for `subject`, with the proof that `shard` has existed.
    fn missing(&self, subject: &str, shard: ShardId) -> Failure {
        let proof = match self.count {
            Some((labelled, count)) if shard.get() < count => {
                format!("the label of shard {labelled} counts {count} shards")
            }
            _ => "its history file is there".to_owned(),
        };
        Failure::MissingShard(format!(
            "{subject} is missing from {}, although {proof}; restore it (ringwal restore BACKUP \
             DIR --shard N), or select another with --shard",
            self.dir.display()
        ))
    }

    /// Fails if the shard's label has another count than the directory.
    pub(crate) fn require_same_count(&self, shard: ShardId) -> Result<(), Failure> {
        if let Some((labelled, count)) = self.count
            && let Some(own) = self.found.count_of(shard)
            && own != count
        {
            return Err(Failure::Advised(format!(
                "its label has the shard count {own}, but that of shard {labelled} has {count}; \
                 replace the one that comes from another directory (see \"Shards\" in the manual)"
            )));
        }
        Ok(())
    }
}
