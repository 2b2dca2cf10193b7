//! `--rewind-to`: removes the last records of a replica.

use std::process::ExitCode;

use ringwal::replication::ShardId;
use ringwal::{Error, Log, Seq};
use serde_json::json;

use crate::commands::follow::args::FollowArgs;
use crate::options::log_dir::{log_dir, require_log};
use crate::output::exit::Failure;
use crate::output::json::exact;
use crate::output::stdio::print;
use crate::util::text::count;

pub(super) fn rewind(args: &FollowArgs, seq: Seq) -> Result<ExitCode, Failure> {
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.shard));
    require_log(&dir, shard)?;
    let mut replica = Log::builder(&dir).shard(shard).fast_open(args.fast_open).replica()?;
    let last_seq = replica.sync()?.seq();
    let removed = last_seq.get().saturating_sub(seq.get());
    replica.rewind(seq).map_err(|error| match error {
        Error::OutOfRange { .. } if seq > last_seq => Failure::Request(format!(
            "the replica ends at record {last_seq}, before {seq}; give the last record to keep"
        )),
        Error::OutOfRange { min, max, .. } if (min..seq).contains(&max) => {
            Failure::Request(format!(
                "records {} to {} are in one batch, which may be atomic; give --rewind-to {max} to \
                 remove the whole batch, and `follow` fetches what its leader has of it",
                max.next(),
                seq.next()
            ))
        }
        Error::OutOfRange { min, .. } => Failure::Request(format!(
            "the replica cannot be rewound to before record {min} or the end of its batch, because \
             a checkpoint, a truncation or a compaction depends on the records up to there; start \
             a new replica with --start-anew"
        )),
        error => error.into(),
    })?;
    print(match args.json {
        true => format!("{}\n", exact(json!({ "durable_seq": seq.get(), "removed": removed }))),
        false => format!("removed {}; the replica ends at {seq}\n", count(removed, "record")),
    })?;
    Ok(ExitCode::SUCCESS)
}
