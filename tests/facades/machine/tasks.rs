//! Tasks on a simulated disk, where the test decides the schedule.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use ringwal::SimDisk;

use super::*;

const COMMANDS: usize = 12;

/// Puts an index in its task's queue, unless it is there.
struct Enqueue(usize, Arc<Mutex<VecDeque<usize>>>);

impl Wake for Enqueue {
    fn wake(self: Arc<Self>) {
        let mut woken = self.1.lock().unwrap();
        if !woken.contains(&self.0) {
            woken.push_back(self.0);
        }
    }
}

/// Polls like `FuturesUnordered`, or like a `join!` that rotates its branches.
struct Task<F> {
    is_join: bool,
    futures: Vec<(Pin<Box<F>>, Waker)>,
    woken: Arc<Mutex<VecDeque<usize>>>,
    /// The order of first polls.
    started: Vec<usize>,
    replies: BTreeMap<usize, Option<usize>>,
}

impl<F: Future<Output = ringwal::Result<Option<usize>>>> Task<F> {
    fn new(is_join: bool) -> Task<F> {
        Task {
            is_join,
            futures: Vec::new(),
            woken: Arc::default(),
            started: Vec::new(),
            replies: BTreeMap::new(),
        }
    }

    fn push(&mut self, future: F) {
        let waker = match self.futures.first() {
            Some((_, waker)) if self.is_join => waker.clone(),
            _ => Arc::new(Enqueue(self.futures.len(), Arc::clone(&self.woken))).into(),
        };
        waker.wake_by_ref();
        self.futures.push((Box::pin(future), waker));
    }

    fn run(&mut self, rotation: usize) {
        let Some(woken) = self.woken.lock().unwrap().pop_front() else { return };
        let count = self.futures.len();
        let polled = if self.is_join { rotation..rotation + count } else { woken..woken + 1 };
        for index in polled.map(|index| index % count) {
            if !self.started.contains(&index) {
                self.started.push(index);
            }
            let (future, waker) = &mut self.futures[index];
            if !self.replies.contains_key(&index)
                && let Poll::Ready(reply) = future.as_mut().poll(&mut Context::from_waker(waker))
            {
                self.replies.insert(index, reply.unwrap());
            }
        }
    }
}

#[test]
fn tasks_finish_in_their_own_order_while_others_are_not_polled() {
    // The queue is so small that the commands keep waiting.
    let line = "x".repeat(700);
    for seed in 0..u64::from(support::cases(32)) {
        let mut rng = support::rng::Rng::new(seed);
        let builder = small::<Diary>(Path::new("sim")).batch_bytes(4096).queue_bytes(4096);
        let diary = builder.disk(SimDisk::new(seed).holding_polls()).open().unwrap();
        let mut tasks = [false, false, true, false, true].map(Task::new);
        // The last two tasks stall after a while, until the others have finished.
        for (running, steps) in [(5, rng.below(300)), (3, 100_000), (5, 100_000)] {
            let tasks = &mut tasks[..running];
            let is_finished = (0..steps).any(|step| {
                let task = &mut tasks[rng.below(running as u64) as usize];
                match rng.below(8) {
                    0 => _ = diary.step(),
                    1 if task.futures.len() < COMMANDS => task.push(diary.execute_async(&line)),
                    _ => task.run(step as usize),
                }
                tasks.iter().all(|task| task.replies.len() == COMMANDS)
            });
            assert!(is_finished || steps < 300, "seed {seed}");
        }
        for task in tasks {
            assert!(task.started.iter().map(|it| task.replies[it]).is_sorted(), "seed {seed}");
        }
        assert_eq!(diary.metrics().turns_missed, 0, "seed {seed}");
    }
}

#[test]
fn tasks_share_a_sync() {
    // A simulated disk syncs only when it is stepped, so it cannot overtake the commands.
    let diary =
        Durable::<Diary>::builder("sim").disk(SimDisk::new(1).holding_polls()).open().unwrap();
    write(&diary, "prepares the first segment");
    let before = diary.metrics().synced_batches;
    let line = "x".to_owned();
    let mut task = Task::new(true);
    (0..100).for_each(|_| task.push(diary.execute_async(&line)));
    support::repeat_while(|| {
        task.run(0);
        diary.step();
        task.replies.len() < 100
    });
    assert!(task.replies.into_values().eq((2..102).map(Some)));
    assert_eq!(diary.metrics().synced_batches - before, 1);
}
