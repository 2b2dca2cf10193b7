//! Random histories of three machines that change roles, with consumers, an archive and a standby.
//!
//! Everything runs on one thread. The model is a tree of all records, and an operator follows the
//! advice of every error. Each history enables only some kinds of [`Faults`], so that an error which
//! none of them explains is a failure too. A failure names the invariant that is broken:
//!
//! 1. Every log, replica and restore is part of one path of the tree, and has only durable records.
//! 2. A copy drops a record from its end only if `truncate_after` removed that very record, or the
//!    operator asked.
//! 3. `last_common` is never too high, and is exact unless a history was lost.
//! 4. A consumer gets every record of the surviving path, or an error that names it.
//! 5. A confirmed record is durable in that follower or archive, and neither accepts a source that
//!    it knows to be superseded.
//! 6. The lag is 0 only if the copy has every written record.
//! 7. The age limit frees no younger record, except by an eighth for each reboot or move after which
//!    the wall clock may be wrong. It keeps no record for ever.
//! 8. A copy that is within its limits, and whose source was only cut, needs no operator. Once the
//!    faults stop, every copy catches up.
//! 9. A replica, backup or restore of a state machine opens with the state after its last record,
//!    unless it is a replica that refuses promotion as incomplete.
//! 10. The archiver of a replica displaces no writer's. After a planned switchover, the archive
//!     continues without an operator, and a restore has the new leader's checkpoint.
//! 11. No copy continues from a salvage, nor a salvage from a copy of the old log, unless the
//!     salvage is a prefix of that log. Then a copy that is behind its end continues.
//! 12. A replica is reported as diverged from the archive only if each has records that the other
//!     lacks, and always if no cut has removed those of either.
//! 13. A backup, a salvage, a restore and a standby have their log's consumers, and a log that is
//!     replaced in its directory keeps its own. None of them misses a record that the copy has, nor
//!     does one of a replica. A damaged cursor stays so until it is reset, and the reset is kept.
//! 14. A sink that stores a bookmark has the effect of each record of the surviving path exactly
//!     once, unless an error says that the record is missed, or that its fate is unknown.
//! 15. Of a store or streams, a sink that skips copies counts exactly the writes, and one that
//!     applies them has the log's content, whenever it started.
//!
//! `RINGWAL_SIM_SEEDS=n` runs `n` histories, starting at seed `RINGWAL_SIM_FROM`. A single history
//! prints its steps.

// tree       the model
// machine    a disk and its role; reboots, and compares the disk with the model
// writing    what a writer does, and what happens to its files
// snapshots  a state machine, and the state of its copies
// streaming  streams, and the changes to them
// clocks     time, wrong wall clocks and the age limit
// following  followers, confirmations, promotion and demotion
// consuming  consumers, and a tail that stores its own position
// cursors    damaged cursors, and those that must survive a restore
// sinking    a sink that stores a bookmark
// mirroring  the sinks of a log that compacts
// archiving  archivers, with a concurrent pruner and packer
// standby    the replica that follows the archive
// restoring  restores, and what the archive promises about them
// replacing  the consumers of copies, and the commands that replace a log in its directory
// salvaging  salvages, and the copies of the old log
// switching  planned switchovers, with the same units on both machines

/// Prints a step of a history that is replayed.
macro_rules! note {
    ($world:expr, $($text:tt)*) => {
        if $world.is_verbose {
            println!($($text)*);
        }
    };
}

mod archiving;
mod clocks;
mod consuming;
mod cursors;
mod following;
mod machine;
mod mirroring;
mod replacing;
mod restoring;
mod salvaging;
mod sinking;
mod snapshots;
mod standby;
mod streaming;
mod switching;
mod tree;
mod writing;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use ringwal::Kind;
use ringwal::replication::ShardId;
use support::rng::Rng;

use archiving::Archiving;
use clocks::Time;
use consuming::Applications;
use machine::Machine;
use mirroring::Mirror;
use sinking::Sink;
use tree::Tree;
use writing::Image;

const SEEDS_DEFAULT: u64 = 240;
const STEPS: u64 = 60;
/// The machines before this one are leaders or followers. This one follows the archive.
const STANDBY: usize = 3;

