//! Memory use: a few allocations per batch, none per record, and nothing retained after a burst.

// A counting allocator needs `unsafe`.
#![allow(unsafe_code)]
// Helpers of tests may unwrap, too; clippy.toml reaches only the tests themselves.
#![allow(clippy::unwrap_used)]

mod footprint;

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Barrier, Mutex, PoisonError};

use ringwal::{BackendKind, Commit, Log};

/// Wraps the system allocator, and counts allocations in total and per thread, and their bytes.
struct Counting;

static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);

static HEAP_BYTES: AtomicUsize = AtomicUsize::new(0);
static PEAK_BYTES: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static OWN: Cell<u64> = const { Cell::new(0) };
}

fn count(bytes: usize) {
    PEAK_BYTES.fetch_max(HEAP_BYTES.fetch_add(bytes, Ordering::Relaxed) + bytes, Ordering::Relaxed);
    ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
    let _at_the_end_of_a_thread = OWN.try_with(|own| own.set(own.get() + 1));
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: every call is passed on to the system's allocator unchanged; counting
// does not allocate.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        // SAFETY: the caller keeps its promises for the same call of this allocator.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        HEAP_BYTES.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: as above, and the memory came from there.
        unsafe { System.dealloc(memory, layout) }
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        HEAP_BYTES.fetch_sub(layout.size(), Ordering::Relaxed);
        count(size);
        // SAFETY: as above.
        unsafe { System.realloc(memory, layout, size) }
    }
}

/// The tests of this file share the counter.
static ALONE: Mutex<()> = Mutex::new(());

/// The latch of a batch, its entry in the pipeline, its notifications, and the messages that the
/// std backend sends to the threads that write.
const EACH_BATCH_MAX: u64 = 8;

/// Slack for allocations in progress at the start or the end of a measurement.
const BESIDE: u64 = 64;

const RECORD: [u8; 100] = [7; 100];
const RECORDS: u64 = 1600;
const THREADS: u64 = 8;
/// Each blocking append of a lone thread takes a sync.
const APPENDS_PER_THREAD: u64 = 80;
const WINDOW: usize = 400;

/// Counts the allocations of `load` and its batches, after a first run to warm up.
fn assert_none_for_a_record(name: &str, log: &Log, load: impl Fn(&Log) -> u64) {
    load(log);
    let batches = log.metrics().batches;
    let allocations = load(log);
    let batches = log.metrics().batches - batches;
    let bound = EACH_BATCH_MAX * batches + BESIDE;
    assert!(allocations <= bound, "{name}: {allocations} allocations in {batches} batches");
    println!("{name}: {allocations} allocations, {batches} batches");
}

/// Blocking appends from `threads` threads, which are spawned before the measurement.
fn blocking(log: &Log, threads: u64) -> u64 {
    let appends = support::short_or_full(APPENDS_PER_THREAD, RECORDS / threads);
    let (begin, end) = (Barrier::new(1 + threads as usize), Barrier::new(1 + threads as usize));
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                begin.wait();
                for _ in 0..appends {
                    log.append(RECORD).unwrap();
                }
                end.wait();
            });
        }
        let before = ALLOCATIONS.load(Ordering::Relaxed);
        begin.wait();
        end.wait();
        ALLOCATIONS.load(Ordering::Relaxed) - before
    })
}

/// One thread with a window of tickets.
fn tickets(log: &Log) -> u64 {
    let mut window: VecDeque<Commit> = VecDeque::with_capacity(WINDOW);
    let before = ALLOCATIONS.load(Ordering::Relaxed);
    for _ in 0..RECORDS {
        if window.len() == WINDOW
            && let Some(oldest) = window.pop_front()
        {
            oldest.wait().unwrap();
        }
        window.push_back(log.submit(RECORD).unwrap());
    }
    window.iter().for_each(|commit| assert!(commit.wait().is_ok()));
    ALLOCATIONS.load(Ordering::Relaxed) - before
}

#[test]
fn appends_allocate_for_a_batch_and_not_for_a_record() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut backends = vec![BackendKind::Std];
    if support::uring_runs("appends_allocate_for_a_batch_and_not_for_a_record") {
        backends.push(BackendKind::Uring);
    }
    for backend in backends {
        for inline in [true, false] {
            let dir = tempfile::tempdir().unwrap();
            let log = Log::builder(dir.path()).backend(backend).inline(inline).open().unwrap();
            let name = format!("{backend:?}, inline {inline}");
            assert_none_for_a_record(&format!("{name}, one thread"), &log, |log| blocking(log, 1));
            assert_none_for_a_record(&format!("{name}, threads"), &log, |log| {
                blocking(log, THREADS)
            });
            assert_none_for_a_record(&format!("{name}, tickets"), &log, tickets);
        }
    }
}

