//! `ringwal promote`: makes a replica an ordinary log.

use std::path::PathBuf;
use std::process::ExitCode;

use ringwal::Log;
use ringwal::replication::ShardId;
use serde_json::json;

use crate::options::log_dir::{log_dir, require_log};
use crate::output::exit::Failure;
use crate::output::json::exact;
use crate::output::stdio::print;

/// `ringwal promote`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  ringwal promote /srv/standby

Stop the leader and `ringwal follow` first. Nothing prevents the old leader and the promoted \
replica from both accepting appends. Promotion is one durable step, and cannot be undone.")]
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
    let last = Log::builder(&dir).shard(shard).replica()?.promote()?;
    print(match args.json {
        true => format!("{}\n", exact(json!({ "last_seq": last.get() }))),
        false => format!("promoted {}; its next record is {}\n", args.dir.display(), last.next()),
    })?;
    Ok(ExitCode::SUCCESS)
}
