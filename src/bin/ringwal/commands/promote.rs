//! `ringwal promote`: makes a replica an ordinary log.

use std::path::PathBuf;
use std::process::ExitCode;

use ringwal::replication::ShardId;
use ringwal::{Log, Seq};
use serde_json::json;

use crate::options::log_dir::{log_dir, require_log};
use crate::output::exit::Failure;
use crate::output::json::exact;
use crate::output::losses::report_other_shards;
use crate::output::stdio::{print, say};

/// `ringwal promote`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  ringwal promote /srv/standby

Stop the leader and `ringwal follow` first. Nothing prevents the old leader and the promoted \
replica from both accepting appends. Followers and archives that have seen the new leader \
refuse the old one, and `ringwal demote` makes that a replica.

The leader's consumers continue at the positions that `follow` last received.")]
pub(crate) struct PromoteArgs {
    /// The replica's directory.
    dir: PathBuf,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    /// The shard, if the directory holds several logs.
    #[arg(long, value_name = "N", default_value_t = 0)]
    shard: u16,
}

pub(crate) fn run(args: &PromoteArgs) -> Result<ExitCode, Failure> {
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.shard));
    require_log(&dir, shard)?;
    let replica = Log::builder(&dir).shard(shard).replica()?;
    let consumers = replica.consumers();
    let last = replica.promote()?;
    let listed = consumers.list()?;
    for info in &listed {
        match (&info.error, info.committed) {
            (Some(error), _) => say(format_args!("ringwal: {}", Failure::from(error.clone())))?,
            (None, position) => {
                let next = position.map_or(Seq::FIRST, |it| it.seq().next());
                say(format_args!("ringwal: consumer {} continues at record {next}", info.name))?;
            }
        }
    }
    // A standby of an archive, or a follower of an earlier release, has received no cursors.
    let which =
        if listed.is_empty() { "the replica has no cursors, so every" } else { "any other" };
    say(format_args!("ringwal: {which} consumer starts anew at the first record"))?;
    if shard == ShardId::SINGLE {
        report_other_shards(&dir, shard, "promote")?;
    }
    let names: Vec<_> = listed.iter().map(|info| &info.name).collect();
    print(match args.json {
        true => format!("{}\n", exact(json!({ "last_seq": last.get(), "consumers": names }))),
        false => format!("promoted {}; its next record is {}\n", args.dir.display(), last.next()),
    })?;
    Ok(ExitCode::SUCCESS)
}
