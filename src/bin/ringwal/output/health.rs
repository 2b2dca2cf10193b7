//! What `stat` and `consumers` show of a log's health: its space, and what its consumers are doing.
//!
//! A look that fails gives a warning and the value "unknown". It never changes the exit code.

use std::path::{Path, PathBuf};
use std::time::Duration;

use indicatif::{BinaryBytes, HumanDuration};
use ringwal::cli_support::{Activity, DiskSpace};
use ringwal::replication::ShardId;
use ringwal::{Error, Log};
use serde_json::{Value, json};

use crate::output::advice::log_arguments;
use crate::output::consumers::status_of;
use crate::output::stdio::say_also;
use crate::util::text::count;

/// By default, everything is unknown.
#[derive(Default)]
pub(crate) struct Health {
    pub(crate) disk: DiskSpace,
    /// `None` if they cannot be listed.
    pub(crate) consumers: Option<Vec<Consumer>>,
    pub(crate) of_leader: Option<Vec<Consumer>>,
}

#[derive(Clone, Default)]
pub(crate) struct Consumer {
    pub(crate) activity: Activity,
    /// The process that has it open, if the system shows that.
    pid: Option<u32>,
}

impl Health {
    pub(crate) fn of(dir: &Path, shard: ShardId, is_replica: bool) -> Health {
        let log = Log::builder(dir).shard(shard);
        let consumers = log.clone().consumers();
        let of_leader = if is_replica { consumers.activity_of_leader() } else { Ok(Vec::new()) };
        let disk = or_warn(log.disk_space(), "the disk's space").unwrap_or_default();
        // Damage has its own reports.
        if let Some(error @ Error::Io { .. }) = &disk.failure {
            say_also(format_args!("ringwal: warning: cannot show what the log can free: {error}"));
        }
        Health {
            disk,
            consumers: or_warn(consumers.activity(), "the consumers").map(with_holders),
            of_leader: or_warn(of_leader, "the leader's consumers")
                .map(|all| all.into_iter().map(|it| Consumer::new(it, None)).collect()),
        }
    }

    pub(crate) fn show_disk(&self) -> String {
        let Some(free_bytes) = self.disk.free_bytes else { return "unknown".to_owned() };
        let next = match self.disk.next_segment_fits {
            Some(true) => "the next segment fits",
            Some(false) if self.disk.spool.is_some_and(|it| it.is_full == Some(true)) => {
                "the next segment does not fit in the spool's limit"
            }
            Some(false) => "the next segment does not fit, see \"Full disks\" in the manual",
            None => "it is unknown whether the next segment fits",
        };
        let inodes = if self.disk.lacks_inodes { ", but no inode" } else { "" };
        format!("{} free{inodes}; {next}", BinaryBytes(free_bytes))
    }

    /// `None` unless the log is a spool.
    pub(crate) fn show_spool(&self) -> Option<String> {
        let spool = self.disk.spool?;
        let [used, limit] = [spool.used_bytes, spool.limit_bytes]
            .map(|bytes| bytes.map_or("unknown".to_owned(), |it| BinaryBytes(it).to_string()));
        let state = match spool.is_full {
            Some(true) => "full, so it refuses appends that need a new segment",
            Some(false) => "not full",
            None => "unknown whether full",
        };
        Some(format!("limit {limit}, in use {used}; {state}"))
    }

    /// What a truncation of the log in `dir` can free, if anything, and the command.
    pub(crate) fn show_freeable(&self, dir: &Path) -> Option<String> {
        let freeable = self.disk.freeable.filter(|it| it.segments > 0)?;
        let (segments, bytes) = (count(freeable.segments as u64, "segment"), freeable.bytes);
        let amount = format!("{segments}, {}", BinaryBytes(bytes));
        let command =
            format!("ringwal truncate {} --before {}", log_arguments(dir), freeable.first_kept);
        Some(if freeable.is_beyond_checkpoint {
            format!(
                "{amount}, committed by every consumer; the writer frees them as it needs space; \
                 unless your service replays them, you can also run this while it is stopped: \
                 {command} --beyond-checkpoint"
            )
        } else {
            format!("{amount}, covered by the checkpoint; run: {command}")
        })
    }

    /// Adds the fields of the log's space to a JSON object.
    pub(crate) fn add_disk_to(&self, object: &mut Value) {
        object["free_bytes"] = json!(self.disk.free_bytes);
        object["next_segment_fits"] = json!(self.disk.next_segment_fits);
        object["freeable_bytes"] = json!(self.disk.freeable.map(|it| it.bytes));
        object["spool"] = json!(self.disk.spool.map(|it| {
            json!({
                "limit_bytes": it.limit_bytes,
                "used_bytes": it.used_bytes,
                "full": it.is_full,
            })
        }));
    }
}

impl Consumer {
    fn new(mut activity: Activity, pid: Option<u32>) -> Consumer {
        // Damage has its own reports: the status in `consumers`, and `verify`.
        if let Some(error @ Error::Io { .. }) = &activity.failure {
            say_also(format_args!("ringwal: warning: consumer {}: {error}", activity.name));
        }
        if pid.is_some() {
            // Its owner may be unable to show itself, as on NFS or in a sandbox.
            activity.is_open = Some(true);
        }
        Consumer { activity, pid }
    }

    pub(crate) fn status(&self, is_of_leader: bool) -> Option<&'static str> {
        self.activity.info.as_ref().map(|info| status_of(info, is_of_leader))
    }

    /// Its role, and whether it is open.
    pub(crate) fn show_owner(&self) -> String {
        let open = match (self.activity.is_open, self.pid) {
            (_, Some(pid)) => &format!("open in process {pid}"),
            (Some(true), None) => "open",
            (Some(false), None) => "not open",
            (None, None) => "unknown whether open",
        };
        format!("{}, {open}", self.activity.role.unwrap_or("unknown role"))
    }

    /// The age of its oldest unprocessed record, if that is known.
    pub(crate) fn show_lag(&self, is_of_leader: bool) -> Option<String> {
        Some(match self.activity.lag? {
            // The leader may have records that have not arrived here.
            Duration::ZERO if is_of_leader => "caught up with this replica".to_owned(),
            Duration::ZERO => "caught up".to_owned(),
            lag => format!("{:#} behind", HumanDuration(lag)),
        })
    }

    /// Adds its fields, apart from the name, to a JSON object.
    pub(crate) fn add_to(&self, object: &mut Value) {
        object["role"] = json!(self.activity.role);
        object["open"] = json!(self.activity.is_open);
        object["pid"] = json!(self.pid);
        object["lag_seconds"] = json!(self.activity.lag.map(|lag| lag.as_secs_f64()));
    }
}

fn or_warn<T>(look: ringwal::Result<T>, what: &str) -> Option<T> {
    look.inspect_err(|error| {
        say_also(format_args!("ringwal: warning: cannot show {what}: {error}"))
    })
    .ok()
}

fn with_holders(all: Vec<Activity>) -> Vec<Consumer> {
    let paths: Vec<PathBuf> = all.iter().map(|it| it.path.clone()).collect();
    #[cfg(target_os = "linux")]
    let pids = crate::util::lock_holder::holders(&paths);
    #[cfg(not(target_os = "linux"))]
    let pids = vec![None; paths.len()];
    all.into_iter().zip(pids).map(|(activity, pid)| Consumer::new(activity, pid)).collect()
}
