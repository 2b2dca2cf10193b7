//! The options of `ringwal probe`.

use std::path::PathBuf;
use std::time::Duration;

use ringwal::cli_support::parse::parse_secs;

use crate::lab::probe::verdict::{Requirement, Use};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ringwal probe /var/lib/myservice --html probe.html
  ringwal probe /srv /var/lib --only raft\n\n\
The probe uses up to 512 MiB in a temporary directory in DIR, which it removes at the end, even \
after SIGINT or SIGTERM. It changes nothing else. Run it on an idle machine, because other \
programs distort the figures. The report states the latency limits behind each grade, and their \
source.

A prepared file has been written before, like the segments of the measured logs. Its syncs are \
usually faster than those of a preallocated file, whose blocks are only reserved, or a growing \
one.

etcd's job for fio (--rw=write --ioengine=sync --fdatasync=1 --bs=2300 --size=22m) corresponds \
to the row for a preallocated file, 2,300 bytes and write+fdatasync, at depth 1. A row times \
each write together with its sync, but etcd's limit and fio's sync percentiles refer to \
fdatasync alone. The report gives that time below the table, and in the JSON field sync.

Compare pg_test_fsync with the rows for a prepared file and 4,096 bytes, at depth 1. Its \
fdatasync on Linux and its fsync_writethrough on macOS are write+fdatasync, and its \
open_datasync is rwf-dsync. Expect a difference: it overwrites the same 8 KiB each time, whereas \
the probe moves through a file.")]
pub(crate) struct ProbeArgs {
    /// The log's directory, or any directory on the same file system. Several are measured one
    /// after another, and compared in a table.
    #[arg(value_name = "DIR", required = true)]
    pub(crate) dirs: Vec<PathBuf>,
    /// Grade only this use, and give it most of the time: raft, oltp or events.
    #[arg(long, value_name = "USE", value_parser = Use::parse)]
    pub(crate) only: Option<&'static Use>,
    /// Approximate duration for each directory, such as 20s or 2m; a bare number is in seconds.
    #[arg(long, value_name = "TIME", default_value = "20", value_parser = parse_secs)]
    pub(crate) secs: Duration,
    /// Print the report as a JSON object. With several directories, each object takes one line.
    #[arg(long)]
    pub(crate) json: bool,
    /// Also write an HTML report to this file.
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    /// After the report, exit 1 unless every disk has at least this grade. USE is raft, oltp or
    /// events, and GRADE is good or usable, as in raft=good. May be repeated.
    #[arg(long, value_name = "USE=GRADE", value_delimiter = ',', value_parser = Requirement::parse)]
    pub(crate) require: Vec<Requirement>,
}