#[cfg(feature = "sim")]
#[test]
fn a_record_that_joins_a_batch_allocates_nothing() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    // All of it runs on this thread.
    let log = Log::builder("sim").disk(ringwal::SimDisk::new(1).holding_polls()).open().unwrap();
    for warm in [false, true] {
        let mut commits = Vec::with_capacity(WINDOW);
        commits.push(log.submit(RECORD).unwrap());
        let before = OWN.get();
        for _ in 1..WINDOW {
            commits.push(log.submit(RECORD).unwrap());
        }
        let allocations = OWN.get() - before;
        assert!(!warm || allocations == 0, "{allocations} allocations");
        let batches = log.metrics().batches;
        support::repeat_while(|| log.step());
        assert_eq!(log.metrics().batches - batches, 1, "all of them are in one batch");
        assert!(commits.iter().all(Commit::is_done));
    }
}

#[cfg(feature = "sim")]
#[test]
fn a_task_that_joins_a_batch_allocates_nothing_and_its_future_is_small() {
    use std::task::{Context, Poll, Waker};

    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let log = Log::builder("sim").disk(ringwal::SimDisk::new(1).holding_polls()).open().unwrap();
    log.append(RECORD).unwrap();
    let append = || log.append_async(&RECORD[..]);
    assert!(size_of_val(&append()) <= 192, "{} bytes", size_of_val(&append()));
    let context = &mut Context::from_waker(Waker::noop());
    for warm in [false, true] {
        let mut tasks: Vec<_> = (0..WINDOW).map(|_| Box::pin(append())).collect();
        let _opens_the_batch = log.submit(RECORD).unwrap();
        let before = OWN.get();
        assert!(tasks.iter_mut().all(|task| task.as_mut().poll(context).is_pending()));
        let allocations = OWN.get() - before;
        assert!(!warm || allocations == 0, "{allocations} allocations");
        support::repeat_while(|| log.step());
        for task in &mut tasks {
            assert!(matches!(task.as_mut().poll(context), Poll::Ready(Ok(_))));
        }
    }
}

/// The resident anonymous memory of this process, in KiB.
#[cfg(target_os = "linux")]
fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

#[cfg(target_os = "linux")]
#[test]
fn the_memory_of_a_burst_returns_to_the_system_when_the_burst_is_over() {
    use std::time::{Duration, Instant};

    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let data = vec![7; 6 << 20];
    let many_records = |log: &Log| {
        (0..24).for_each(|_| drop(log.submit(&data[..900_000]).unwrap()));
        log.flush().unwrap();
    };
    // The appender commits these itself, while the ring thread sleeps.
    let oversized_records = |log: &Log| (0..4).for_each(|_| _ = log.append(&data).unwrap());
    let bursts = [(&many_records as &dyn Fn(&Log), true), (&oversized_records, false)];
    for (burst, has_heartbeat) in bursts {
        let dir = tempfile::tempdir().unwrap();
        let builder = Log::builder(dir.path()).note_after(None).first_segment_bytes(32 << 20);
        let log = builder.open().unwrap();
        log.append(RECORD).unwrap();
        let before = resident_kib();
        burst(&log);
        let deadline = Instant::now() + Duration::from_secs(30);
        while resident_kib() > before + 1024 {
            assert!(Instant::now() < deadline, "{} KiB stay resident", resident_kib() - before);
            std::thread::park_timeout(Duration::from_millis(50));
            if has_heartbeat {
                log.append(RECORD).unwrap();
            }
        }
    }
}

/// Another thread may hold the allocator's lock at the fork.
#[cfg(unix)]
#[test]
fn the_fork_handler_allocates_nothing() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let dir = tempfile::tempdir().unwrap();
    let _log = Log::open(dir.path()).unwrap();
    let before = OWN.get();
    // SAFETY: the child only reads a counter and exits.
    let pid = unsafe { libc::fork() };
    if pid == 0 {
        // SAFETY: it ends this process at once, and runs no code of the parent.
        unsafe { libc::_exit(i32::from(OWN.get() != before)) };
    }
    assert!(pid > 0);
    let mut status = 0;
    // SAFETY: the child is ours, and `status` is a local.
    assert_eq!(unsafe { libc::waitpid(pid, &raw mut status, 0) }, pid);
    assert_eq!(status, 0);
}
