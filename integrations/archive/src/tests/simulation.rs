//! Random histories of two machines, their archivers, a pruner, a standby and a faulty store.
//!
//! The scheduler polls each task by hand, so a task can be paused or killed at any request.
//! `RINGWAL_SIM_SEEDS=n` runs `n` histories, starting at seed `RINGWAL_SIM_FROM`.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt;
use ringwal::{ConsumerOptions, Log, Position, Seq, SimDisk};
use support::rng::Rng;

use super::faulty::{Faulty, pause};
use super::machine::{Machine, Open, Tree, assert_restores, restored};
use crate::begin::Source;
use crate::writer::{Confirmed, Writer};
use crate::{Error, Plan, Restore, Result, Standby, Target};

const STEPS: u64 = 70;

type Task = Pin<Box<dyn Future<Output = Result<()>>>>;

struct World {
    rng: Rng,
    store: Faulty,
    tree: Tree,
    is_kv: bool,
    /// One log, whose consumer has no limit: nothing may stop its archiver or leave a gap.
    is_calm: bool,
    machines: Vec<Machine>,
    /// The archivers of the two machines, then a prune or a fence.
    tasks: [Option<Task>; 3],
    confirmed: [Rc<Cell<Confirmed>>; 2],
    standby: Standby,
    /// The entries from this one on must stay restorable.
    kept_from: u64,
}

fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("the store in memory never waits")
}

impl World {
    fn new(seed: u64) -> World {
        let (mut rng, store, mut tree) = (Rng::new(seed), Faulty::new(!seed), Tree::new());
        let (is_kv, is_calm) = (rng.percent(35), rng.percent(30));
        store.state().fault_percent = rng.pick(&[0, 3, 10]);
        let machines = vec![Machine::open(SimDisk::new(seed), is_kv, &mut tree, None)];
        let replica = Log::builder("sim").replica_sim(&SimDisk::new(seed)).unwrap();
        let (standby, tasks, confirmed) =
            (store.direct().standby(replica), [None, None, None], Default::default());
        World {
            rng,
            store,
            tree,
            is_kv,
            is_calm,
            machines,
            tasks,
            confirmed,
            standby,
            kept_from: 1,
        }
    }

    fn source(&mut self, at: usize) -> Source {
        let limit = (!self.is_calm && self.rng.percent(40)).then_some(0);
        let consumers = match self.rng.percent(25) {
            true => Log::builder("sim").consumers_sim(&self.machines[at].disk),
            false => self.machines[at].consumers(),
        };
        Source {
            consumers,
            name: "archive".to_owned(),
            limits: ConsumerOptions::new().lag_bytes_max(limit),
        }
    }

    fn start_archiver(&mut self, at: usize) {
        self.kill(at);
        let (source, take_over) = (self.source(at), !self.is_calm && self.rng.percent(40));
        let (store, confirmed, mut rng) =
            (self.store.clone(), self.confirmed[at].clone(), Rng::new(self.rng.next_u64()));
        self.tasks[at] = Some(Box::pin(async move {
            let mut writer = Writer::start(store.archive(), source, take_over).await?;
            loop {
                let stored = store.state().entries.get(&writer.head.number).map(|it| it.0.digest);
                assert_eq!(stored, Some(writer.head.digest), "two writers share an entry number");
                confirmed.set(writer.confirmed());
                pause().await;
                writer.read(Duration::ZERO)?;
                if writer.has_work() && rng.percent(60) {
                    let uploaded = writer.upload().await;
                    uploaded.or_else(|error| error.is_transient().then_some(0).ok_or(error))?;
                }
            }
        }));
    }

    fn kill(&mut self, at: usize) {
        self.tasks[at] = None;
        self.confirmed[at].take();
    }

    fn poll(&mut self, at: usize) {
        for _ in 0..self.rng.pick(&[1, 3, 10, 30]) {
            let Some(task) = &mut self.tasks[at] else { return };
            let Some(ended) = task.now_or_never() else { continue };
            self.tasks[at] = None;
            match ended {
                Ok(()) | Err(Error::Store { .. } | Error::Empty) => {}
                Err(Error::Fenced | Error::Diverged { .. } | Error::OtherLog { .. })
                    if !self.is_calm => {}
                // The task was paused while a prune passed it.
                Err(Error::Damaged { entry, .. }) if entry < self.kept_from => {}
                // The log freed the record that the task had just compared.
                Err(Error::Log(ringwal::Error::Replication(_))) if !self.is_calm => {}
                Err(error) => panic!("task {at}: {error}"),
            }
        }
    }

