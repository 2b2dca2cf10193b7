//! The engine options, and their conversion to a [`Builder`].
//!
//! Omitted options keep the engine's defaults. The engine checks the ranges.

use std::time::Duration;

use clap::ValueEnum;
use ringwal::cli_support::parse::{MICROSECOND, parse_bytes, parse_size, parse_whole};
use ringwal::io::Strategy;
use ringwal::replication::ShardId;
use ringwal::{BackendKind, Blocks, Builder, Durability, Log, RecoveryPolicy};

use crate::options::consumer_limits::{Limit, parse_idle};

/// The engine options, for the commands that open a log for writing.
#[derive(Debug, Default, clap::Args)]
#[command(
    next_help_heading = "Engine options (K, KB and KiB all mean 1024 bytes; likewise M and G)"
)]
pub(crate) struct EngineArgs {
    /// The I/O backend. auto uses io_uring where it is available.
    #[arg(long, value_enum, default_value_t = BackendArg::Auto)]
    backend: BackendArg,
    /// How a batch is written and synced. A log whose durability is written ignores this and syncs
    /// separately, unless it has --direct-io true.
    #[arg(long, value_enum, default_value_t = StrategyArg::Auto)]
    strategy: StrategyArg,
    /// Open the log without reading its sealed segments. They are verified when they are read.
    #[arg(long)]
    fast_open: bool,
    /// Maximum number of writes in flight; unless it is given, batches may share one [default: 4].
    #[arg(long, value_name = "N")]
    depth: Option<usize>,
    /// Segment size [default: 32MiB].
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    segment_bytes: Option<u64>,
    /// Size of the first segment after the log is opened [default: 256KiB].
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    first_segment_bytes: Option<u64>,
    /// Number of segments to prepare ahead of the active one [default: 1].
    #[arg(long, value_name = "N")]
    spare_segments: Option<usize>,
    /// Maximum number of truncated segments to keep for reuse; unless it or --segment-bytes is
    /// given, a busy log raises it up to 32 [default: 2].
    #[arg(long, value_name = "N")]
    recycle_segments: Option<usize>,
    /// Maximum batch size [default: 1MiB].
    #[arg(long, value_name = "BYTES", value_parser = parse_size)]
    batch_bytes: Option<usize>,
    /// Maximum number of records in a batch [default: 65536].
    #[arg(long, value_name = "N")]
    batch_records: Option<usize>,
    /// Commit delay: how long a batch waits for more records, in microseconds or with a unit, as in
    /// 2ms [default: 0].
    #[arg(long, value_name = "MICROS",
          value_parser = |text: &str| parse_whole(text, MICROSECOND, 0..=u64::MAX))]
    batch_delay_us: Option<u64>,
    /// Adaptive group commit: delay a small batch by up to one sync latency for appenders that are
    /// expected to append again [default: true].
    #[arg(long, value_name = "BOOL", action = clap::ArgAction::Set)]
    gather: Option<bool>,
    /// Let a blocking appender write and sync a batch itself when no write is in flight. With
    /// false, the ring thread commits every batch [default: true].
    #[arg(long, value_name = "BOOL", action = clap::ArgAction::Set)]
    inline: Option<bool>,
    /// Let io_uring commit on the CPU that gets the disk's completions, if the disk is fast and
    /// there is only one such CPU [default: true].
    #[arg(long, value_name = "BOOL", action = clap::ArgAction::Set)]
    auto_pin: Option<bool>,
    /// Pin the ring thread and its kernel workers to this CPU instead, on Linux.
    #[arg(long, value_name = "CPU")]
    ring_cpu: Option<usize>,
    /// Queue capacity. Appends wait when unwritten batches use this much memory [default: 16MiB].
    #[arg(long, value_name = "BYTES", value_parser = parse_size)]
    queue_bytes: Option<usize>,
    /// Maximum record size [default: 64MiB].
    #[arg(long, value_name = "BYTES", value_parser = parse_size)]
    record_bytes_max: Option<usize>,
    /// When a record is acknowledged. written also selects the page cache, and a format in which
    /// batches share blocks, unless --direct-io is true.
    #[arg(long, value_enum, default_value_t = DurabilityArg::Synced)]
    durability: DurabilityArg,
    /// How long a record at written or queued durability waits for a background sync, or none
    /// [default: 200ms].
    #[arg(long, value_name = "DURATION|none", value_parser = parse_idle)]
    sync_after: Option<Limit<Duration>>,
    /// Bypass the page cache, on Linux and where the file system allows it. Unless this option is
    /// given, a log uses the cache if its durability is written, and on a slow disk while another
    /// process follows it. Avoid false on XFS with Linux 5.18 to 6.5, which can rewrite durable
    /// blocks [default: true].
    #[arg(long, value_name = "BOOL", action = clap::ArgAction::Set)]
    direct_io: Option<bool>,
    /// How disk space for a segment is allocated before it is used.
    #[arg(long, value_enum, default_value_t = PreallocateArg::Auto)]
    preallocate: PreallocateArg,
    /// The shard; required if the directory holds several.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) shard: u16,
    /// How to handle a damaged tail. strict refuses to open the log; tolerate-tail discards the
    /// tail and reports the loss, unless it may be the only copy of older data.
    #[arg(long, value_enum, default_value_t = RecoveryArg::Strict)]
    recovery: RecoveryArg,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(crate) enum BackendArg {
    #[default]
    Auto,
    Uring,
    Std,
}

