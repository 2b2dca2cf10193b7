//! What the commands say about a directory with several shards.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::ArgMatches;
use clap::parser::ValueSource;
use ringwal::Error;
use ringwal::cli_support::ShardSet;
use ringwal::cli_support::left_out::{list, require_one_shard};
use ringwal::replication::ShardId;
use serde_json::Value;

use crate::options::log_dir::{log_dir, no_shard_in, require_log};
use crate::output::advice::set_shard;
use crate::output::exit::{FAILED, Failure, USAGE, exit_code};
use crate::output::json::exact;
use crate::output::stdio::{print, say_also};
use crate::util::text::count;

/// Refuses a command that would take shard 0 of several by default. Its success would pass for
/// that of the whole directory. A command that covers every shard has no default for `--shard`.
pub(crate) fn check_default_shard(matches: &ArgMatches) -> Result<(), Failure> {
    let Some((name, command)) = matches.subcommand() else { return Ok(()) };
    let is_default = matches!(command.try_get_one::<u16>("shard"), Ok(Some(_)))
        && command.value_source("shard") == Some(ValueSource::DefaultValue);
    // `bench` measures a new log in a subdirectory.
    if !is_default || name == "bench" {
        return Ok(());
    }
    let Ok(Some(dir)) = command.try_get_one::<PathBuf>("dir") else { return Ok(()) };
    let whose = if matches!(name, "follow" | "ship") { " for both follow and ship" } else { "" };
    let dir = log_dir(dir);
    require_one_shard(&dir).map_err(|refusal| Failure::Request(refusal + whose))?;
    // Nor may it create shard 0 in a directory that has only another one.
    if let Err(missing) = require_log(&dir, ShardId::SINGLE)
        && ShardSet::of(&dir).is_ok_and(|shards| !shards.logs().is_empty())
    {
        return Err(missing.into());
    }
    Ok(())
}

/// Judges the shard that is `given`, or else every shard of `dirs`. `judge` prints its report, and
/// returns whether the shard has passed. Its second argument is the shard, if the report is one of
/// several and must name it.
pub(crate) fn judge_shards(
    dirs: &[&Path],
    given: Option<u16>,
    is_json: bool,
    mut judge: impl FnMut(ShardId, Option<ShardId>) -> Result<bool, Failure>,
) -> Result<ExitCode, Failure> {
    if let Some(shard) = given {
        return judge(ShardId::new(shard), None).map(exit_code);
    }
    let dirs = Vec::from_iter(dirs.iter().map(|dir| log_dir(dir)));
    let mut all = Vec::new();
    for dir in &dirs {
        match AllShards::of(dir) {
            // The report on shard 0 has the better message for a path without a log.
            Err(Failure::Log(Error::NotALog { .. })) => {}
            shards => all.push(shards?),
        }
    }
    if all.len() < dirs.len() || all.iter().all(|shards| shards.present().len() == 1) {
        // A copy of one shard has that shard's number.
        let only = all.first().and_then(|shards| shards.present().first().copied());
        let shard = only.unwrap_or(ShardId::SINGLE);
        if shard != ShardId::SINGLE {
            set_shard(shard);
        }
        return judge(shard, None).map(exit_code);
    }
    let expected = all.iter().flat_map(|shards| shards.expected.iter().copied()).collect();
    each_shard(&expected, is_json, |shard| {
        let mut having = all.iter().filter(|shards| shards.expected.contains(&shard));
        having.try_for_each(|shards| shards.require_present(shard))?;
        judge(shard, Some(shard))
    })
}

/// Calls `judge` for each shard, even after a failure, and names those that have not passed.
pub(crate) fn each_shard(
    shards: &BTreeSet<ShardId>,
    is_json: bool,
    mut judge: impl FnMut(ShardId) -> Result<bool, Failure>,
) -> Result<ExitCode, Failure> {
    let mut failed = Vec::new();
    let mut code = USAGE;
    for &shard in shards {
        set_shard(shard);
        if !is_json {
            print(format_args!("shard:    {shard}\n"))?;
        }
        let failure_code = match judge(shard) {
            Ok(true) => continue,
            Ok(false) => FAILED,
            Err(failure @ Failure::Output(_)) => return Err(failure),
            Err(failure) => {
                let failure = failure.in_shard(shard);
                say_also(format_args!("ringwal: {failure}"));
                failure.code()
            }
        };
        failed.push(shard);
        // A shard that cannot be read must not hide the damage in another.
        if failure_code == FAILED {
            code = FAILED;
        }
    }
    let Some(listed) = list(failed.iter().map(ShardId::to_string)) else {
        return Ok(ExitCode::SUCCESS);
    };
    let all = count(shards.len() as u64, "shard");
    say_also(format_args!("ringwal: {} of {all} failed: shard {listed}", failed.len()));
    Ok(ExitCode::from(code))
}

/// A report as a line of JSON, with the field `shard` if it is one of several.
pub(crate) fn json_line(mut report: Value, named: Option<ShardId>) -> String {
    if let Some(shard) = named {
        report["shard"] = shard.get().into();
    }
    format!("{}\n", exact(report))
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
