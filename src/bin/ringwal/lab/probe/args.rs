//! The options of `ringwal probe`.

use std::path::PathBuf;
use std::time::Duration;

use crate::options::parse::parse_secs;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  ringwal probe /var/lib/myservice --html probe.html\n\n\
It writes up to 512 MiB to a directory of its own in DIR, and removes it at the end, also after \
SIGINT and SIGTERM. Nothing else is touched. Run it while the machine has its usual load: other \
programs count in the result as they will count in yours. Times are in microseconds. `late` is the \
share of the time in which a write had been waiting for more than 10 ms. The verdict names the \
limits that it judges by, and where they come from.")]
pub(crate) struct ProbeArgs {
    /// The directory that a log would be in, or any other on the same file system.
    pub(crate) dir: PathBuf,
    /// About how long it takes, in seconds.
    #[arg(long, value_name = "S", default_value = "20", value_parser = parse_secs)]
    pub(crate) secs: Duration,
    /// Print the result as one JSON object instead.
    #[arg(long)]
    pub(crate) json: bool,
    /// Write the result to this file as well, as a page for a browser.
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
}
