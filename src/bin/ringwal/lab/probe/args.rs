//! The options of `ringwal probe`.

use std::path::PathBuf;
use std::time::Duration;

use ringwal::cli_support::parse::parse_secs;

use crate::lab::probe::verdict::Requirement;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  ringwal probe /var/lib/myservice --html probe.html\n\n\
The probe uses up to 512 MiB in a temporary directory in DIR, which it removes at the end, even \
after SIGINT or SIGTERM. It changes nothing else. Run it under the machine's usual load, because \
other programs affect a real log in the same way. The report states the latency limits behind each \
grade, and their source.")]
pub(crate) struct ProbeArgs {
    /// The log's directory, or any directory on the same file system.
    pub(crate) dir: PathBuf,
    /// Approximate duration, such as 20s or 2m; a bare number is in seconds.
    #[arg(long, value_name = "TIME", default_value = "20", value_parser = parse_secs)]
    pub(crate) secs: Duration,
    /// Print the report as one JSON object.
    #[arg(long)]
    pub(crate) json: bool,
    /// Also write an HTML report to this file.
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    /// After the report, exit 1 unless the disk has at least this grade. USE is raft, oltp or
    /// events, and GRADE is good or usable, as in raft=good. May be repeated.
    #[arg(long, value_name = "USE=GRADE", value_delimiter = ',', value_parser = Requirement::parse)]
    pub(crate) require: Vec<Requirement>,
}
