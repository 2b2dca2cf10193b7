//! `ringwal demote`: makes a log a replica.

use std::path::PathBuf;
use std::process::ExitCode;

use ringwal::Log;
use ringwal::replication::ShardId;
use serde_json::json;

use crate::options::log_dir::{log_dir, require_log};
use crate::output::advice::shard_option;
use crate::output::exit::Failure;
use crate::output::json::exact;
use crate::output::stdio::{print, say};

/// `ringwal demote`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  ringwal demote /srv/log

Stop the log's service and its consumers first; demote refuses while one of them runs. An \
archiver and followers may keep running. The log keeps every record, and `ringwal follow` then \
fetches only what it lacks. If it has records that the new leader lacks, `follow` stops and names \
them. `ringwal promote` undoes a demotion.

demote reads only the last segment, so use `ringwal verify` to check the others.

JSON fields: last_seq.")]
pub(crate) struct DemoteArgs {
    /// The log's directory, or the base directory of an event log.
    dir: PathBuf,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    /// The shard; required if the directory holds several.
    #[arg(long, value_name = "N", default_value_t = 0)]
    shard: u16,
}

pub(crate) fn run(args: &DemoteArgs) -> Result<ExitCode, Failure> {
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.shard));
    require_log(&dir, shard)?;
    // The log may be readable only after the recovery that the demotion runs.
    let consumers = Log::builder(&dir).shard(shard).consumers();
    let mut before = consumers.list().or_else(|_| consumers.list()).unwrap_or_default();
    let mut replica = Log::builder(&dir).shard(shard).fast_open(true).demote()?;
    let (last, staying) = (replica.sync()?.seq(), replica.consumers().list()?);
    before.retain(|info| staying.iter().all(|it| it.name != info.name));
    for info in &before {
        let Some(position) = info.committed else { continue };
        say(format_args!(
            "ringwal: consumer {} no longer reads this log; its next record was {}",
            info.name,
            position.seq().next()
        ))?;
    }
    if !before.is_empty() {
        say("ringwal: run these consumers on the new leader; if one was the new leader's own \
             follower, it is no longer needed")?;
    }
    for info in staying {
        say(format_args!(
            "ringwal: consumer {name} still reads this replica, which keeps records for it; to run \
             it on the new leader instead, stop it and remove it here (ringwal consumers \
             DIR{shard} --remove {name}); an archiver does that by itself",
            name = info.name,
            shard = shard_option(),
        ))?;
    }
    print(match args.json {
        true => format!("{}\n", exact(json!({ "last_seq": last.get() }))),
        false => format!("{} is a replica; its last record is {last}\n", args.dir.display()),
    })?;
    Ok(ExitCode::SUCCESS)
}
