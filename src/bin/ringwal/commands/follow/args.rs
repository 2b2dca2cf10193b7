//! The options of `ringwal follow`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use ringwal::cli_support::parse::parse_timeout;

/// `ringwal follow`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringwal follow /srv/standby --name standby -- ssh -o BatchMode=yes db1 ringwal ship /srv/log
  ringwal follow /backup/copy --name copy --once -- ringwal ship /srv/log
  ringwal follow /srv/standby --name standby --once --start-anew -- ssh db1 ringwal ship /srv/log
  ringwal follow /srv/standby --rewind-to 4711

COMMAND runs without a shell. If the connection is lost, the disk is full, or threads or \
descriptors run out, it runs again after 0.1 to 10 seconds. \
The position and the lag are printed when they change, at most once a second. Without a \
connection, the lag is unknown (null in JSON). SIGINT and SIGTERM stop the follower with exit \
code 0.

With --start-anew, a replica is replaced if it is damaged, has diverged, lacks records that the \
leader has freed, or is a copy of another log. The first contact with the leader decides that. \
Both replicas must fit on the disk. The new one confirms nothing until it has caught up and is in \
place. Give the option to a single run, and not to a service: it also replaces a sound replica if \
COMMAND reaches the wrong leader.

The replica can be read like any log. It can be written after `ringwal promote`.

ssh passes the remote part of COMMAND to a shell, so a remote path with spaces needs a second
pair of quotes. follow kills only its own child, so a script must exec its transport, or each
timeout leaves a process running.

The follower stops if COMMAND exits with 2, 126 or 127, the codes of a mistake. Once a connection
has worked, it retries instead, because a shell that cannot fork uses them too.

JSON fields: durable_seq, leader_seq, lag_records, leader_written_seq, complete. With
--rewind-to: durable_seq, removed.")]
pub(crate) struct FollowArgs {
    /// The replica's directory. For a new replica, it must be missing or empty.
    pub(super) dir: PathBuf,
    /// The follower's consumer on the leader. Each follower needs its own.
    #[arg(long, value_name = "NAME", required_unless_present = "rewind_to")]
    pub(super) name: Option<String>,
    /// Exit after catching up, and do not reconnect. Fails if the leader withholds records.
    #[arg(long)]
    pub(super) once: bool,
    /// If the replica cannot continue, make a new one, and move the old one to a subdirectory.
    #[arg(long)]
    pub(super) start_anew: bool,
    /// Remove the replica's records after SEQ, which must end a batch, and exit.
    #[arg(long, value_name = "SEQ", conflicts_with_all = ["command", "once", "start_anew"])]
    pub(crate) rewind_to: Option<u64>,
    /// Read only the last segment of the replica when opening it. Damage in the others is found
    /// when they are read, or by `ringwal verify`.
    #[arg(long)]
    pub(super) fast_open: bool,
    /// The longest time for one message, 1s to 24h. A bare number is in seconds.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_timeout)]
    pub(super) timeout: Duration,
    /// Print one JSON object per report.
    #[arg(long)]
    pub(super) json: bool,
    /// The shard; required if the directory holds several. Give `ship` the same one.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(super) shard: u16,
    /// Fail if the replica does not exist, instead of creating it.
    #[arg(long)]
    pub(super) must_exist: bool,
    /// The command that runs `ringwal ship`, and its arguments.
    #[arg(last = true, required_unless_present = "rewind_to")]
    pub(super) command: Vec<OsString>,
}
