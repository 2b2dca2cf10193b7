//! The options `auto_pin` and `ring_cpu`.

use std::fs;

use ringwal::{BackendKind, Error, Log, Strategy};
use support::subprocess;

/// The CPUs of each thread whose name starts with `prefix`, such as `0-3,8`.
fn cpus_of(prefix: &str) -> Vec<String> {
    let mut found = Vec::new();
    for task in fs::read_dir("/proc/self/task").unwrap() {
        let Ok(status) = fs::read_to_string(task.unwrap().path().join("status")) else { continue };
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim();
        if field("Name:").starts_with(prefix) {
            found.push(field("Cpus_allowed_list:").to_owned());
        }
    }
    found
}

fn only_the_ring_is_pinned(test: &str, kind: BackendKind) {
    let Some(dir) = subprocess::own_dir() else {
        return subprocess::run(test, &tempfile::tempdir().unwrap(), None, &[]);
    };
    let all = cpus_of("").remove(0);
    let Some((_, last)) = all.rsplit_once(['-', ',']) else {
        return support::skipped!("{test}: it needs two CPUs");
    };
    let builder = Log::builder(dir).backend(kind).strategy(Some(Strategy::LinkedFsync));
    let log = builder.ring_cpu(last.parse().ok()).open().unwrap();
    log.submit("one").unwrap().wait().unwrap();
    assert_eq!(cpus_of("ringwal-ring"), [last]);
    assert_eq!(log.backend().cpu, last.parse().ok());
    assert_eq!(cpus_of("ringwal").iter().filter(|cpus| **cpus != all).count(), 1);
    if log.backend().to_string().contains("only the ring thread is pinned") {
        return support::skipped!("{test}: this kernel cannot pin its workers");
    }
    let workers = cpus_of("iou-wrk");
    assert_eq!(workers.is_empty(), kind == BackendKind::Std);
    assert!(workers.iter().all(|cpus| cpus == last), "{workers:?}");
}

#[test]
fn the_ring_thread_and_its_workers_are_pinned() {
    let test = "pinning::the_ring_thread_and_its_workers_are_pinned";
    if subprocess::own_dir().is_some() || support::uring_runs(test) {
        only_the_ring_is_pinned(test, BackendKind::Uring);
    }
}

#[test]
fn the_std_backend_pins_its_ring_thread() {
    only_the_ring_is_pinned("pinning::the_std_backend_pins_its_ring_thread", BackendKind::Std);
}

#[test]
fn a_cpu_that_the_process_may_not_use_is_refused_with_those_that_work() {
    for cpu in [1024, usize::MAX] {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("log");
        let open = |cpu| Log::builder(&dir).ring_cpu(Some(cpu)).open();
        let Err(Error::Option { name: "ring_cpu", expected, .. }) = open(cpu) else { panic!() };
        assert!(!dir.exists());
        let advised = expected.split(['[', ',', ']']).nth(1).unwrap();
        open(advised.parse().unwrap()).unwrap();
    }
}

#[test]
fn a_callback_has_the_affinity_of_the_thread_that_opened_the_log() {
    let own_cpus = || {
        let status = fs::read_to_string("/proc/thread-self/status").unwrap();
        status.lines().find(|line| line.starts_with("Cpus_allowed_list:")).unwrap().to_owned()
    };
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    if log.backend().cpu.is_none() {
        let test = "pinning::a_callback_has_the_affinity_of_the_thread_that_opened_the_log";
        return support::skipped!("{test}: the log has pinned nothing on this machine");
    }
    let (seen, sights) = std::sync::mpsc::channel();
    for _ in 0..50 {
        let seen = seen.clone();
        log.submit("record").unwrap().on_done(move |_| seen.send(own_cpus()).unwrap());
        assert_eq!(sights.recv().unwrap(), own_cpus(), "{}", log.backend());
    }
}

#[test]
fn auto_pin_can_be_turned_off() {
    if !support::uring_runs("pinning::auto_pin_can_be_turned_off") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let log = Log::builder(dir.path()).auto_pin(false).open().unwrap();
    assert_eq!(log.backend().cpu, None);
    assert!(log.backend().to_string().contains("\npinning: none, because auto_pin is off\n"));
}