/// What must happen in a default run, so that no invariant holds only because nothing tests it.
const EXPECTED: [Event; 34] = [
    Event::Confirmed,
    Event::ConfirmedLater,
    Event::Promoted,
    Event::Demoted,
    Event::Rejoined,
    Event::FollowedFollower,
    Event::Superseded,
    Event::Swept,
    Event::ClockSet,
    Event::Expired,
    Event::SnapshotLoaded,
    Event::ArchivedReplica,
    Event::ArchivedAfterWaiting,
    Event::ConsumedOnBoth,
    Event::SwitchedAfterRestore,
    Event::SalvagedLeader,
    Event::SalvagedReplica,
    Event::FollowedSalvage,
    Event::StartedAnew,
    Event::DivergedFromArchive,
    Event::ReplacedByBackup,
    Event::ReplacedBySalvage,
    Event::ReplacedFromArchive,
    Event::ReplacedReplica,
    Event::ResumedInCopy,
    Event::SinkPutBack,
    Event::SinkUndone,
    Event::SinkLost,
    Event::SinkRenumbered,
    Event::SinkUnmatchedByCut,
    Event::KeptDamage,
    Event::KeptReset,
    Event::HeldForReplica,
    Event::CommitProvedLoss,
];

/// An outcome that a run counts and prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    /// A wait for a follower succeeded at once.
    Confirmed,
    /// A waiting task was confirmed by a later acknowledgement.
    ConfirmedLater,
    Promoted,
    Demoted,
    /// A demoted log received an update without being wiped.
    Rejoined,
    /// A follower received an update from another follower.
    FollowedFollower,
    /// A follower or a standby refused a superseded source.
    Superseded,
    /// A follower or a standby could never have become complete.
    LateStart,
    /// An archive ended with entries that only a pack has.
    Swept,
    ClockSet,
    /// An age limit above zero freed records, and their ages were checked.
    Expired,
    /// A mirror had data that it had received only as a copy.
    MirroredCopy,
    /// A copy of a state machine that lacks the first records opened with the right state.
    SnapshotLoaded,
    /// A replica of a state machine refused promotion.
    SnapshotIncomplete,
    /// The archiver of a replica wrote a begin entry.
    ArchivedReplica,
    /// An archiver that had waited on a replica began after its promotion.
    ArchivedAfterWaiting,
    /// A replica that has the leader's cursor of a consumer used one of the same name.
    ConsumedOnBoth,
    /// The archive followed a switchover between two logs with different ids.
    SwitchedAfterRestore,
    SalvagedLeader,
    SalvagedReplica,
    /// A copy of the old log continued from a salvage that is a prefix of it.
    FollowedSalvage,
    /// The history continued from a salvage that the old copies had refused.
    StartedAnew,
    /// The status reported that a replica has other records than the archive.
    DivergedFromArchive,
    /// `ringwal restore` replaced a log that had a consumer.
    ReplacedByBackup,
    /// So did `ringwal salvage --replace`.
    ReplacedBySalvage,
    /// So did `ringwal-archive restore --replace`.
    ReplacedFromArchive,
    /// `--start-anew` replaced a replica that had a consumer of its own.
    ReplacedReplica,
    /// A consumer that had read records continued in a backup, a salvage or a restore.
    ResumedInCopy,
    /// The sink was restored from its own backup.
    SinkPutBack,
    /// The sink followed the advice of `Diverged`.
    SinkUndone,
    /// The sink continued without freed records.
    SinkLost,
    /// The sink continued after a record that a salvage had renumbered.
    SinkRenumbered,
    /// A cut reached the records of a salvage, so the sink got no point of undo.
    SinkUnmatchedByCut,
    /// A log with a damaged cursor was replaced by one that has that consumer.
    KeptDamage,
    /// So was a log whose damaged cursor had been reset.
    KeptReset,
    /// A restored log kept its records for the consumers of a replica.
    HeldForReplica,
    /// A log lacked a record that a consumer had committed in its present epoch.
    CommitProvedLoss,
}

type Counts = BTreeMap<Event, u64>;

