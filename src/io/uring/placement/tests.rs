//! The masks of a thread that is held, also when something else changes them.

use std::fs::{self, File};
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
    applied: Receiver<()>,
}

impl Setting {
    fn placement(&self) -> Placement {
        Placement::new(self.disk, true).unwrap()
    }

    /// Does what `taskset --all-tasks` does to the log's threads.
    fn taskset(&self, cpu: usize) {
        Mask::only(cpu).apply().unwrap();
        self.masks.send(Mask::only(cpu)).unwrap();
        self.applied.recv().unwrap();
    }
}

fn mask() -> Mask {
    Mask::of_this_thread().unwrap()
}

/// Runs `test` on a thread that may use all CPUs.
fn with_two_cpus(test: impl FnOnce(&Setting) + Send + 'static) {
    let name = thread::current().name().unwrap_or("?").to_owned();
    let run = move || {
        if cpus::is_filtered() || Mask::ALL.apply().is_err() || mask().cpus().count() < 2 {
            return skipped!("{name}: it needs two CPUs, and no seccomp filter");
        }
        let ((masks, wanted), (done, applied)) = (channel::<Mask>(), channel());
        let apply = move || wanted.iter().for_each(|it| done.send(it.apply().unwrap()).unwrap());
        let cpus: Vec<usize> = mask().cpus().collect();
        let (other, disk, sibling) = (cpus[0], cpus[1], thread::spawn(apply));
        test(&Setting { all: mask(), disk, other, sibling, masks, applied });
    };
    thread::spawn(run).join().unwrap();
}

#[test]
fn only_a_wait_is_on_the_disks_cpu() {
    with_two_cpus(|it| {
        for (may_hold, during) in [(true, Mask::only(it.disk)), (false, it.all)] {
            let mut placement = Placement::new(it.disk, may_hold).unwrap();
            for _ in 0..3 {
                let waiting = placement.begin().ok().unwrap();
                assert_eq!(mask(), during);
                assert!(placement.end(waiting, &it.sibling).is_ok());
                assert_eq!(mask(), it.all);
            }
        }
    });
}

#[test]
fn a_taskset_ends_the_placement_and_stays_in_force() {
    for (is_to_disk, is_during_wait) in [(false, false), (false, true), (true, false), (true, true)]
    {
        with_two_cpus(move |it| {
            let cpu = if is_to_disk { it.disk } else { it.other };
            let mut placement = it.placement();
            let waiting = is_during_wait.then(|| placement.begin().ok().unwrap());
            it.taskset(cpu);
            match waiting {
                Some(waiting) => assert!(placement.end(waiting, &it.sibling).is_err()),
                None => assert!(placement.begin().is_err()),
            }
            assert_eq!(mask(), Mask::only(cpu));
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
    // SAFETY: the kernel only reads the program, which outlives the call.
    unsafe {
        assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), 0);
        assert_eq!(libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &program), 0);
    }
}

#[test]
fn no_mask_is_set_after_a_filter_is_installed() {
    with_two_cpus(|it| {
        let mut placement = it.placement();
        install_filter();
        assert!(placement.begin().is_err());
        assert_eq!(mask(), it.all);
    });
    with_two_cpus(|it| {
        let mut placement = it.placement();
        let waiting = placement.begin().ok().unwrap();
        install_filter();
        assert!(placement.end(waiting, &it.sibling).is_err());
        assert_eq!(mask(), Mask::only(it.disk));
    });
}

/// The CPUs of each of the kernel's workers for this thread.
fn cpus_of_workers() -> Vec<String> {
    let own = fs::read_link("/proc/thread-self").unwrap();
    let name = format!("Name:\tiou-wrk-{}\n", own.file_name().unwrap().display());
    let tasks = fs::read_dir("/proc/self/task").unwrap().flatten();
    let statuses = tasks.filter_map(|task| fs::read_to_string(task.path().join("status")).ok());
    let cpus = |status: String| {
        status.lines().find_map(|it| it.strip_prefix("Cpus_allowed_list:\t")).map(str::to_owned)
    };
    statuses.filter(|status| status.starts_with(&name)).filter_map(cpus).collect()
}

#[test]
fn a_queue_places_its_workers_until_its_thread_is_moved() {
    with_two_cpus(|it| {
        let dir = tempfile::tempdir().unwrap();
        let queue = UringQueue::new(Arc::new(StdStorage::new(dir.path())), 1, false).ok();
        let follows = |mut queue: UringQueue| queue.follow_disk(it.disk, true).map(|()| queue).ok();
        let Some(mut queue) = queue.and_then(follows) else {
            return skipped!("a_queue_places_its_workers: it needs io_uring, and Linux 5.14");
        };
        queue.adopt(1, "a.seg", File::create(dir.path().join("a.seg")).unwrap());
        let commit = |queue: &mut UringQueue| {
            let (buf, sync) = (AlignedBuf::zeroed(4096), Some(Strategy::LinkedFsync));
            queue.submit(1, Op::Write { file: 1, offset: 0, buf, len: 4096, sync });
            let mut done = Vec::new();
            queue.wait(None, &mut done).unwrap();
            done.pop().unwrap().result.unwrap();
        };
        commit(&mut queue);
        assert_eq!(mask(), it.all);
        let workers = cpus_of_workers();
        assert!(!workers.is_empty() && workers.iter().all(|cpus| *cpus == it.disk.to_string()));

        it.taskset(it.other);
        commit(&mut queue);
        assert!(queue.placement.is_none());
        assert_eq!(mask(), Mask::only(it.other));
    });
}
