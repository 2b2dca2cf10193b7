//! The masks of a thread that is held, also when something else changes them.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::workers::Workers;
use super::*;
use crate::io::uring::UringQueue;
use crate::io::{AlignedBuf, IoQueue, Op, StdStorage, Strategy};
use crate::wakers::{Wakers, run_callback};

struct Setting {
    all: Mask,
    disk: usize,
    other: usize,
}

impl Setting {
    fn placement(&self) -> Placement {
        Placement::new(self.disk).unwrap()
    }
}

fn mask() -> Mask {
    Mask::of_this_thread().unwrap()
}

/// Whether the workers get this mask.
fn have_workers(wanted: Mask) -> bool {
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut workers = Workers::of_this_thread();
    while Instant::now() < deadline {
        workers.search(|| false).unwrap();
        let masks: Vec<Mask> = workers.known.iter().copied().flat_map(Mask::of).collect();
        if !masks.is_empty() && masks.iter().all(|mask| *mask == wanted) {
            return true;
        }
        thread::yield_now();
    }
    false
}

fn commit(queue: &mut UringQueue) {
    let (buf, sync) = (AlignedBuf::zeroed(4096), Some(Strategy::LinkedFsync));
    queue.submit(1, Op::Write { file: 1, offset: 0, buf, len: 4096, sync });
    let mut done = Vec::new();
    queue.wait(None, &mut done).unwrap();
    done.pop().unwrap().result.unwrap();
}

/// Runs `test` on a thread that may use all CPUs, and whose queue has a worker.
fn with_two_cpus(test: impl FnOnce(&Setting, &mut UringQueue) + Send + 'static) {
    let name = thread::current().name().unwrap_or("?").to_owned();
    let run = move || {
        if cpus::is_filtered() || Mask::ALL.apply().is_err() || mask().cpus().count() < 2 {
            return skipped!("{name}: it needs two CPUs, and no seccomp filter");
        }
        let dir = tempfile::tempdir().unwrap();
        let Ok(mut queue) = UringQueue::new(Arc::new(StdStorage::new(dir.path())), 1, false) else {
            return skipped!("{name}: it needs io_uring");
        };
        queue.adopt(1, "a.seg", File::create(dir.path().join("a.seg")).unwrap());
        commit(&mut queue);
        let cpus: Vec<usize> = mask().cpus().collect();
        if Placement::new(cpus[1]).is_err() {
            return skipped!("{name}: it needs Linux 6.3, and the first PID namespace");
        }
        test(&Setting { all: mask(), disk: cpus[1], other: cpus[0] }, &mut queue);
    };
    thread::spawn(run).join().unwrap();
}

/// Makes the check of the current period without waiting for it.
fn check(placement: &mut Placement) {
    assert_eq!(placement.check(Instant::now() + PERIOD), None);
}

#[test]
fn a_wait_is_on_the_disks_cpu_unless_delays_have_freed_the_thread_and_its_workers() {
    with_two_cpus(|it, _| {
        let mut placement = it.placement();
        for _ in 0..3 {
            assert!(placement.around(mask) == Mask::only(it.disk) && have_workers(mask()));
            let (nothing, delay, now) = (Duration::ZERO, Duration::from_secs(1), Instant::now());
            placement.credit.count(nothing, delay, now);
            check(&mut placement);
            assert!(mask() == it.all && have_workers(it.all));

            placement.credit.count(nothing, delay, now + Duration::from_secs(3600));
            assert_eq!(placement.around(mask), it.all);
            placement.credit.count(nothing, delay, now - credit::PAUSE);
        }
    });
}

#[test]
fn a_hold_lasts_until_user_code_runs() {
    /// Compares the mask of the thread that wakes or drops it.
    struct Watcher(Mask, Arc<AtomicBool>);
    impl std::task::Wake for Watcher {
        fn wake(self: Arc<Self>) {
            drop(self);
        }
    }
    impl Drop for Watcher {
        fn drop(&mut self) {
            self.1.store(mask() == self.0, Ordering::Relaxed);
        }
    }

    with_two_cpus(|it, _| {
        let mut placement = it.placement();
        let ends: [fn(Wakers); 3] =
            [|mut wakers| wakers.wake(), drop, |wakers| run_callback(|| drop(wakers))];
        for end in ends {
            let (mut wakers, was_free) = (Wakers::default(), Arc::default());
            wakers.enter(&mut None, Arc::new(Watcher(it.all, Arc::clone(&was_free))).into());
            placement.around(|| ());
            Wakers::default().wake();
            assert_eq!(mask(), Mask::only(it.disk));
            end(wakers);
            assert!(was_free.load(Ordering::Relaxed));
        }
    });
}

#[test]
fn a_queue_that_has_become_idle_frees_its_thread_at_the_next_check() {
    for has_no_iowait in [false, true] {
        with_two_cpus(move |it, queue| {
            queue.ring.has_no_iowait &= has_no_iowait;
            let mut placement = it.placement();
            placement.around(|| ());
            queue.placement = Some(placement);
            let (held, all, waker) = (nix::unistd::gettid(), it.all, queue.waker());
            let watcher = thread::spawn(move || {
                let deadline = Instant::now() + Duration::from_secs(60);
                while Mask::of(held).unwrap() != all && Instant::now() < deadline {
                    thread::yield_now();
                }
                let mask = Mask::of(held).unwrap();
                waker.wake();
                mask
            });
            queue.wait(None, &mut Vec::new()).unwrap();
            assert_eq!(watcher.join().unwrap(), it.all);
        });
    }
}

