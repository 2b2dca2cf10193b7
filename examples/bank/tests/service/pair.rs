//! Two machines that swap roles, and an operator who does what the manual and the errors say.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringwal::Log;
use tempfile::TempDir;

use crate::link::Link;
use crate::process::{Leader, Process, run};

pub struct Pair {
    pub leader: Option<Leader>,
    pub standby: Option<Process>,
    pub leader_dir: PathBuf,
    pub standby_dir: PathBuf,
    pub link: Link,
    options: &'static str,
    _scratch: TempDir,
}

/// What the old leader needed to become the standby.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Return {
    Demoted,
    Rewound,
    NewAfterGap,
    NewAfterRefusedRewind,
}

impl Pair {
    /// A new bank whose leaders get `options`, with a standby behind a link of this `delay`.
    pub fn start(options: &'static str, delay: Duration) -> Pair {
        let scratch = tempfile::tempdir().unwrap();
        let mut pair = Pair {
            leader: None,
            standby: None,
            leader_dir: scratch.path().join("a"),
            standby_dir: scratch.path().join("b"),
            link: Link::new(delay),
            options,
            _scratch: scratch,
        };
        run("init", &pair.leader_dir, &[]).unwrap();
        pair.start_leader("");
        pair.start_standby().unwrap();
        pair
    }

    pub fn leader(&self) -> &Leader {
        self.leader.as_ref().unwrap()
    }

    pub fn start_leader(&mut self, more_options: &str) {
        let options = format!("{} {more_options}", self.options);
        let leader = Leader::start(&self.leader_dir, &options).unwrap();
        self.link.lead_to(Some(leader.standby_port));
        self.leader = Some(leader);
    }

    /// Returns the leader's process, for the caller to end.
    pub fn take_leader(&mut self) -> Process {
        self.link.lead_to(None);
        self.leader.take().unwrap().process
    }

    /// Starts the standby, and waits until it has caught up. The error is its message.
    pub fn start_standby(&mut self) -> Result<(), String> {
        let standby = Process::follow(&self.standby_dir, self.link.port);
        standby.line("caught up")?;
        self.standby = Some(standby);
        Ok(())
    }

    pub fn kill_standby(&mut self) {
        self.standby.take().into_iter().for_each(Process::kill);
    }

    /// Starts a new replica under the name of one that is lost.
    pub fn replace_standby(&mut self) {
        let consumers = Log::builder(&self.leader_dir).consumers();
        support::poll_until(|| !consumers.is_open("standby").unwrap());
        consumers.remove("standby").unwrap();
        self.start_standby().unwrap();
    }

    pub fn assert_running(&mut self) {
        self.leader.iter_mut().for_each(|leader| leader.process.assert_running());
        self.standby.iter_mut().for_each(Process::assert_running);
    }

    /// Stops and promotes the standby, once the leader has ended.
    pub fn promote(&mut self) {
        self.kill_standby();
        run("promote", &self.standby_dir, &[]).unwrap();
        std::mem::swap(&mut self.leader_dir, &mut self.standby_dir);
    }

    /// Makes the old leader the standby of the running one.
    pub fn bring_back(&mut self) -> Return {
        run("demote", &self.standby_dir, &[]).unwrap();
        let Err(mut error) = self.start_standby() else { return Return::Demoted };
        let mut needed = Return::NewAfterGap;
        if let Some((_, advice)) = error.split_once("and rewind it to record ") {
            let last_common = advice.split(';').next().unwrap();
            let kept = tempfile::tempdir().unwrap();
            back_up(&self.standby_dir, &kept.path().join("old"));
            error = match run("rewind", &self.standby_dir, &[last_common]) {
                Ok(()) => match self.start_standby() {
                    Ok(()) => return Return::Rewound,
                    Err(gap) => gap,
                },
                Err(refusal) => {
                    needed = Return::NewAfterRefusedRewind;
                    refusal
                }
            };
        }
        assert!(error.contains("start a new replica in an empty directory"), "{error}");
        fs::remove_dir_all(&self.standby_dir).unwrap();
        self.start_standby().unwrap();
        needed
    }
}

pub fn back_up(dir: &Path, target: &Path) {
    run("backup", dir, &[target.to_str().unwrap()]).unwrap();
}
