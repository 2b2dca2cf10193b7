//! `ringwal inspect`: one batch taken apart, the damage of a log, or the shape of its workload.

mod batch;
mod cause;
mod damage;
mod fields;
mod hex;
mod workload;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::ArgGroup;
use ringwal::replication::ShardId;

use crate::options::log_dir::{log_dir, require_log};
use crate::options::parse::parse_bytes;
use crate::output::exit::Failure;
use crate::output::stdio::print;
use batch::Batch;

/// One of these options says what to show.
const WHAT: [&str; 4] = ["seq", "segment", "damage", "stats"];

/// `ringwal inspect`.
#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("what").required(true).args(WHAT)), after_help = "\
Examples:
  ringwal inspect /srv/log --seq 4711            # the batch that has record 4711, field by field
  ringwal inspect /srv/log --segment wal-00000000000000000001.seg --offset 8192
  ringwal inspect /srv/log --damage              # where it is, what is behind it, the likely cause
  ringwal inspect /srv/log --stats               # sizes and rates over time
  ringwal inspect /srv/log --seq 4711 --json | jq -r '.records[0].data_b64' | base64 -d

It takes no lock, changes nothing, and works beside a live writer.")]
pub(crate) struct InspectArgs {
    /// The log's directory, or that of an event log, which keeps its log in `wal/`.
    pub(crate) dir: PathBuf,
    /// Take apart the batch that has this record, also if it lies behind damage.
    #[arg(long, value_name = "SEQ")]
    pub(crate) seq: Option<u64>,
    /// Take apart what lies in this segment file, at --offset.
    #[arg(long, value_name = "NAME")]
    pub(crate) segment: Option<String>,
    /// The byte at which the batch begins.
    #[arg(long, value_name = "BYTE", requires = "segment", default_value_t = 0,
          value_parser = parse_bytes)]
    pub(crate) offset: u64,
    /// Show each damaged place, and the valid batches around it.
    #[arg(long)]
    pub(crate) damage: bool,
    /// Show record and batch sizes, and rates over time.
    #[arg(long)]
    pub(crate) stats: bool,
    /// Print the same as one JSON object.
    #[arg(long)]
    pub(crate) json: bool,
    /// Which log in the directory.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) shard: u16,
}

/// Runs the command.
pub(crate) fn run(args: &InspectArgs) -> Result<ExitCode, Failure> {
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.shard));
    require_log(&dir, shard)?;
    let batch = match (args.seq, &args.segment) {
        (Some(seq), _) => Batch::of_record(&dir, shard, seq)?,
        (None, Some(name)) => Batch::read(&dir, shard, dir.join(name), args.offset)?,
        (None, None) if args.damage => return damage::show(&dir, shard, args.json),
        (None, None) => return workload::show(&dir, shard, args.json),
    };
    match args.json {
        true => print(fields::to_json(&batch))?,
        false => print(fields::Page(&batch))?,
    }
    Ok(ExitCode::SUCCESS)
}