/// What may go wrong in a history.
#[derive(Clone, Copy, Debug)]
struct Faults {
    /// The chance, in percent, that the power fails during or after a call.
    power: u64,
    /// Messages are lost, repeated and delayed.
    wire: bool,
    /// `truncate_after`.
    cuts: bool,
    /// Consumers exceed their limits, and `restart_at` skips records.
    limits: bool,
    /// Logs are damaged, copied, and replaced by older copies.
    losses: bool,
    /// With `losses`, logs and replicas are also salvaged.
    salvages: bool,
    /// Replicas are promoted, and the archive is fenced.
    failovers: bool,
    /// The file of a log's history is damaged.
    forgets: bool,
    /// Followers sometimes follow each other, so the leader's cursors do not cover them.
    chains: bool,
    /// Days pass, and wall clocks are set forwards and backwards.
    clocks: bool,
}

impl Faults {
    /// Whether two machines can have different records without a `truncate_after`.
    fn may_fork(self) -> bool {
        self.losses || self.failovers || self.forgets
    }

    /// Whether a log can lack the records that a copy needs next.
    fn may_leave_gaps(self) -> bool {
        self.limits || self.may_fork()
    }
}

struct World {
    rng: Rng,
    is_verbose: bool,
    faults: Faults,
    kind: Kind,
    /// The log frees records that no checkpoint covers.
    has_retention: bool,
    shard: ShardId,
    tree: Tree,
    machines: [Machine; STANDBY + 1],
    /// The machine that the operator regards as the leader. Any other writer is a stray.
    leader: usize,
    /// The records up to this one come from a salvage that may have renumbered them.
    salvaged_seq: u64,
    /// Backups and file copies.
    images: Vec<Image>,
    applications: Applications,
    sink: Sink,
    mirror: Mirror,
    archiving: Archiving,
    time: Time,
    counts: Counts,
}

impl World {
    /// `mirrored` is a kind of log that compacts, which then has the sinks of `mirroring`.
    fn new(seed: u64, is_verbose: bool, mirrored: Option<Kind>) -> World {
        let mut rng = Rng::new(seed);
        let faults = Faults {
            power: rng.pick(&[0, 3, 10]),
            wire: rng.percent(50),
            cuts: rng.percent(80),
            limits: rng.percent(35),
            losses: rng.percent(50),
            salvages: rng.percent(50),
            failovers: rng.percent(50),
            forgets: rng.percent(10),
            chains: rng.percent(30),
            clocks: rng.percent(40),
        };
        let mut world = World {
            is_verbose,
            faults,
            kind: match rng.below(100) {
                0..25 => Kind::Kv,
                25..42 => Kind::Machine,
                _ => Kind::Raw,
            },
            has_retention: rng.percent(if faults.clocks { 60 } else { 30 }),
            shard: ShardId::new(rng.pick(&[0, 0, 3])),
            tree: Tree::new(),
            machines: std::array::from_fn(|_| Machine::new(rng.next_u64())),
            leader: 0,
            salvaged_seq: 0,
            images: Vec::new(),
            applications: Applications::default(),
            sink: Sink::default(),
            mirror: Mirror::new(mirrored.is_some()),
            archiving: Archiving::random(&mut rng),
            time: Time::default(),
            counts: Counts::new(),
            rng,
        };
        world.kind = mirrored.unwrap_or(world.kind);
        note!(world, "{faults:?}, {}, retention: {}", world.kind, world.has_retention);
        world.create_log();
        (1..=STANDBY).for_each(|at| world.boot(at));
        world
    }

    fn count(&mut self, event: Event) {
        *self.counts.entry(event).or_default() += 1;
    }

    /// Usually the leader, and sometimes a stray.
    fn some_writer(&mut self) -> usize {
        let at = self.rng.below(2 * STANDBY as u64) as usize;
        if at < STANDBY && self.machines[at].is_writer() { at } else { self.leader }
    }

    /// A follower or a stray.
    fn some_other(&mut self) -> usize {
        (self.leader + self.rng.between(1, 2) as usize) % STANDBY
    }

    /// Usually the machine that is neither `at` nor the leader, if it has a log.
    fn some_source(&mut self, at: usize) -> usize {
        let third = STANDBY - at - self.leader;
        let is_new = self.machines[third].replica().is_some_and(|it| it.position().is_none());
        if is_new || self.rng.percent(40) { self.leader } else { third }
    }

