//! Kills the leader under load, fails over, and restores a backup and the archive, in each round.
//!
//! `RINGWAL_BANK_ROUNDS` sets the least number of rounds, and `RINGWAL_BANK_SEED` the seed. The
//! seed chooses the commands and the moments of the kills, but not the schedule of the processes.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringwal::{Log, Seq};
use ringwal_archive::object_store::local::LocalFileSystem;
use ringwal_archive::{Archive, Archiver};
use support::rng::Rng;
use tokio::runtime::Runtime;

use crate::ledger::{CLIENTS, Ledger, Load, Shown};
use crate::pair::{Pair, Return, back_up};
use crate::process::{Leader, PATIENCE};
use crate::records::{self, Records};

/// Each snapshot has about six chunks, and the next is due after as many bytes of commands.
const OPTIONS: &str = "--segment-bytes 32768 --snapshot-after-bytes 1 --confirm-millis 50";
const ACCOUNTS: usize = 600;

/// The rounds that are added until [`Figures::has_every_case`].
const EXTRA_ROUNDS_MAX: u64 = 100;

/// What happens in a round, besides the failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Twist {
    None,
    /// The standby is killed and started again.
    StandbyRestarts,
    /// The leader is killed and started again, and the standby must reconnect.
    LeaderRestarts,
    /// The standby is killed at the same moment.
    BothDie,
    /// The leader outlives the standby, and logs commands that it cannot confirm.
    StandbyDiesFirst,
    /// The new leader works alone for a while, and frees records that the old one lacks.
    LateReturn,
    /// The standby loses its disk. The leader drops it, works alone, and names a new one.
    StandbyIsReplaced,
}

const TWISTS: [Twist; 7] = [
    Twist::None,
    Twist::StandbyRestarts,
    Twist::LeaderRestarts,
    Twist::BothDie,
    Twist::StandbyDiesFirst,
    Twist::LateReturn,
    Twist::StandbyIsReplaced,
];

#[derive(Debug, Default)]
struct Figures {
    failovers: u64,
    killed_inside_a_snapshot: u64,
    promoted_inside_a_snapshot: u64,
    restored_inside_a_snapshot: u64,
    unknown_and_applied: u64,
    unknown_and_not_applied: u64,
    only_demoted: u64,
    rewound: u64,
    new_after_a_gap: u64,
    new_after_a_refused_rewind: u64,
    archive_take_overs: u64,
}

impl Figures {
    /// Whether the kills have hit the cases that the test is about.
    fn has_every_case(&self) -> bool {
        let new_replicas = self.new_after_a_gap + self.new_after_a_refused_rewind;
        let snapshots = [self.killed_inside_a_snapshot, self.promoted_inside_a_snapshot];
        let retries = [self.unknown_and_applied, self.unknown_and_not_applied];
        ![snapshots, retries, [self.rewound, new_replicas]].as_flattened().contains(&0)
    }
}

struct Run {
    pair: Pair,
    ledger: Arc<Ledger>,
    archive: Archive,
    runtime: Runtime,
    rng: Rng,
    figures: Figures,
}

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().expect(name))
}

// Checks promise 31.
#[test]
fn no_failover_or_restore_loses_a_confirmed_command_or_applies_one_twice() {
    let rounds = variable("RINGWAL_BANK_ROUNDS", TWISTS.len() as u64);
    let seed = variable("RINGWAL_BANK_SEED", 1);
    println!("RINGWAL_BANK_ROUNDS={rounds} RINGWAL_BANK_SEED={seed}");
    let store = tempfile::tempdir().unwrap();
    let files = LocalFileSystem::new_with_prefix(store.path()).unwrap().with_fsync(true);
    let pair = Pair::start(OPTIONS, Duration::ZERO);
    let mut run = Run {
        ledger: Ledger::open(pair.leader(), ACCOUNTS, seed),
        pair,
        archive: Archive::new(Arc::new(files), "bank"),
        runtime: Runtime::new().unwrap(),
        rng: Rng::new(seed),
        figures: Figures::default(),
    };
    for (round, twist) in (1..=rounds + EXTRA_ROUNDS_MAX).zip(TWISTS.into_iter().cycle()) {
        let needed = run.round(twist);
        println!("round {round}: twist {twist:?}, old leader {needed:?}");
        if round >= rounds && run.figures.has_every_case() {
            break;
        }
    }
    run.report();
    assert!(run.figures.has_every_case());
}

impl Run {
    /// Begins and ends with a leader, a standby that has caught up, and no load.
    fn round(&mut self, twist: Twist) -> Return {
        let archiver = self.start_archiver();
        let started_seq = records::last_seq(&self.pair.leader_dir);
        let mut load = self.ledger.load(self.pair.leader());
        self.work(&load);

        let copies = tempfile::tempdir().unwrap();
        let backup = copies.path().join("backup");
        let in_backup = self.ledger.shown();
        back_up(&self.pair.leader_dir, &backup);
        let in_archive = self.ledger.shown();
        self.block_on(archiver.wait_archived(records::last_seq(&self.pair.leader_dir))).unwrap();

        load = self.disturb(twist, load);
        // Only about one in four random moments is inside a snapshot, which is too few for a short
        // run.
        if self.rng.percent(50) {
            records::wait_for_first_chunk(&self.pair.leader_dir);
        }
        self.kill_leader(load);
        drop(archiver);
        self.pair.promote();
        let is_inside = |dir| u64::from(Records::of(dir).unfinished_seq > started_seq);
        self.figures.failovers += 1;
        self.figures.killed_inside_a_snapshot += is_inside(&self.pair.standby_dir);
        self.figures.promoted_inside_a_snapshot += is_inside(&self.pair.leader_dir);

        // The copies may have commands that the failover undoes, and that their clients' retries
        // give another outcome. So they are audited before the clients continue.
        let restored = copies.path().join("restored");
        let plan = self.block_on(self.archive.restore().plan()).unwrap();
        self.block_on(plan.run(&restored, |_, _| {})).unwrap();
        self.audit_copy(&backup, in_backup, started_seq);
        self.audit_copy(&restored, in_archive, started_seq);

        let needed = self.resume(twist);
        *match needed {
            Return::Demoted => &mut self.figures.only_demoted,
            Return::Rewound => &mut self.figures.rewound,
            Return::NewAfterGap => &mut self.figures.new_after_a_gap,
            Return::NewAfterRefusedRewind => &mut self.figures.new_after_a_refused_rewind,
        } += 1;
        needed
    }