impl BackendArg {
    pub(crate) fn kind(self) -> BackendKind {
        match self {
            BackendArg::Auto => BackendKind::Auto,
            BackendArg::Uring => BackendKind::Uring,
            BackendArg::Std => BackendKind::Std,
        }
    }

    /// The name on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            BackendArg::Auto => "auto",
            BackendArg::Uring => "uring",
            BackendArg::Std => "std",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum StrategyArg {
    /// linked, unless write-then-sync is clearly faster when measured at open.
    #[default]
    Auto,
    /// A write linked to an fdatasync.
    Linked,
    /// A single write that also syncs.
    Dsync,
    /// A write, then an fdatasync.
    WriteThenSync,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum DurabilityArg {
    /// After the sync. The record survives power loss.
    #[default]
    Synced,
    /// After the write. The record survives a crash of the process.
    Written,
    /// As soon as it is queued. Any crash may lose the record.
    Queued,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum PreallocateArg {
    /// reserve, or never on copy-on-write file systems.
    #[default]
    Auto,
    /// Fill the segment with zeros.
    Always,
    /// Reserve the space without writing it.
    Reserve,
    /// Allocate space as records are written.
    Never,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum RecoveryArg {
    #[default]
    Strict,
    TolerateTail,
}

impl EngineArgs {
    /// Whether an acknowledged record has been written.
    pub(crate) fn is_written(&self) -> bool {
        !matches!(self.durability, DurabilityArg::Queued)
    }

    pub(crate) fn tolerates_damage(&self) -> bool {
        !matches!(self.recovery, RecoveryArg::Strict)
    }

    /// Whether an acknowledged record survives power loss.
    pub(crate) fn is_synced(&self) -> bool {
        matches!(self.durability, DurabilityArg::Synced)
    }

    /// The maximum size of a record.
    pub(crate) fn record_bytes_max(&self) -> usize {
        self.record_bytes_max.unwrap_or(RECORD_BYTES_MAX)
    }

    /// The segment size, if the user set one.
    pub(crate) fn segment_bytes(&self) -> Option<u64> {
        self.segment_bytes
    }

    /// The segment size and the number of spare segments.
    pub(crate) fn segments(&self) -> (u64, usize) {
        (self.segment_bytes.unwrap_or(SEGMENT_BYTES), self.spare_segments.unwrap_or(SPARE_SEGMENTS))
    }

    /// Returns a builder whose first segment has the full size. Unless --preallocate says
    /// otherwise, segments are zero-filled first, to resemble a log that recycles its segments.
    pub(crate) fn prepared(&self, dir: &std::path::Path, (bytes, spares): (u64, usize)) -> Builder {
        let builder = self
            .builder(dir)
            .segment_bytes(bytes)
            .first_segment_bytes(bytes)
            .spare_segments(spares);
        match self.preallocate {
            PreallocateArg::Auto => builder.preallocate(Some(Blocks::Written)),
            _ => builder,
        }
    }

    pub(crate) fn builder(&self, dir: &std::path::Path) -> Builder {
        let mut builder = Log::builder(dir)
            .backend(self.backend.kind())
            .strategy(match self.strategy {
                StrategyArg::Auto => None,
                StrategyArg::Linked => Some(Strategy::LinkedFsync),
                StrategyArg::Dsync => Some(Strategy::Dsync),
                StrategyArg::WriteThenSync => Some(Strategy::WriteThenSync),
            })
            .durability(match self.durability {
                DurabilityArg::Synced => Durability::Synced,
                DurabilityArg::Written => Durability::Written,
                DurabilityArg::Queued => Durability::Queued,
            })
            .recovery(match self.recovery {
                RecoveryArg::Strict => RecoveryPolicy::Strict,
                RecoveryArg::TolerateTail => RecoveryPolicy::TolerateTail,
            })
            .preallocate(match self.preallocate {
                PreallocateArg::Auto => None,
                PreallocateArg::Always => Some(Blocks::Written),
                PreallocateArg::Reserve => Some(Blocks::Reserved),
                PreallocateArg::Never => Some(Blocks::AsTheyCome),
            })
            .ring_cpu(self.ring_cpu)
            .fast_open(self.fast_open)
            .shard(ShardId::new(self.shard));
        builder = given(builder, self.depth, Builder::queue_depth);
        builder = given(builder, self.segment_bytes, Builder::segment_bytes);
        builder = given(builder, self.first_segment_bytes, Builder::first_segment_bytes);
        builder = given(builder, self.spare_segments, Builder::spare_segments);
        builder = given(builder, self.recycle_segments, Builder::recycle_segments);
        builder = given(builder, self.batch_bytes, Builder::batch_bytes);
        builder = given(builder, self.batch_records, Builder::batch_records);
        let batch_delay = self.batch_delay_us.map(Duration::from_micros);
        builder = given(builder, batch_delay, Builder::batch_delay);
        builder = given(builder, self.sync_after.map(|it| it.0), Builder::sync_after);
        builder = given(builder, self.gather, Builder::gather);
        builder = given(builder, self.inline, Builder::inline);
        builder = given(builder, self.auto_pin, Builder::auto_pin);
        builder = given(builder, self.queue_bytes, Builder::queue_bytes);
        builder = given(builder, self.record_bytes_max, Builder::record_bytes_max);
        given(builder, self.direct_io, Builder::direct_io)
    }
}

/// Applies `value` if it is set, and otherwise keeps the engine's default.
fn given<T>(builder: Builder, value: Option<T>, set: fn(Builder, T) -> Builder) -> Builder {
    match value {
        Some(value) => set(builder, value),
        None => builder,
    }
}

/// The engine's defaults.
const SPARE_SEGMENTS: usize = 1;
const SEGMENT_BYTES: u64 = 32 << 20;
const RECORD_BYTES_MAX: usize = 64 << 20;

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    use clap::{CommandFactory, Parser};

    /// The engine options without the rest of a command line.
    #[derive(Debug, Parser)]
    struct EngineOnly {
        #[command(flatten)]
        engine: EngineArgs,
    }

    pub(crate) fn parse(args: &[&str]) -> EngineArgs {
        EngineOnly::try_parse_from([&["engine"], args].concat()).unwrap().engine
    }

    #[test]
    fn the_defaults_in_the_help_are_the_engines() {
        let builder = |args: &[&str]| format!("{:?}", parse(args).builder("log".as_ref()));
        let command = EngineOnly::command();
        let takes_value = command.get_arguments().filter(|arg| arg.get_action().takes_values());
        // No value of these selects the default, which adapts to the load or the durability.
        let adaptive =
            ["depth", "direct-io", "ring-cpu", "segment-bytes", "recycle-segments"].map(Some);
        let takes_value = takes_value.filter(|arg| !adaptive.contains(&arg.get_long()));
        for arg in takes_value.filter(|arg| arg.get_default_values().is_empty()) {
            let (flag, help) = (arg.get_long().unwrap(), arg.get_help().unwrap().to_string());
            let (_, default) = help.trim_end_matches(']').split_once("[default: ").expect(flag);
            assert_eq!(builder(&[&format!("--{flag}"), default]), builder(&[]), "{flag}");
        }
    }

    #[test]
    fn the_defaults_are_those_of_a_command_line_without_options() {
        assert_eq!(format!("{:?}", EngineArgs::default()), format!("{:?}", parse(&[])));
    }
}