#[test]
fn a_taskset_ends_the_placement_and_stays_in_force() {
    for (is_to_disk, is_during_wait) in [(false, false), (false, true), (true, false), (true, true)]
    {
        with_two_cpus(move |it, _| {
            let cpu = if is_to_disk { it.disk } else { it.other };
            let mut placement = it.placement();
            let mover = placement.mover.id;
            // What `taskset --all-tasks` does to the log's threads.
            let taskset = || {
                for thread in [THIS_THREAD, mover] {
                    Mask::only(cpu).apply_to(thread).unwrap();
                }
            };
            if is_during_wait {
                placement.around(taskset);
            } else {
                taskset();
                placement.around(|| ());
            }
            // This erases a `taskset` to the disk's CPU.
            run_callback(|| ());
            check(&mut placement);
            assert!(placement.has_ended);
            assert!(mask() == Mask::only(cpu) && have_workers(mask()));
        });
    }
}

/// Gives the calling thread a filter that allows everything.
fn install_filter() {
    let allow = libc::sock_filter {
        code: (libc::BPF_RET | libc::BPF_K) as u16,
        jt: 0,
        jf: 0,
        k: libc::SECCOMP_RET_ALLOW,
    };
    let program = libc::sock_fprog { len: 1, filter: (&raw const allow).cast_mut() };
    // SAFETY: this operation takes no pointer.
    assert_eq!(unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) }, 0);
    // SAFETY: the kernel only reads the program, which outlives the call.
    let code = unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &program) };
    assert_eq!(code, 0);
}

#[test]
fn no_mask_is_set_after_a_filter_is_installed() {
    with_two_cpus(|it, _| {
        let mut placement = it.placement();
        install_filter();
        assert_eq!(placement.around(mask), it.all);
        check(&mut placement);
        assert!(placement.has_ended);
    });
    with_two_cpus(|it, _| {
        let mut placement = it.placement();
        placement.around(install_filter);
        run_callback(|| ());
        check(&mut placement);
        assert!(placement.has_ended);
        assert_eq!(mask(), Mask::only(it.disk));
    });
}

#[test]
fn a_queue_places_its_workers_until_its_thread_is_moved() {
    with_two_cpus(|it, queue| {
        let earlier = it.placement();
        earlier.mover.order(Order::Free);
        assert!(have_workers(it.all));
        drop(earlier);
        queue.follow_disk(it.disk).unwrap();
        assert!(mask() == it.all && have_workers(Mask::only(it.disk)));

        Mask::only(it.other).apply().unwrap();
        commit(queue);
        let placement = queue.placement.as_mut().unwrap();
        check(placement);
        assert!(placement.has_ended);
        // The queue's other threads were not moved, and the workers follow those.
        assert!(mask() == Mask::only(it.other) && have_workers(it.all));
    });
}

#[test]
fn a_cpuset_that_loses_the_disks_cpu_during_a_hold_does_not_confine_the_thread_later() {
    with_two_cpus(|it, _| {
        let root = Path::new("/sys/fs/cgroup/cpuset");
        let Ok(set) = tempfile::tempdir_in(root) else {
            return skipped!("a_cpuset_that_loses_the_disks_cpu: it needs root and cpusets v1");
        };
        let set = set.keep();
        let write = |file: &str, text: &str| fs::write(set.join(file), text).unwrap();
        let both = format!("{},{}", it.other, it.disk);
        write("cpuset.mems", &fs::read_to_string(root.join("cpuset.mems")).unwrap());
        write("cpuset.cpus", &both);
        let home = fs::read_to_string("/proc/thread-self/cpuset").unwrap();
        write("tasks", "0");
        let before = mask();
        let mut placement = it.placement();
        placement.around(|| write("cpuset.cpus", &it.other.to_string()));
        check(&mut placement);
        write("cpuset.cpus", &both);
        let after = (placement.has_ended, mask());
        drop(placement);
        fs::write(root.join(home.trim().trim_start_matches('/')).join("tasks"), "0").unwrap();
        // The mover can outlast its join for a moment.
        let deadline = Instant::now() + Duration::from_secs(60);
        while fs::remove_dir(&set).is_err() && Instant::now() < deadline {
            thread::yield_now();
        }
        assert_eq!(after, (true, before));
    });
}

#[test]
fn freeing_the_workers_is_tried_again_until_it_succeeds() {
    if cpus::is_filtered() {
        return skipped!("freeing_the_workers_is_tried_again: it needs no seccomp filter");
    }
    let (orders, received) = crossbeam_channel::unbounded();
    orders.send(Order::Free).unwrap();
    let (done, successes) = crossbeam_channel::unbounded();
    let mut failures = [libc::EMFILE, libc::ENOMEM].map(io::Error::from_raw_os_error).into_iter();
    let mover = thread::spawn(move || {
        workers::obey(&received, |order| match failures.next() {
            Some(error) => Err(error),
            None => done.send(order).map_err(io::Error::other),
        });
    });
    assert!(matches!(successes.recv_timeout(Duration::from_secs(60)), Ok(Order::Free)));
    drop(orders);
    mover.join().unwrap();
    assert_eq!(successes.len(), 0);
}