    /// Runs until the moment at which the leader is to be killed.
    fn disturb(&mut self, twist: Twist, mut load: Load) -> Load {
        self.work(&load);
        match twist {
            Twist::None | Twist::LateReturn => {}
            Twist::StandbyRestarts => {
                self.pair.kill_standby();
                self.pair.start_standby().unwrap();
                self.work(&load);
            }
            Twist::LeaderRestarts => {
                self.kill_leader(load);
                self.pair.start_leader("");
                self.audit();
                load = self.ledger.load(self.pair.leader());
                self.work(&load);
            }
            Twist::StandbyIsReplaced => {
                self.pair.kill_standby();
                std::fs::remove_dir_all(&self.pair.standby_dir).unwrap();
                load.wait(&self.ledger.unconfirmed, 1, || self.pair.assert_running());
                let mut operator = self.pair.leader().connect();
                assert_eq!(operator.ask("standby off"), "ok a failover can lose commands");
                self.work(&load);
                self.pair.replace_standby();
                assert_eq!(operator.ask("standby on"), "ok a failover is safe");
                // The promise holds from this very moment.
                self.pair.kill_standby();
            }
            Twist::BothDie => self.pair.kill_standby(),
            Twist::StandbyDiesFirst => {
                self.pair.kill_standby();
                let replies = self.rng.between(1, 20 * CLIENTS as u64);
                load.wait(&self.ledger.unconfirmed, replies, || self.pair.assert_running());
            }
        }
        load
    }

    /// Starts the promoted standby, and brings the old leader back.
    fn resume(&mut self, twist: Twist) -> Return {
        if twist != Twist::LateReturn {
            self.pair.start_leader("");
            let needed = self.pair.bring_back();
            self.audit();
            return needed;
        }
        self.pair.start_leader("--alone");
        self.audit();
        let archiver = self.start_archiver();
        let load = self.ledger.load(self.pair.leader());
        self.work(&load);
        self.block_on(archiver.wait_archived(records::last_seq(&self.pair.leader_dir))).unwrap();
        self.work(&load);
        let needed = self.pair.bring_back();
        self.kill_leader(load);
        self.pair.start_leader("");
        self.audit();
        needed
    }

    /// Waits for a random number of confirmed commands.
    fn work(&mut self, load: &Load) {
        let commands = self.rng.between(50, 300);
        load.wait(&self.ledger.confirmed, commands, || self.pair.assert_running());
    }

    fn kill_leader(&mut self, load: Load) {
        self.pair.take_leader().kill();
        load.join();
    }

    fn audit(&mut self) {
        let unknown = self.ledger.audit(self.pair.leader(), self.ledger.shown());
        self.figures.unknown_and_applied += unknown.applied;
        self.figures.unknown_and_not_applied += unknown.not_applied;
    }

    fn audit_copy(&mut self, dir: &Path, shown: Shown, started_seq: Seq) {
        let is_inside = Records::of(dir).unfinished_seq > started_seq;
        self.figures.restored_inside_a_snapshot += u64::from(is_inside);
        self.ledger.audit(&Leader::start(dir, "--alone").unwrap(), shown);
    }

    /// Archives the leader's log from this process, as `ringwal-archive run` would.
    fn start_archiver(&mut self) -> Archiver {
        let consumers = Log::builder(&self.pair.leader_dir).consumers();
        let interval = Duration::from_millis(20);
        let builder = || self.archive.archiver(consumers.clone()).interval(interval);
        match self.block_on(builder().start()) {
            // The archive has records that the standby had not received.
            Err(ringwal_archive::Error::Diverged { .. }) => {
                self.figures.archive_take_overs += 1;
                self.block_on(builder().take_over(true).start()).unwrap()
            }
            started => started.unwrap(),
        }
    }

    fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(async { tokio::time::timeout(PATIENCE, future).await.unwrap() })
    }

    fn report(&mut self) {
        self.pair.take_leader().kill();
        let Records { last_seq, commands, chunks, .. } = Records::of(&self.pair.leader_dir);
        // Every record that is not a command is a chunk or an end.
        let snapshots = (last_seq.get() - commands) / (chunks + 1);
        println!(
            "{} confirmed commands, {} unconfirmed attempts, {} reads, about {snapshots} snapshots \
             of {chunks} chunks\n{:#?}",
            self.ledger.confirmed.load(SeqCst),
            self.ledger.unconfirmed.load(SeqCst),
            self.ledger.reads.load(SeqCst),
            self.figures,
        );
        assert!(chunks >= 3);
    }
}
