//! What `stat` and `consumers` show of a log's health: its disk, and what its consumers are doing.
//!
//! A look that fails gives a warning and the value "unknown". It never changes the exit code.

use std::path::{Path, PathBuf};
use std::time::Duration;

use indicatif::{BinaryBytes, HumanDuration};
use ringwal::cli_support::{Activity, DiskSpace};
use ringwal::replication::ShardId;
use ringwal::{Error, Log};
use serde_json::{Value, json};

use crate::output::stdio::say_also;

/// By default, everything is unknown.
#[derive(Default)]
pub(crate) struct Health {
    disk: DiskSpace,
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
        Health {
            disk: or_warn(log.disk_space(), "the disk's space").unwrap_or_default(),
            consumers: or_warn(consumers.activity(), "the consumers").map(with_holders),
            of_leader: or_warn(of_leader, "the leader's consumers")
                .map(|all| all.into_iter().map(|it| Consumer::new(it, None)).collect()),
        }
    }

    pub(crate) fn show_disk(&self) -> String {
        let Some(free_bytes) = self.disk.free_bytes else { return "unknown".to_owned() };
        let next = match self.disk.next_segment_fits {
            Some(true) => "the next segment fits",
            Some(false) => "the next segment does not fit, see \"Full disks\" in the manual",
            None => "it is unknown whether the next segment fits",
        };
        let inodes = if self.disk.lacks_inodes { ", but no inode" } else { "" };
        format!("{} free{inodes}; {next}", BinaryBytes(free_bytes))
    }

    /// Adds the fields of the disk to a JSON object.
    pub(crate) fn add_disk_to(&self, object: &mut Value) {
        object["free_bytes"] = json!(self.disk.free_bytes);
        object["next_segment_fits"] = json!(self.disk.next_segment_fits);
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
