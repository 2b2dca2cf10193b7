//! The events that a log emits to a `tracing` subscriber.

#![allow(clippy::unwrap_used, reason = "the helpers of a test file are tests")]

use std::assert_matches;
use std::fmt::Write;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringwal::io::{Completion, IoQueue, Op, Wake};
use ringwal::{Error, Log, Result, SimDisk, SimFault, SlowCommit};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

/// Keeps every event as a line.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<String>>>);

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        write!(self.0, " {field}={value:?}").unwrap();
    }
}

impl Subscriber for Lines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("ringwal")
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = Line(event.metadata().level().to_string());
        event.record(&mut line);
        self.0.lock().unwrap().push(line.0);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

impl Lines {
    fn wait_for(&self, what: &str) {
        let deadline = support::Deadline::start();
        while !self.0.lock().unwrap().iter().any(|line| line.contains(what)) {
            deadline.check();
            std::thread::park_timeout(Duration::from_millis(1));
        }
    }

    /// Asserts that such an event was emitted, with the `log` field.
    #[track_caller]
    fn expect(&self, level: &str, what: &str) {
        let lines = self.0.lock().unwrap();
        let is_it = |line: &String| line.starts_with(level) && line.contains(what);
        let found = lines.iter().find(|line| is_it(line));
        assert!(found.is_some_and(|line| line.contains(" log=")), "{level} {what}: {lines:#?}");
    }
}

#[test]
fn a_log_emits_its_events() {
    let lines = Lines::default();
    tracing::subscriber::set_global_default(lines.clone()).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let log = Log::builder(dir.path()).segment_bytes(4096).open().unwrap();
    lines.expect("INFO", "opened");
    lines.expect("INFO", "chose a backend");
    (0..3).for_each(|n| {
        log.append([n; 3000]).unwrap();
    });
    log.close().unwrap();
    lines.expect("DEBUG", "started a segment");
    lines.expect("DEBUG", "prepared a spare segment");

    let disk = SimDisk::new(1);
    let log = Log::builder("sim").segment_bytes(8192).spare_segments(0).disk(&disk).open().unwrap();
    log.append([1; 5000]).unwrap();
    disk.set_capacity(Some(0));
    assert!((0..9).any(|_| log.append([1; 5000]).is_err()), "the disk is full");
    lines.expect("ERROR", "the disk is full");
    disk.set_capacity(None);
    log.append([1; 5000]).unwrap();
    lines.expect("INFO", "appends can continue");
    disk.fail_from(0, SimFault::Errno(5));
    assert!((0..9).any(|_| log.append([1; 5000]).is_err()), "the disk fails");
    lines.expect("ERROR", "the log has failed");

    // The queue accepts the first write only once the stall has been reported.
    lines.0.lock().unwrap().clear();
    let (builder, theirs) = (Log::builder(dir.path()), lines.clone());
    let builder = builder.inline(false).on_stall(Duration::from_millis(10), |_| ());
    let log = builder.open_wrapped(|queue| Box::new(Hanging(queue, theirs))).unwrap();
    log.append("late").unwrap();
    lines.wait_for("the stall has ended");
    lines.expect("WARN", "the disk is stalled");
    lines.expect("INFO", "the stall has ended");
}

#[test]
fn a_failure_is_answered_while_the_subscriber_is_blocked() {
    // The subscriber is global.
    if support::subprocess::own_dir().is_none() {
        let name = "a_failure_is_answered_while_the_subscriber_is_blocked";
        return support::subprocess::run(name, &tempfile::tempdir().unwrap(), None, &[]);
    }
    let lines = Lines::default();
    tracing::subscriber::set_global_default(lines.clone()).unwrap();
    let disk = SimDisk::new(1);
    let log = Log::builder("sim").segment_bytes(65_536).disk(&disk).open().unwrap();
    log.append("healthy").unwrap();
    support::repeat_while(|| log.step());
    let ticket = log.submit("lost").unwrap();
    let (sender, callback) = channel();
    ticket.on_done(move |outcome| sender.send(outcome).unwrap());
    disk.fail_from(0, SimFault::Errno(5));
    std::thread::scope(|scope| {
        // As a program holds the lock of stdout, to which a subscriber prints.
        let held = lines.0.lock().unwrap();
        let ring_thread = scope.spawn(|| log.run_until(|| false));
        let outcome = callback.recv_timeout(Duration::from_secs(60));
        drop(held);
        assert_matches!(outcome, Ok(Err(Error::Poisoned(_))));
        ring_thread.join().unwrap();
    });
    assert!(matches!(log.close(), Err(Error::Poisoned(_))));
    lines.expect("ERROR", "the log has failed");
}