    async fn step(&mut self) {
        let at = self.rng.below(self.machines.len() as u64) as usize;
        let (machine, rng, tree) = (&mut self.machines[at], &mut self.rng, &mut self.tree);
        match rng.below(100) {
            0..32 => machine.write(rng, tree),
            32..41 => machine.free(rng, tree),
            41..45 => machine.cut(rng, tree, false),
            45 if !self.is_calm => machine.cut(rng, tree, true),
            46..48 => {
                let (disk, last) = (machine.disk.crash(), machine.last());
                self.kill(at);
                self.machines[at] = Machine::open(disk, self.is_kv, &mut self.tree, last);
            }
            48..52 if !self.is_calm => self.replace_second_machine(),
            52..55 => self.start_archiver(at),
            55..59 => self.start_prune().await,
            59 if !self.is_calm && self.tasks[2].is_none() => {
                let archive = self.store.archive();
                self.tasks[2] = Some(Box::pin(async move { archive.fence().await.map(drop) }));
            }
            60..63 => self.store.deliver_late_write(),
            63..66 => tokio::time::advance(Duration::from_mins(1)).await,
            66..68 => self.follow(),
            68..74 => self.poll(2),
            _ if self.tasks[at].is_none() => self.start_archiver(at),
            _ => self.poll(at),
        }
        self.assert_confirmed_is_stored(at);
    }

    /// Replaces the second machine with a copy of the first one's disk, or with a restore.
    fn replace_second_machine(&mut self) {
        let (first, plan) = (&self.machines[0], now(self.store.direct().restore().plan()));
        let machine = match plan {
            Ok(plan) if self.rng.percent(50) => {
                let disk = restored(&plan, &self.tree, &mut self.rng);
                let named = plan.point.checkpoint.and_then(|it| it.payload.try_into().ok());
                Machine::open(disk, self.is_kv, &mut self.tree, named.map(Position::from_bytes))
            }
            _ => Machine::open(first.disk.fork().kill(), self.is_kv, &mut self.tree, first.last()),
        };
        self.kill(1);
        self.machines.truncate(1);
        self.machines.push(machine);
    }

    async fn start_prune(&mut self) {
        let last = self.store.state().entries.len() as u64;
        let number = self.rng.between(last.saturating_sub(3), last);
        let Some(nanos) = self.store.state().entries.get(&number).map(|it| it.0.written_nanos)
        else {
            return;
        };
        self.kept_from = self.kept_from.max(number);
        // A prune deletes nothing that is younger than this.
        tokio::time::advance(Duration::from_hours(1)).await;
        let archive = self.store.archive();
        self.tasks[2] =
            Some(Box::pin(
                async move { archive.prune_before(nanos, true, |_, _| ()).await.map(drop) },
            ));
        self.poll(2);
    }

    fn follow(&mut self) {
        match now(self.standby.catch_up()) {
            Ok(_) | Err(Error::Empty | Error::OtherLog { .. }) => {}
            Err(Error::Log(ringwal::Error::Replication(_))) => {}
            Err(error) => panic!("the standby: {error}"),
        }
    }

    fn assert_confirmed_is_stored(&self, at: usize) {
        let (machine, confirmed) = (&self.machines[at], self.confirmed[at].get());
        let mut records = machine.records.values().rev();
        let newest = records.find(|it| confirmed.covers(it.seq(), &machine.state).unwrap_or(false));
        let is_stored = |it| self.store.state().entries.values().any(|entry| entry.1.contains(it));
        assert!(newest.is_none_or(is_stored), "{newest:?} is confirmed and was never stored");
    }

    #[track_caller]
    fn assert_restorable(&mut self, restore: Restore) -> Plan {
        let plan = now(restore.clone().plan()).unwrap_or_else(|it| panic!("{it}: {restore:?}"));
        // A store that begins at record 1 has every key.
        if self.is_kv && plan.first_seq > Seq::FIRST {
            restored(&plan, &self.tree, &mut self.rng);
        } else {
            assert_restores(&plan, &self.tree).unwrap();
        }
        plan
    }

