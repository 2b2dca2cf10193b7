//! The masks of a thread that is held, also when something else changes them.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use super::workers::Workers;
use super::*;
use crate::io::uring::UringQueue;
use crate::io::{AlignedBuf, IoQueue, Op, StdStorage, Strategy};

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

fn hold(placement: &mut Placement) -> Option<Hold> {
    Some(placement.begin().ok().flatten().unwrap())
}

#[test]
fn a_wait_is_on_the_disks_cpu_unless_delays_have_freed_the_thread_and_its_workers() {
    with_two_cpus(|it, _| {
        let mut placement = it.placement();
        for _ in 0..3 {
            let hold = hold(&mut placement);
            assert!(mask() == Mask::only(it.disk) && have_workers(mask()));
            let (nothing, delay, now) = (Duration::ZERO, Duration::from_secs(1), Instant::now());
            placement.credit.count(nothing, delay, now);
            assert!(placement.end(hold).is_ok());
            assert!(mask() == it.all && have_workers(it.all));

            placement.credit.count(nothing, delay, now + Duration::from_secs(3600));
            assert!(placement.begin().is_ok_and(|hold| hold.is_none()) && mask() == it.all);
            placement.credit.count(nothing, delay, now - credit::PAUSE);
        }
    });
}

#[test]
fn the_thread_is_held_again_only_after_it_has_woken_on_another_cpu() {
    with_two_cpus(|it, _| {
        for (woken_on, is_held) in [(it.disk, false), (it.other, true)] {
            let mut placement = Placement { holds_left: 0, ..it.placement() };
            assert!(placement.begin().is_ok_and(|hold| hold.is_none()) && mask() == it.all);
            Mask::only(woken_on).apply().unwrap();
            assert!(placement.end(None).is_ok());
            Mask::ALL.apply().unwrap();
            assert!(placement.begin().is_ok_and(|hold| hold.is_some() == is_held));
        }
    });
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
        assert!(placement.begin().is_err());
        assert_eq!(mask(), it.all);
    });
    with_two_cpus(|it, _| {
        let mut placement = it.placement();
        let waiting = hold(&mut placement);
        install_filter();
        assert!(placement.end(waiting).is_err());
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
        assert!(queue.placement.as_ref().unwrap().has_ended);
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
