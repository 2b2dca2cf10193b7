//! A leader and a standby, on which the manual's commands run.
//!
//! Each host is a local disk, and `ssh` is taken out of the commands.

use std::io::BufRead;
use std::path::Path;
use std::process::Output;

use ringwal::replication::{Follower, ShardId, WalShipper};
use ringwal::{Kind, Log};

use crate::command::{Writer, assert_exit};
use crate::full_disk::fixtures::{Disk, Service, commands};

pub(super) const FAILOVER: &str = include_str!("../../../../docs/failover.md");

pub(super) struct Hosts {
    pub(super) kind: Kind,
    pub(super) db1: Disk,
    pub(super) db2: Disk,
}

impl Hosts {
    pub(super) fn new(root: &Path, kind: Kind) -> Hosts {
        Hosts { kind, db1: Disk::new(root), db2: Disk::new(root) }
    }

    pub(super) fn open(&self, disk: &Disk, shard: u16) -> Service {
        Service::open_shard(self.kind, &disk.0.join("orders"), ShardId::new(shard))
    }

    pub(super) fn catch_up(&self, service: &Service, shard: u16) {
        let replica = Log::builder(self.db2.0.join("orders")).shard(ShardId::new(shard)).replica();
        let mut follower = Follower::new(replica.unwrap(), "db2").unwrap();
        support::catch_up(&mut follower, &WalShipper::new(service.consumers())).unwrap();
    }

    /// Runs one command. A follower in the background is stopped at its first report.
    pub(super) fn run_line(&self, disk: &Disk, line: &str, shard: u16) -> Output {
        let mut line = line.replace("-o BatchMode=yes ", "");
        line = line.replace("/srv/orders", &format!("/srv/orders --shard {shard}"));
        for name in ["ship", "verify", "history"] {
            let remote = format!("ssh db1 ringwal {name} /srv");
            line = line.replace(&remote, &format!("ringwal {name} \"$DB1\""));
        }
        let mut command = disk.shell(line.trim_end_matches(" &"));
        command.env("DB1", &self.db1.0);
        if !line.ends_with(" &") {
            return command.output().unwrap();
        }
        let mut follower = Writer::spawn(command);
        if (&mut follower.stdout).lines().next().is_some() {
            follower.signal(libc::SIGTERM);
        }
        follower.child.wait_with_output().unwrap()
    }

    /// Runs the first block after `heading`, each command on the host that its comment names.
    pub(super) fn run<const COUNT: usize>(
        &self,
        page: &'static str,
        heading: &str,
        shard: u16,
    ) -> [Output; COUNT] {
        let mut disk = None;
        let mut outputs = Vec::new();
        for line in commands(page, heading) {
            if line.starts_with("# db1:") {
                disk = Some(&self.db1);
            } else if line.starts_with("# db2:") {
                disk = Some(&self.db2);
            } else {
                outputs.push(self.run_line(disk.unwrap(), line, shard));
            }
        }
        outputs.try_into().unwrap()
    }

    pub(super) fn follow_once(&self, shard: u16) -> Output {
        let line =
            "ringwal follow /srv/orders --name db2 --once -- ssh db1 ringwal ship /srv/orders";
        self.run_line(&self.db2, line, shard)
    }

    pub(super) fn promote(&self, shard: u16) -> Service {
        let [promoted] = self.run(FAILOVER, "Promote the standby", shard);
        assert_exit(&promoted, 0);
        self.open(&self.db2, shard)
    }

    /// Promotes a replica that may be behind, as the manual says for confirmed writes.
    pub(super) fn promote_with_loss(&self, shard: u16) -> Service {
        assert!(FAILOVER.contains("add `--max-loss any`"));
        let line = "ringwal promote /srv/orders --max-loss any";
        assert_exit(&self.run_line(&self.db2, line, shard), 0);
        self.open(&self.db2, shard)
    }
}

/// Runs the kinds at the same time, because each spends seconds waiting for `ship`.
pub(super) fn for_each_kind(kinds: &[Kind], check: impl Fn(Kind) + Copy + Send) {
    std::thread::scope(|scope| {
        for &kind in kinds {
            let thread = std::thread::Builder::new().name(kind.to_string());
            thread.spawn_scoped(scope, move || check(kind)).unwrap();
        }
    });
}
