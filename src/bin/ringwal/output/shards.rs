//! What the commands say about a directory with several shards.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use clap::parser::ValueSource;
use ringwal::cli_support::ShardSet;
use ringwal::cli_support::left_out::other_shards_note;
use ringwal::replication::ShardId;

use crate::options::log_dir::{log_dir, no_shard_in};
use crate::output::exit::Failure;
use crate::output::stdio::say_also;

/// Names the other shards if a command takes shard 0 by default. That changes no exit code, even if
/// the message cannot be written.
pub(crate) fn name_other_shards(matches: &ArgMatches) {
    let Some((name, command)) = matches.subcommand() else { return };
    let is_default = matches!(command.try_get_one::<u16>("shard"), Ok(Some(_)))
        && command.value_source("shard") == Some(ValueSource::DefaultValue);
    if !is_default || matches!(command.try_get_one::<bool>("all_shards"), Ok(Some(true))) {
        return;
    }
    let next_step = match name {
        // It measures a new log in a subdirectory.
        "bench" => return,
        "backup" | "verify" => "add --all-shards, or select each with --shard",
        "follow" | "ship" => "follow each with --shard",
        _ => "select each with --shard",
    };
    let may_create =
        name == "append" || matches!(command.try_get_one::<bool>("must_exist"), Ok(Some(false)));
    // `history` compares two directories.
    for argument in ["dir", "other"] {
        let Ok(Some(dir)) = command.try_get_one::<PathBuf>(argument) else { continue };
        let dir = log_dir(dir);
        let Ok(shards) = ShardSet::of(&dir) else { continue };
        // Otherwise the command is refused, and the error names them.
        if (may_create || shards.has(ShardId::SINGLE))
            && let Some(note) = other_shards_note(&shards, ShardId::SINGLE, next_step)
        {
            return say_also(note);
        }
    }
}

/// The shards that `--all-shards` stands for.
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

    /// Fails if the shard has vanished.
    pub(crate) fn require_present(&self, shard: ShardId) -> Result<(), Failure> {
        if self.found.has(shard) {
            return Ok(());
        }
        let proof = match self.count {
            Some((labelled, count)) if shard.get() < count => {
                format!("the label of shard {labelled} counts {count} shards")
            }
            _ => "its history file is there".to_owned(),
        };
        Err(Failure::MissingShard(format!(
            "it is missing from {}, although {proof}; restore it, or join the shards if they were \
             copied one by one (see \"Shards\" in the manual)",
            self.dir.display()
        )))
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