    /// With a healthy store, an archiver catches up, and a restore has what its log has.
    async fn assert_catches_up(&mut self) {
        self.tasks = [None, None, None];
        self.store.state().fault_percent = 0;
        let at = self.machines.len() - 1;
        let source = Source { consumers: self.machines[at].consumers(), ..self.source(at) };
        let mut writer = match Writer::start(self.store.archive(), source, !self.is_calm).await {
            Err(Error::OtherLog { is_related: false }) if !self.is_calm => return,
            started => started.unwrap(),
        };
        while writer.read(Duration::ZERO).unwrap() || writer.has_work() {
            if writer.has_work() {
                writer.upload().await.unwrap();
            }
        }
        let (plan, machine) =
            (self.assert_restorable(self.store.direct().restore()), &self.machines[at]);
        let records: Vec<Position> = assert_restores(&plan, &self.tree)
            .unwrap()
            .iter()
            .flat_map(|it| it.positions())
            .collect();
        let durable =
            if let Open::Raw(log) = &machine.open { log.durable_seq() } else { Seq::new(u64::MAX) };
        let mut wanted =
            machine.records.range(..=durable).filter(|(seq, _)| **seq >= plan.first_seq);
        assert!(wanted.all(|(_, it)| records.contains(it)), "{plan:?}");
        assert!(
            records
                .last()
                .is_none_or(|last| Some(*last) == machine.records.get(&last.seq()).copied()
                    || machine.records.is_empty())
        );
    }

    /// Everything that `status` and `prune` promise can be restored, and no gap is hidden.
    fn assert_archive_is_honest(&mut self) {
        let archive = self.store.direct();
        let Ok(status) = now(archive.status()) else {
            return assert!(self.store.state().entries.is_empty());
        };
        let entries = self.store.state().entries.clone();
        assert_eq!(status.last_entry, entries.len() as u64);
        assert_eq!(now(archive.verify(|_, _| ())).unwrap().problem_count, 0);
        assert!(entries.values().flat_map(|it| &it.1).all(|it| self.tree[it].is_durable));
        for ((before, _), (entry, _)) in entries.values().zip(entries.values().skip(1)) {
            let (lacks, missing) = (before.last.seq().next(), entry.missing_from);
            let is_recorded = missing != Seq::NONE && missing <= lacks;
            assert!(entry.after.seq() < lacks || is_recorded, "a hidden gap: {entry:?}");
            assert!(missing == Seq::NONE || !self.is_calm, "a needless gap: {entry:?}");
        }
        for timeline in &status.timelines {
            let Some(from) = timeline.restorable_from else { continue };
            let restore = archive.restore().timeline(timeline.number);
            let seq = Seq::new(self.rng.between(from.get(), timeline.last_seq.get()));
            let plan = self.assert_restorable(restore.clone().to(Target::Seq(seq)));
            assert!(
                plan.last_seq <= seq && seq.get() - plan.last_seq.get() <= 8,
                "{seq}: {plan:?}"
            );
            // Any other point is restored whole, or refused.
            let other = Seq::new(self.rng.between(1, timeline.last_seq.get()));
            for target in [Target::Seq(other), Target::TimeNanos(plan.last_time_nanos)] {
                match now(restore.clone().to(target).plan()) {
                    Err(Error::NotRestorable { .. }) => {}
                    _ => drop(self.assert_restorable(restore.clone().to(target))),
                }
            }
        }
        for number in [self.kept_from, self.rng.between(self.kept_from, status.last_entry)] {
            if entries[&number].0.point.is_some() {
                let plan = self.assert_restorable(archive.restore().last_entry(number));
                assert_eq!(plan.last_seq, entries[&number].0.last.seq());
            }
        }
    }

    /// The standby holds consecutive records of one history.
    fn assert_standby_is_a_prefix(mut self) {
        self.follow();
        let replica = self.standby.into_replica();
        let Some(last) = replica.position() else { return };
        let log = replica.consumers();
        let numbers = log.state().unwrap().first_seq..=last.seq().get();
        let positions: Vec<_> =
            numbers.map(|it| log.position(Seq::new(it)).unwrap().unwrap()).collect();
        assert!(positions.windows(2).all(|it| self.tree[&it[1]].parent == Some(it[0])));
    }
}

#[test]
fn random_histories_lose_mix_and_hide_nothing() {
    let number = |name| std::env::var(name).ok().map(|it| it.parse::<u64>().unwrap());
    let (from, count) =
        (number("RINGWAL_SIM_FROM").unwrap_or(0), number("RINGWAL_SIM_SEEDS").unwrap_or(200));
    let mut failed = Vec::new();
    for seed in from..from + count {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        let history = tokio::task::unconstrained(async {
            let mut world = World::new(seed);
            for _ in 0..STEPS {
                world.step().await;
            }
            if seed % 2 == 0 {
                world.assert_catches_up().await;
            }
            world.assert_archive_is_honest();
            world.assert_standby_is_a_prefix();
        });
        if catch_unwind(AssertUnwindSafe(|| runtime.block_on(history))).is_err() {
            failed.push(seed);
            assert!(failed.len() < 5, "replay each of {failed:?} with RINGWAL_SIM_FROM");
        }
    }
    assert!(failed.is_empty(), "replay each of {failed:?} with RINGWAL_SIM_FROM");
}