    async fn step(&mut self) {
        let (writer, other, faults) = (self.some_writer(), self.some_other(), self.faults);
        if faults.clocks && self.rng.percent(20) {
            let at = if self.rng.percent(70) { writer } else { other };
            self.disturb_clock(at);
        }
        match self.rng.below(114) {
            0..32 => self.write(writer),
            32..46 if !self.machines[other].is_writer() => {
                let source = if faults.chains { self.some_source(other) } else { writer };
                self.follow(other, source);
            }
            32..36 => self.demote(other),
            46..57 => self.consume(),
            57..59 => {
                let at = self.rng.below(STANDBY as u64 + 1) as usize;
                self.reboot(at);
            }
            59..62 if faults.losses => self.save_image(writer),
            62..65 if faults.losses => self.restore_image(other),
            65 if faults.losses => self.restore_from_archive(other),
            66 if faults.losses => self.damage(writer),
            67..70 if faults.failovers => self.fail_over(other),
            70 if faults.forgets => self.damage_history(),
            71..75 => self.follow_archive(),
            75..80 => self.maintain_archive().await,
            80 => self.pass(Duration::from_mins(1)).await,
            81..85 if self.archiving.packs() => self.run_packer().await,
            81..100 => self.run_archiver(writer),
            100..104 => self.run_archiver(other),
            104..108 => self.consume_on_replica(other),
            108 if faults.losses && faults.salvages => self.salvage(writer),
            109..111 if faults.losses && faults.salvages => self.salvage(other),
            111..113 if faults.losses => self.damage_cursor(),
            113 if faults.losses => self.restore_beside_replica(other),
            _ => self.write(writer),
        }
        if self.rng.percent(12) {
            self.run_sink();
        }
        self.run_mirror();
        if self.rng.percent(20) {
            self.compare_with_archive(other);
        }
    }

    /// Ends the faults, and checks that every copy reaches the leader.
    async fn finish(mut self) -> Counts {
        note!(self, "the faults end");
        (self.faults.power, self.faults.wire) = (0, false);
        self.flush(self.leader);
        // Half of the archives are checked as their last archiver left them.
        if self.rng.percent(50) {
            self.assert_archive_catches_up();
        }
        self.assert_archive_is_honest();
        self.assert_consumers_catch_up();
        self.assert_sink_catches_up();
        self.assert_mirror_catches_up();
        let follower = self.some_other();
        self.assert_follower_catches_up(follower);
        (0..=STANDBY).for_each(|at| self.assert_one_path(at));
        if self.faults.clocks && self.has_retention {
            self.assert_records_expire();
        } else if self.rng.percent(40) {
            self.assert_switchovers_need_no_operator(follower);
        }
        self.counts
    }
}

// Checks promises 25, 27, 28, 29 and 30.
#[test]
fn random_histories_lose_mix_and_hide_nothing() {
    run_histories(SEEDS_DEFAULT, None, &EXPECTED);
}

fn run_histories(seeds_default: u64, mirrored: Option<Kind>, expected: &[Event]) {
    let number = |name| std::env::var(name).ok().map(|it| it.parse::<u64>().unwrap());
    let from = number("RINGWAL_SIM_FROM").unwrap_or(0);
    let count = number("RINGWAL_SIM_SEEDS").unwrap_or(seeds_default);
    let mut counts = Counts::new();
    let fails = |&seed: &u64| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        let history = tokio::task::unconstrained(async {
            let mut world = World::new(seed, count == 1, mirrored);
            for _ in 0..STEPS {
                world.step().await;
            }
            world.finish().await
        });
        let outcome = catch_unwind(AssertUnwindSafe(|| runtime.block_on(history)));
        outcome.iter().flatten().for_each(|(&event, n)| *counts.entry(event).or_default() += n);
        outcome.is_err()
    };
    let failures_max = number("RINGWAL_SIM_FAILURES").unwrap_or(1) as usize;
    let failed = (from..from + count).filter(fails).take(failures_max).inspect(|seed| {
        println!(
            "replay with: RINGWAL_SIM_FROM={seed} RINGWAL_SIM_SEEDS=1 cargo test -p \
             ringwal-archive --no-default-features --lib random_histories"
        );
    });
    let failures = failed.count();
    println!("{counts:?}");
    assert_eq!(failures, 0);
    assert!(count < seeds_default || expected.iter().all(|event| counts.contains_key(event)));
}
