//! The options of `ringwal salvage`.

use std::path::PathBuf;

use clap::ArgGroup;

/// At least one of these options is required.
const WHAT: [&str; 3] = ["replace", "to", "dry_run"];

/// `ringwal salvage`.
#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("what").required(true).multiple(true).args(WHAT)), after_help = "\
Examples:
  ringwal salvage /srv/log --dry-run
  ringwal salvage /srv/log --replace --up-to-damage --max-loss 100
  ringwal salvage /srv/log --to /srv/log.saved

If a copy has the lost records, use `ringwal repair` instead.

salvage reads a closed, sound log once and any other several times, even with --dry-run. To write
the new log, it reads the intact records again, and then verifies the result.

--replace makes the new log inside DIR, and then moves the damaged one to a subdirectory, which it
names. It deletes nothing, and leaves other files and shards as they are. It refuses while a writer,
a follower or a consumer runs, and it refuses a replica. If it is interrupted, repeat it. The other
forms never change DIR.

Sequence numbers have no gaps, so records before a gap get higher numbers, which the report lists.
The consumers are kept, and move with their records. Damaged records that the last checkpoint covers
count as lost only if a consumer still needs them.

The new log has the same kind, checkpoint, label and vote, unless `state` is lost. In that case,
salvage may also bring back truncated records. If only the records' own bytes are damaged, it keeps
the other records of their batch, and warns that an atomic write may be saved in part. Other damage,
such as an unreadable block among small records, usually costs the whole batch.

A program does not replay the records up to its checkpoint, so --up-to-damage does not stop at
damage among those. It leaves out the damaged records and all earlier ones instead. With a
checkpoint at 500 and damage at 200 and 800, the new log has records 201 to 799. A consumer that
had not yet committed record 200 is then lost.

Each standby must then start anew, and each archive needs a new prefix. Keep the old ones, which may
have the lost records.

The exit code is 0 if nothing is lost, or if --replace has lost no more than a given --max-loss.
Otherwise it is 1, even if the new log was written.

JSON fields: records_saved, records_lost, saved (first_seq, last_seq, new_first_seq), lost
(first_seq, last_seq, after_nanos, before_nanos), streams_cut (stream, first_index,
missing_at_front, next_index, records_lost), streams_filled (stream, first_index, next_index),
stream_steps_lost (seq, stream, step, index), keys (seq, key or key_hex, effect), machine
(commands, snapshot_covers, commands_discarded, may_lack_commands), records_unidentified,
records_rescued, covered (as lost), checkpoint_seq, state_lost, bad_blocks, next_seq, written_to,
old_dir (with --replace, the subdirectory with the old files), corruption (as in verify).

In streams_cut, missing_at_front counts the lost indexes before first_index, and records_lost
counts the records dropped after a gap.")]
pub(crate) struct SalvageArgs {
    /// The log's directory. For an event log, the directory that contains `wal/`.
    pub(crate) dir: PathBuf,
    /// Put the new log in place of the damaged one.
    #[arg(long, conflicts_with = "to")]
    pub(crate) replace: bool,
    /// The directory of the new log, which must be missing or empty.
    #[arg(long, value_name = "NEWDIR")]
    pub(crate) to: Option<PathBuf>,
    /// Print the report and write nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Stop before the batch with the first lost record, and keep all sequence numbers. Use this if
    /// the service replays the log into its state and must not skip a change.
    #[arg(long)]
    pub(crate) up_to_damage: bool,
    /// Keep the records on both sides of a gap. A raw log that has lost records needs this or
    /// --up-to-damage with --replace.
    #[arg(long, conflicts_with = "up_to_damage")]
    pub(crate) skip_damage: bool,
    /// In a log of streams, write an empty record at each missing index. This keeps the intact
    /// records after a gap; by default a stream ends before its first gap.
    #[arg(long, conflicts_with = "up_to_damage")]
    pub(crate) fill_gaps: bool,
    /// Write nothing if more than N records are lost [default: no limit].
    #[arg(long, value_name = "N")]
    pub(crate) max_loss: Option<u64>,
    /// Print the report as one JSON object.
    #[arg(long)]
    pub(crate) json: bool,
    /// The shard; required if the directory holds several.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) shard: u16,
}
