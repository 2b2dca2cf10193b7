//! The masks of a thread that is held, also when something else changes them.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use super::*;
use crate::io::uring::UringQueue;
use crate::io::{AlignedBuf, IoQueue, Op, StdStorage, Strategy};

struct Setting {
    all: Mask,
    disk: usize,
    other: usize,
    sibling: JoinHandle<()>,
    masks: Sender<Mask>,
    applied: Receiver<io::Result<()>>,
}

impl Setting {
    fn placement(&self) -> Placement {
        Placement::new(self.disk).unwrap()
    }

    /// Does what `taskset --all-tasks` does to the log's threads.
    fn taskset(&self, cpu: usize) {
        Mask::only(cpu).apply().unwrap();
        self.masks.send(Mask::only(cpu)).unwrap();
        self.applied.recv().unwrap().unwrap();
    }
}

fn mask() -> Mask {
    Mask::of_this_thread().unwrap()
}

fn have_workers(wanted: Mask) -> bool {
    let masks: Vec<Mask> = workers::list().unwrap().into_iter().flat_map(Mask::of).collect();
    !masks.is_empty() && masks.iter().all(|mask| *mask == wanted)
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
        let ((masks, wanted), (done, applied)) = (channel::<Mask>(), channel());
        let apply = move || wanted.iter().for_each(|it| done.send(it.apply()).unwrap());
        let (other, disk, sibling) = (cpus[0], cpus[1], thread::spawn(apply));
        test(&Setting { all: mask(), disk, other, sibling, masks, applied }, &mut queue);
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
            assert!(placement.end(hold, &it.sibling).is_ok());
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
            assert!(placement.end(None, &it.sibling).is_ok());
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
            let waiting = is_during_wait.then(|| hold(&mut placement));
            it.taskset(cpu);
            match waiting {
                Some(waiting) => assert!(placement.end(waiting, &it.sibling).is_err()),
                None => assert!(placement.begin().is_err()),
            }
            placement.leave(&it.sibling).unwrap();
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
        assert!(placement.end(waiting, &it.sibling).is_err());
        assert_eq!(mask(), Mask::only(it.disk));
    });
}

#[test]
fn a_queue_places_its_workers_until_its_thread_is_moved() {
    with_two_cpus(|it, queue| {
        move_workers(Mask::ALL).unwrap();
        queue.follow_disk(it.disk).unwrap();
        assert!(mask() == it.all && have_workers(Mask::only(it.disk)));

        it.taskset(it.other);
        commit(queue);
        assert!(queue.placement.is_none());
        // The queue's other threads were not moved, and the workers follow those.
        assert!(mask() == Mask::only(it.other) && have_workers(it.all));
    });
}
