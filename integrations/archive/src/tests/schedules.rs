//! A seeded simulation of packing. Packers, pruners and readers take steps in a random order, and
//! may crash, hang or get an error at any request, while the log grows and hours pass.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;

use futures_util::FutureExt;
use ringwal::{Log, SimDisk};
use support::rng::Rng;

use super::cases::start;
use super::sample::{HOUR_SECS, Records, Sample, large_record, objects, records_of};
use crate::store::SWEPT;
use crate::{Error, Result};

const STEPS: usize = 120;
const TASKS_MAX: usize = 5;
const NAMES: [&str; 9] =
    ["pack", "pack", "pack", "prune", "prune", "restore", "status", "verify", "follow"];

type Task = Pin<Box<dyn Future<Output = Result<()>>>>;

/// A process with its own knowledge of the archive. `all` has every record that is archived.
fn task(name: &'static str, it: &Sample, all: &Rc<RefCell<Records>>) -> Task {
    let (archive, all, log) = (it.store.archive(), Rc::clone(all), it.log.consumers());
    let confirmed = it.records.len() as u64;
    Box::pin(async move {
        match name {
            "pack" => archive.pack().await?,
            "prune" => drop(archive.prune_before(u64::MAX, true, |_, _| ()).await?),
            "status" => assert!(archive.status().await?.last.seq().get() >= confirmed),
            "verify" => {
                let verified = archive.verify(|_, _| ()).await?;
                assert_eq!(verified.problem_count, 0, "{verified:?}");
            }
            "follow" => {
                let replica = Log::builder("sim").disk(&SimDisk::new(2)).replica()?;
                assert!(archive.standby(replica).catch_up().await?.get() >= confirmed);
            }
            _ => {
                let records = records_of(archive.restore()).await?;
                let (first, last) = (records[0].0, records[records.len() - 1].0);
                assert!(first <= log.state()?.first_seq && last >= confirmed);
                assert!(records == all.borrow()[first as usize - 1..last as usize]);
            }
        }
        Ok(())
    })
}

/// Changes the log, and archives the change.
async fn write(mut it: Sample, rng: &mut Rng) -> Sample {
    match rng.below(20) {
        0 => it.append(large_record()[..33_000].to_vec()).await,
        1 => {
            drop(it.writer);
            it.writer = start(&it.store, &it.log, "archive").await.unwrap();
        }
        2 | 3 => {
            it.log.rotate().unwrap();
            it.add(1).await;
            it.free(it.records.len() as u64 - 1).await;
        }
        4..8 => it.store.state().ahead_secs += 2 * HOUR_SECS,
        _ => it.add(rng.between(1, 3)).await,
    }
    it
}

/// Returns whether any original was deleted.
async fn simulate(seed: u64) -> bool {
    let (mut rng, mut it) = (Rng::new(seed), Sample::empty().await);
    it.add(1).await;
    let (all, fault_percent) = (Rc::new(RefCell::new(it.records.clone())), rng.pick(&[0, 0, 3]));
    // Each task with its name, and the floor when it began.
    let mut tasks = Vec::<(Task, &str, u64)>::new();
    for _ in 0..STEPS {
        let floor = it.store.direct().floor().await.unwrap();
        if rng.percent(20) {
            it = write(it, &mut rng).await;
            all.borrow_mut().clone_from(&it.records);
        } else if rng.below(TASKS_MAX as u64) as usize >= tasks.len() {
            let name = rng.pick(&NAMES);
            tasks.push((task(name, &it, &all), name, floor));
        } else {
            let at = rng.below(tasks.len() as u64) as usize;
            let (task, name, old_floor) = &mut tasks[at];
            it.store.state().fault_percent = fault_percent;
            let ended = (0..rng.pick(&[1, 5, 40, 200])).find_map(|_| task.now_or_never());
            it.store.state().fault_percent = 0;
            match &ended {
                Some(Err(Error::Store { .. })) if fault_percent > 0 => {}
                // Another task has deleted a marker between two requests. These tasks do not retry.
                Some(Err(it)) if it.is_transient() && it.to_string().contains("that it lacks") => {}
                // The log has freed records since the reader began, and a prune has deleted them.
                Some(Err(Error::NotRestorable { .. })) if floor > *old_floor => {}
                Some(Err(error)) => panic!("{name}: {error}"),
                _ => {}
            }
            if ended.is_some() || rng.percent(5) {
                drop(tasks.remove(at));
            }
            if rng.percent(20) {
                it.store.deliver_late_write();
            }
        }
    }
    for name in ["restore", "verify", "pack", "prune", "follow", "verify"] {
        task(name, &it, &all).await.unwrap_or_else(|error| panic!("{name}: {error}"));
    }
    assert!(records_of(it.store.archive().restore()).await.unwrap() == it.retained());
    !objects(&it.store, SWEPT).await.is_empty()
}

#[tokio::test(start_paused = true)]
async fn no_schedule_of_writing_packing_pruning_and_restoring_loses_a_record() {
    let number = |name| std::env::var(name).ok().map(|it| it.parse::<u64>().unwrap());
    let from = number("RINGWAL_SIM_FROM").unwrap_or(0);
    let (seeds, mut swept) = (number("RINGWAL_SIM_SEEDS").map_or(40, |it| it.div_ceil(5)), 0);
    for seed in from..from + seeds {
        println!("RINGWAL_SIM_FROM={seed}");
        swept += u64::from(tokio::task::unconstrained(simulate(seed)).await);
    }
    assert!(swept >= seeds / 2, "only {swept} of {seeds} histories deleted an original");
}

#[tokio::test(start_paused = true)]
async fn a_prune_at_any_step_of_another_task_is_not_reported_as_damage() {
    for name in ["pack", "prune", "restore", "status", "verify", "follow"] {
        for steps in 0.. {
            assert!(steps < 100_000, "the task never ends");
            let mut it = Sample::empty().await;
            it.add(3).await;
            let all = Rc::new(RefCell::new(it.records.clone()));
            let mut paused = task(name, &it, &all);
            if let Some(ended) = (0..steps).find_map(|_| (&mut paused).now_or_never()) {
                assert!(ended.is_ok() && steps > 1, "{name} after {steps} steps: {ended:?}");
                break;
            }
            it.log.rotate().unwrap();
            it.add(2).await;
            it.free(it.records.len() as u64 - 1).await;
            all.borrow_mut().clone_from(&it.records);
            task("prune", &it, &all).await.unwrap();
            assert!(it.store.direct().floor().await.unwrap() > 1);
            match paused.await {
                Err(Error::NotRestorable { .. }) if matches!(name, "restore" | "follow") => {}
                ended => ended.unwrap_or_else(|error| panic!("{name} at step {steps}: {error}")),
            }
        }
    }
}
