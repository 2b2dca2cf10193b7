//! `ringwal inspect`: decodes one batch, diagnoses damage, or summarizes the workload.

mod batch;
mod cause;
mod damage;
mod fields;
mod hex;
mod timeline;
mod workload;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::ArgGroup;
use ringwal::cli_support::parse::parse_bytes;
use ringwal::replication::ShardId;

use crate::options::log_dir::{log_dir, require_log};
use crate::output::damage::warn_if_cached;
use crate::output::exit::Failure;
use crate::output::stdio::print;
use batch::Batch;

/// Exactly one of these options is required.
const WHAT: [&str; 4] = ["seq", "segment", "damage", "stats"];

/// `ringwal inspect`.
#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("what").required(true).args(WHAT)), after_help = "\
Examples:
  # The batch that contains record 4711.
  ringwal inspect /srv/log --seq 4711
  # The batch at an offset.
  ringwal inspect /srv/log --segment wal-00000000000000000001.seg --offset 8192
  # Damaged bytes and the likely cause.
  ringwal inspect /srv/log --damage
  # Sizes and throughput over time.
  ringwal inspect /srv/log --stats
  # The bytes of a record.
  ringwal inspect /srv/log --seq 4711 --json | jq -r '.records[0].data_b64' | base64 -d

--seq searches one segment. --stats reads the log once, and counts the records before any damage.

inspect takes no lock and can run while the log is being written. If the writer keeps freeing the
records that --stats is about to read, the exit code is 1: make a `ringwal backup`, and inspect that
copy.

JSON fields of --seq: path, offset, counts, why_not, batch (version, unit_bytes, shard,
first_seq, last_seq, time_nanos, salt, durable_seq, records, payload_bytes, of_this_log), records
(seq, offset, bytes, crc_matches, data_b64).

JSON fields of --damage: corruption (as in verify), places (the first 20: path, offset,
expected_seq, data_b64, likely), islands (runs of valid batches: path, offset, end, and the first
and last fields), records_lost, lost (as in salvage).

JSON fields of --stats: record_bytes, batch_records and batch_bytes (count, sum, mean, p50, p90,
p99, max), padding_bytes, segments (first_seq, records, batches, record_bytes, padding_bytes),
part_nanos, parts (from_nanos, records, batches, bytes).")]
pub(crate) struct InspectArgs {
    /// The log directory. For an event log, this may also be the parent of `wal/`.
    pub(crate) dir: PathBuf,
    /// Decode the batch that contains this record, even if it comes after damage.
    #[arg(long, value_name = "SEQ")]
    pub(crate) seq: Option<u64>,
    /// Decode the bytes at --offset in this segment file.
    #[arg(long, value_name = "NAME")]
    pub(crate) segment: Option<String>,
    /// Offset of the batch in the segment file, such as 8192 or 8KiB.
    #[arg(long, value_name = "BYTE", requires = "segment", default_value_t = 0,
          value_parser = parse_bytes)]
    pub(crate) offset: u64,
    /// Show each damaged location, its likely cause, and the valid batches around it.
    #[arg(long)]
    pub(crate) damage: bool,
    /// Show record sizes, batch sizes and throughput over time.
    #[arg(long)]
    pub(crate) stats: bool,
    /// Print the result as one JSON object.
    #[arg(long)]
    pub(crate) json: bool,
    /// The shard; required if the directory holds several.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) shard: u16,
}

pub(crate) fn run(args: &InspectArgs) -> Result<ExitCode, Failure> {
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.shard));
    require_log(&dir, shard)?;
    let batch = match (args.seq, &args.segment) {
        (Some(seq), _) => Batch::of_record(&dir, shard, seq)?,
        (None, Some(name)) => Batch::read(&dir, shard, dir.join(name), args.offset)?,
        (None, None) if args.damage => return damage::show(&dir, shard, args.json),
        (None, None) => return workload::show(&dir, shard, args.json),
    };
    warn_if_cached(batch.has_read_cache);
    match args.json {
        true => print(fields::to_json(&batch))?,
        false => print(fields::Page(&batch))?,
    }
    Ok(ExitCode::SUCCESS)
}
