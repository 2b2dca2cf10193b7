//! A frozen file system, on which every write hangs.
//!
//! The test prints how late each report was. That measures the watchdog, and is not asserted.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, channel};

use ringwal::Stall;
use ringwal::kv::DataWal;
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};

use super::*;

const THRESHOLD: Duration = Duration::from_millis(200);

/// Freezes the mount `$1` until standard input closes. It also thaws after 60 s, because a killed
/// process cannot exit while it waits for a frozen file system.
const FREEZE: &str = "trap '' INT TERM HUP PIPE; mountpoint -q \"$1\" && fsfreeze -f \"$1\" || exit
    echo frozen; timeout 60 cat; fsfreeze -u \"$1\"";

struct Frozen(Child);

impl Frozen {
    fn new(mount: &Path) -> Option<Frozen> {
        let mut shell = Command::new("sh");
        shell.args(["-c", FREEZE, "sh"]).arg(mount).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut frozen = Frozen(shell.spawn().unwrap());
        let answer = BufReader::new(frozen.0.stdout.as_mut().unwrap()).lines().next();
        answer.map(|_| frozen)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        self.0.wait().unwrap();
    }
}

/// The reports of the logs on one mount.
struct Watch<'a> {
    mount: &'a Path,
    backend: BackendKind,
    stalls: Receiver<(Stall, Instant)>,
    #[cfg(feature = "metrics")]
    recorder: metrics_exporter_prometheus::PrometheusHandle,
}

impl Watch<'_> {
    /// The highest value of the gauge. Without the feature there is none.
    fn gauge(&self) -> Option<f64> {
        #[cfg(feature = "metrics")]
        let text = self.recorder.render();
        #[cfg(not(feature = "metrics"))]
        let text = String::new();
        let lines = text.lines().filter(|line| line.starts_with("ringwal_stalled_seconds{"));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).reduce(f64::max)
    }

    /// Runs `call` on `threads` threads while the file system is frozen, and then thaws it.
    fn hang(
        &self,
        (name, threads): (&str, usize),
        stalled_for: impl Fn() -> Duration,
        call: impl Fn() -> ringwal::Result<()> + Sync,
    ) {
        let deadline = support::Deadline::start();
        // Wait until the watchdog has seen the end of any earlier stall.
        while !stalled_for().is_zero() || self.gauge().is_some_and(|seconds| seconds > 0.0) {
            deadline.check();
            std::thread::park_timeout(Duration::from_millis(5));
        }
        self.stalls.try_iter().for_each(drop);
        std::thread::scope(|scope| {
            let frozen = Frozen::new(self.mount).unwrap();
            let since = Instant::now();
            let callers: Vec<_> = (0..threads).map(|_| scope.spawn(&call)).collect();
            // On a loaded machine, there may be reports from before the freeze.
            let (stall, at) = loop {
                deadline.check();
                let report = self.stalls.recv_timeout(Duration::from_secs(30)).expect(name);
                if stalled_for() >= THRESHOLD {
                    break report;
                }
            };
            assert!(stall.duration >= THRESHOLD, "{name}");
            let late = at.saturating_duration_since(since + THRESHOLD).as_secs_f64() * 1e3;
            let (backend, operation) = (self.backend, stall.operation);
            eprintln!("MEASURED {backend}, {name} ({operation}): {late:.1} ms after the threshold");
            let first = self.gauge();
            while first.is_some() && self.gauge() <= first {
                deadline.check();
                assert!(since.elapsed() < Duration::from_secs(30), "{name}: the gauge is stuck");
                std::thread::park_timeout(Duration::from_millis(5));
            }
            drop(frozen);
            callers.into_iter().for_each(|caller| caller.join().unwrap().unwrap());
        });
    }
}

#[test]
fn a_frozen_file_system_is_reported_while_it_hangs() {
    run_case("a_frozen_file_system_is_reported_while_it_hangs", frozen, Some(EXT4));
}

fn frozen(dir: &Path, backend: BackendKind) {
    let mount = dir.parent().unwrap();
    if Frozen::new(mount).is_none() {
        return skip("fsfreeze failed");
    }
    let (sender, stalls) = channel();
    let report = move |stall: &Stall| drop(sender.send((stall.clone(), Instant::now())));
    #[cfg(feature = "metrics")]
    let recorder =
        metrics_exporter_prometheus::PrometheusBuilder::new().install_recorder().unwrap();
    let watch = Watch {
        mount,
        backend,
        stalls,
        #[cfg(feature = "metrics")]
        recorder,
    };

    let options = builder(dir, backend).note_after(None).on_stall(THRESHOLD, report.clone());
    let log = options.open().unwrap();
    append(&log, 1);
    let age = || log.stalled_for();
    watch.hang(("20 threads", 20), age, || log.append("a leader").map(drop));
    watch.hang(("a ticket", 1), age, || log.submit("the ring thread")?.wait().map(drop));
    watch.hang(("a checkpoint", 1), age, || log.checkpoint(Seq::FIRST, ""));
    watch.hang(("a rotation", 1), age, || log.rotate());
    watch.hang(("a new spare", 1), age, || log.append([0; 300_000]).map(drop));
    log.close().unwrap();
    assert_eq!(support::contents(&builder(dir, backend).open().unwrap()).len(), 23);

    let config = WalConfig { dir: mount.join("wal"), segment_size: 65_536, ..Default::default() };
    let options = WalHandle::builder(config).backend(backend).on_stall(THRESHOLD, report.clone());
    let (wal, _, _) = options.open().unwrap();
    let event = SignalEvent { entity_id: 1, signal_type: 1, weight: 1.0, timestamp_nanos: 1 };
    watch.hang(("an event", 1), || wal.stalled_for(), || wal.append(event).map(drop));
    wal.shutdown().unwrap();

    let options = DataWal::builder(mount.join("kv")).segment_bytes(SEGMENT_BYTES).backend(backend);
    let store = options.on_stall(THRESHOLD, report.clone()).open().unwrap();
    watch.hang(("a put", 1), || store.stalled_for(), || store.put("key", "value"));
    store.close().unwrap();

    let options = Streams::builder(mount.join("streams")).segment_bytes(SEGMENT_BYTES);
    let streams = options.backend(backend).on_stall(THRESHOLD, report).open().unwrap();
    watch.hang(
        ("a stream", 1),
        || streams.stalled_for(),
        || streams.stream(1)?.append("x").map(drop),
    );
}