#[test]
fn a_slow_commit_is_a_warning_only_from_100_ms_with_its_queue_time() {
    // The subscriber is global.
    if support::subprocess::own_dir().is_none() {
        let name = "a_slow_commit_is_a_warning_only_from_100_ms";
        return support::subprocess::run(name, &tempfile::tempdir().unwrap(), None, &[]);
    }
    let lines = Lines::default();
    tracing::subscriber::set_global_default(lines.clone()).unwrap();
    for (queued_millis, committed_millis, level) in
        [(0, 50, "DEBUG"), (100, 0, "WARN"), (0, 100, "WARN"), (50, 50, "WARN")]
    {
        // A pause of this process can make a commit longer than intended, so repeat it then.
        support::poll_until(|| {
            let Some(slow) = delayed_commit(queued_millis, committed_millis) else { return false };
            if level == "DEBUG" && slow.queued + slow.committed >= Duration::from_millis(100) {
                return false;
            }
            let queued = slow.queued.as_micros();
            let committed = slow.committed.as_micros();
            let seq = slow.first_seq;
            let event = format!(
                "slow commit: {slow} log=/sim first_seq={seq} last_seq={seq} \
                 queued_micros={queued} committed_micros={committed}"
            );
            lines.expect(level, &event);
            true
        });
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_follower_emits_the_warnings_of_its_mount_once() {
    use ringwal::replication::{Follower, WalShipper};

    const TEST: &str = "a_follower_emits_the_warnings_of_its_mount_once";
    // The subscriber is global.
    let Some(disk) = support::subprocess::own_dir() else {
        let make = r#"mkfs.ext4 -q "$IMAGE" 20M && tune2fs -o nobarrier "$IMAGE""#;
        return support::subprocess::run(TEST, &tempfile::tempdir().unwrap(), Some(make), &[]);
    };
    let leader = tempfile::tempdir().unwrap();
    let log = Log::open(leader.path()).unwrap();
    let shipper = WalShipper::new(log.consumers());
    let lines = Lines::default();
    tracing::subscriber::set_global_default(lines.clone()).unwrap();
    // The first follower creates the replica, and the second opens it.
    for followers in 1..=2 {
        let mut follower = Follower::open(disk.join("replica"), "standby").unwrap();
        for _ in 0..2 {
            log.append("one").unwrap();
            support::catch_up(&mut follower, &shipper).unwrap();
        }
        lines.expect("WARN", "nobarrier");
        let lines = lines.0.lock().unwrap().clone();
        assert_eq!(lines.iter().filter(|line| line.contains("nobarrier")).count(), followers);
    }
}

/// Delays a commit in the queue and on the disk. Returns it if the metrics list it as slow.
fn delayed_commit(queued_millis: u64, committed_millis: u64) -> Option<SlowCommit> {
    let pause = |millis| crossbeam_channel::after(Duration::from_millis(millis)).recv().unwrap();
    let log = Log::builder("sim").segment_bytes(65_536).disk(&SimDisk::new(1)).open().unwrap();
    support::repeat_while(|| log.step());
    log.append("the usual time").unwrap();
    support::repeat_while(|| log.step());
    let ticket = log.submit("slow").unwrap();
    pause(queued_millis);
    log.step();
    assert!(!ticket.is_done());
    pause(committed_millis);
    support::repeat_while(|| log.step());
    log.metrics().slow_commits.into_iter().find(|slow| slow.first_seq == ticket.seq())
}

struct Hanging(Box<dyn IoQueue>, Lines);

impl IoQueue for Hanging {
    fn submit(&mut self, token: u64, op: Op) {
        if matches!(op, Op::Write { .. }) {
            self.1.wait_for("stalled_millis");
        }
        self.0.submit(token, op);
    }

    fn wait(&mut self, timeout: Option<Duration>, done: &mut Vec<Completion>) -> Result<()> {
        self.0.wait(timeout, done)
    }

    fn in_flight(&self) -> usize {
        self.0.in_flight()
    }

    fn waker(&self) -> Arc<dyn Wake> {
        self.0.waker()
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_file_that_cannot_get_the_list_of_state_causes_a_warning() {
    use std::process::Command;

    const TEST: &str = "a_file_that_cannot_get_the_list_of_state_causes_a_warning";
    const LOG: &str = "RINGWAL_LISTED_LOG";
    if let Some(dir) = std::env::var_os(LOG) {
        let lines = Lines::default();
        tracing::subscriber::set_global_default(lines.clone()).unwrap();
        Log::open(dir).unwrap().append("one").unwrap();
        lines.wait_for("fewer users can open them");
        return lines.expect("WARN", "fewer users can open them");
    }
    let dir = tempfile::tempdir().unwrap();
    Log::open(dir.path()).unwrap().close().unwrap();
    // A user namespace has no name for the listed user.
    let inside = |command: &[String]| {
        let script = r#"setfacl -m u:4712:r "$0/state" && unshare --user --map-current-user "$@""#;
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(dir.path()).args(command);
        shell.env(LOG, dir.path()).output().unwrap()
    };
    if !inside(&["true".to_owned()]).status.success() {
        return support::skipped!("{TEST}: it needs setfacl and user namespaces");
    }
    let output = inside(&support::subprocess::program(TEST));
    assert!(output.status.success(), "{output:?}");
}
