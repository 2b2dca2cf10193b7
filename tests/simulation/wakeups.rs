//! Random lives of tasks that wait for room in a tiny queue, while futures are dropped, permits
//! come and go, and the disk is full at times. In the end only those are polled who were woken: so
//! one whose wake-up was lost sleeps for ever, and is found.
//!
//! `RINGWAL_SIM_SEED=n` replays one seed, `RINGWAL_SIM_LIVES=n` runs so many.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use ringwal::{Durability, Error, Log, Permit, Result, SimDisk, SimFault};

use support::rng::Rng;

const BATCH_BYTES: usize = 4096;

/// Far more steps than the log has to do for those who wait.
const IDLE_ROUNDS_MAX: u32 = 5000;

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Woken>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Appends a record, or waits for a permit.
type Job<'l> = Pin<Box<dyn Future<Output = Result<Option<Permit<'l>>>> + 'l>>;

struct Task<'l> {
    job: Job<'l>,
    woken: Arc<Woken>,
    what: String,
}

impl<'l> Task<'l> {
    fn new(log: &'l Log, rng: &mut Rng) -> Task<'l> {
        let bytes = some_bytes(rng);
        let (job, what): (Job<'l>, _) = match rng.percent(25) {
            true => (Box::pin(async move { log.reserve(bytes).await.map(Some) }), "permit"),
            false => {
                let log = log.at(Durability::Written);
                let append = async move { log.append_async(vec![1; bytes]).await.map(|_| None) };
                (Box::pin(append), "append")
            }
        };
        let what = format!("{what} of {bytes} bytes");
        Task { job, woken: Arc::new(Woken(AtomicBool::new(true))), what }
    }

    fn is_woken(&self) -> bool {
        self.woken.0.load(Ordering::SeqCst)
    }
}

/// Mostly few; some need all the memory that the queue has, or more.
fn some_bytes(rng: &mut Rng) -> usize {
    let most = rng.pick(&[0, 200, 200, 200, 3000, 12_000, 4 * BATCH_BYTES as u64]);
    rng.below(most + 1) as usize
}

struct Life<'l> {
    log: &'l Log,
    rng: Rng,
    tasks: Vec<Task<'l>>,
    permits: Vec<Permit<'l>>,
}

impl Life<'_> {
    /// Polls a task, which leaves if it is done.
    fn poll(&mut self, at: usize) {
        let Task { job, woken, what } = &mut self.tasks[at];
        woken.0.store(false, Ordering::SeqCst);
        let waker = Waker::from(Arc::clone(woken));
        let Poll::Ready(done) = job.as_mut().poll(&mut Context::from_waker(&waker)) else { return };
        match done {
            Ok(permit) => self.permits.extend(permit),
            Err(Error::NoSpace { .. } | Error::Poisoned(_) | Error::Closed) => {}
            Err(error) => panic!("{what}: {error}"),
        }
        self.tasks.remove(at);
    }

    /// Polls one of those who were woken, if there is any.
    fn poll_woken(&mut self) -> bool {
        let woken: Vec<usize> =
            (0..self.tasks.len()).filter(|&at| self.tasks[at].is_woken()).collect();
        let is_any = !woken.is_empty();
        if is_any {
            let at = self.rng.pick(&woken);
            self.poll(at);
        }
        is_any
    }

    fn use_permit(&mut self) {
        let Some(permit) = self.permits.pop() else { return };
        if self.rng.percent(50) {
            let record = vec![2; permit.bytes()];
            // On a full disk or after a failure it is refused.
            let _refused = permit.submit(record);
        }
    }

    fn step(&mut self, disk: &SimDisk) {
        let some_task = self.rng.below(self.tasks.len() as u64) as usize;
        match self.rng.below(24) {
            0..8 => self.tasks.push(Task::new(self.log, &mut self.rng)),
            8..14 => drop(self.poll_woken()),
            14..16 if !self.tasks.is_empty() => self.poll(some_task),
            16 if !self.tasks.is_empty() => drop(self.tasks.remove(some_task)),
            17..19 => self.use_permit(),
            19 => drop(self.log.try_submit(vec![3; some_bytes(&mut self.rng)])),
            20 => match self.rng.below(8) {
                0..2 => disk.set_capacity(Some(self.rng.below(60_000))),
                2..4 => disk.set_capacity(None),
                4 => drop(self.log.rotate()),
                _ => {}
            },
            _ => drop(self.log.step()),
        }
    }

    /// Everybody who waits has an answer in the end.
    fn end(mut self, disk: &SimDisk) {
        disk.set_capacity(if self.rng.percent(30) { Some(1) } else { None });
        while !self.permits.is_empty() {
            self.use_permit();
        }
        match self.rng.below(5) {
            0 => drop(self.log.close()),
            1 => disk.fail_from(0, SimFault::Errno(libc::EIO)),
            _ => {}
        }
        // From here on whoever is woken is polled. If the log has to look after the line, someone
        // was not woken: until then it has nothing to do for a tenth of a second.
        let mut idle_rounds = 0;
        while let Some(first) = self.tasks.first() {
            let what = first.what.clone();
            let is_polled = self.poll_woken();
            idle_rounds = if is_polled { 0 } else { idle_rounds + 1 };
            let may_go_on = (is_polled | self.log.step()) && idle_rounds < IDLE_ROUNDS_MAX;
            assert!(may_go_on, "{} sleep for ever, first one for the {what}", self.tasks.len());
            self.permits.clear();
        }
    }
}

fn live(seed: u64) {
    let (mut rng, disk) = (Rng::new(seed), SimDisk::new(seed));
    let segment_bytes = rng.pick(&[512, 4096, 16_384, 65_536]);
    let log = Log::builder("sim")
        .batch_bytes(BATCH_BYTES)
        .queue_bytes(BATCH_BYTES * rng.between(1, 4) as usize)
        .segment_bytes(segment_bytes)
        .first_segment_bytes(segment_bytes.min(4096))
        .spare_segments(rng.below(3) as usize)
        .disk(disk.holding_polls())
        .open()
        .unwrap();
    let steps = rng.between(50, 450);
    let mut life = Life { log: &log, rng, tasks: Vec::new(), permits: Vec::new() };
    for _ in 0..steps {
        life.step(&disk);
    }
    life.end(&disk);
}

#[test]
fn nobody_who_waits_for_room_sleeps_for_ever() {
    crate::seeds::assert_each_seed(1000, live);
}
