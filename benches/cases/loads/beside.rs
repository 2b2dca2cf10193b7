//! The latency of a service while a tool reads its log from the disk, and the tool's time.
//!
//! Records of 1 KiB arrive at random times. Each tool gets a new log with default options, which
//! writes its backlog with direct I/O, so none of that is in the page cache. Outputs are files on
//! the log's volume, and their sync counts as part of the tool. A replica and one backup are in
//! memory, which stands for another disk. All must have the whole backlog, and the log every
//! record. `RINGWAL_BENCH_COMMAND` names another `ringwal` command, such as the last release's.

use std::env;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use ringwal::Log;

use crate::loads::appenders::paced_into;
use crate::loads::load::Load;
use crate::loads::subject::{FILL_STEP_BYTES, Subject, Ticket, Wal};
use crate::records::{checked, numbered};
use crate::rounds::{Bound, Figure, Outcome, Setup, seconds};

const RECORD_BYTES: usize = 1024;
/// The log prepares its spares during this time, which is not measured.
const WARM_UP: Duration = Duration::from_millis(500);
const ALONE: Duration = Duration::from_secs(2);
/// The appends end after this time even if the tool starves, so that the disk does not fill.
const TIME_MAX: Duration = Duration::from_secs(15);

/// The rates of appends in MB/s, and the goals on the cloud volume: at the low rate relative to the
/// service alone, and at the high one, which fills the volume, to the service beside a consumer.
const LOW_RATE: u64 = 10;
const HIGH_RATE: u64 = 50;
const LOW_GOAL: f64 = 2.5;
const HIGH_GOAL: f64 = 1.25;

#[derive(Clone, Copy, PartialEq)]
enum Tool {
    None,
    Consumer,
    Verify,
    Backup,
    BackupBeside,
    Export,
    Dump,
    DumpReverse,
    Tail,
    Follower,
}

const TOOLS: [(Tool, &str); 8] = [
    (Tool::Verify, "verify"),
    (Tool::Backup, "a backup to another disk"),
    (Tool::BackupBeside, "a backup to the same disk"),
    (Tool::Export, "export"),
    (Tool::Dump, "dump"),
    (Tool::DumpReverse, "dump --reverse"),
    (Tool::Tail, "a consumer's tail"),
    (Tool::Follower, "a new follower"),
];

struct Measured {
    mean_millis: f64,
    tool_seconds: f64,
}

impl Measured {
    fn print(&self, name: &str, alone: &Measured) {
        let Measured { mean_millis, tool_seconds } = self;
        let ratio = mean_millis / alone.mean_millis;
        println!("  {name:<26} {mean_millis:7.2} ms {ratio:6.2} of alone {tool_seconds:6.2} s");
    }
}

pub(crate) fn beside(setup: &Setup) -> Outcome<Vec<Figure>> {
    if setup.skips_without_direct_io("beside")? {
        return Ok(Vec::new());
    }
    let bytes = (setup.log_bytes as usize / 2).next_multiple_of(FILL_STEP_BYTES);
    let backlog = (bytes / RECORD_BYTES) as u64;
    let mut figures = Vec::new();
    for rate in [LOW_RATE, HIGH_RATE] {
        let alone = Tool::None.measure(setup, backlog, rate)?;
        println!(
            "a service at {rate} MB/s takes {:.2} ms alone; its mean latency beside a tool, and \
             the tool's time for {} MiB:",
            alone.mean_millis,
            bytes >> 20
        );
        let consumer = Tool::Consumer.measure(setup, backlog, rate)?;
        consumer.print("a consumer in its process", &alone);
        let (baseline, of, goal) = match rate {
            LOW_RATE => (&alone, "alone", LOW_GOAL),
            _ => (&consumer, "beside a consumer", HIGH_GOAL),
        };
        for (tool, name) in TOOLS {
            let measured = tool.measure(setup, backlog, rate)?;
            measured.print(name, &alone);
            let name = format!("mean latency at {rate} MB/s beside {name}, of that {of}");
            let ratio = measured.mean_millis / baseline.mean_millis;
            figures.push(Figure::new(name, ratio, Bound::Cost(goal)));
        }
    }
    // Other disks have no goal.
    Ok(if setup.disk == "gp3" { figures } else { Vec::new() })
}

/// Runs the service at `rate` MB/s, for as long as `tool` runs on another thread.
fn serve<'a>(
    mut submit: impl FnMut(&mut [u8]) -> Outcome<Ticket<'a>>,
    rate: u64,
    tool: impl FnOnce() -> Outcome<()> + Send,
) -> Outcome<Measured> {
    let gap = Duration::from_secs_f64(RECORD_BYTES as f64 / (rate as f64 * 1e6));
    let start = Instant::now();
    paced_into(&mut submit, RECORD_BYTES, gap, 0, || start.elapsed() >= WARM_UP)?;
    thread::scope(|scope| {
        let tool = scope.spawn(|| seconds(tool));
        let is_over = || tool.is_finished() || start.elapsed() >= TIME_MAX;
        let mean_millis = paced_into(submit, RECORD_BYTES, gap, 1, is_over)?;
        Ok(Measured { mean_millis, tool_seconds: tool.join().expect("the records are intact")? })
    })
}

#[expect(clippy::disallowed_methods, reason = "the pause is the measurement; it awaits no event")]
fn idle() -> Outcome<()> {
    thread::sleep(ALONE);
    Ok(())
}

impl Tool {
    fn measure(self, setup: &Setup, backlog: u64, rate: u64) -> Outcome<Measured> {
        let dir = setup.new_dir()?;
        let log = Log::open(dir.path())?;
        let subject = Subject::empty(Wal::Ringwal(log.clone()), dir);
        while subject.records() < backlog {
            subject.fill_step(RECORD_BYTES)?;
        }
        let is_elsewhere = matches!(self, Tool::Backup | Tool::Follower);
        let disk = if is_elsewhere { &setup.tmpfs } else { &setup.dir };
        let results = tempfile::tempdir_in(disk)?;
        let run = || self.run(&log, backlog, results.path());
        let measured = serve(|record| subject.submit(record), rate, run)?;
        subject.close_and_verify(Load::Ingest { record_bytes: RECORD_BYTES })?;
        self.check(backlog, results.path())?;
        Ok(measured)
    }

    fn run(self, log: &Log, backlog: u64, results: &Path) -> Outcome<()> {
        const RAW: [&str; 4] = ["--format", "raw", "--framing", "len32"];
        let (dir, copy) = (log.dir(), results.join("copy"));
        let mut command = Command::new(program());
        match self {
            Tool::None => return idle(),
            Tool::Consumer => {
                let mut consumer = log.consumer("sink")?;
                for _ in 0..backlog {
                    checked(consumer.next().expect("the log is open")?);
                }
                return Ok(());
            }
            Tool::Verify => command.args(["verify", "--json"]).arg(dir),
            Tool::Backup | Tool::BackupBeside => command.arg("backup").arg(dir).arg(copy),
            Tool::Export => command.arg("export").arg(dir),
            Tool::Dump => command.arg("dump").arg(dir).args(RAW),
            Tool::DumpReverse => command.args(["dump", "--reverse"]).arg(dir).args(RAW),
            Tool::Tail => {
                // `--output` is paced in the same way, but takes no binary records.
                command.args(["tail", "--consumer", "sink", "--commit-on-read"]).arg(dir).args(RAW)
            }
            Tool::Follower => {
                command.arg("follow").arg(copy).args(["--name", "standby", "--once", "--"]);
                command.arg(program()).arg("ship").arg(dir)
            }
        };
        let output = File::create(results.join("output"))?;
        succeed(command.stdout(output.try_clone()?))?;
        Ok(output.sync_all()?)
    }

    /// Checks that the tool has delivered the log from its start, and at least the backlog.
    fn check(self, backlog: u64, results: &Path) -> Outcome<()> {
        let (copy, output) = (results.join("copy"), results.join("output"));
        let records = match self {
            Tool::None | Tool::Consumer => return Ok(()),
            Tool::Verify => {
                let report: serde_json::Value = serde_json::from_slice(&fs::read(output)?)?;
                report["records"].as_u64().ok_or("verify reported no records")?
            }
            Tool::Backup | Tool::BackupBeside | Tool::Follower => count_in_log(&copy)?,
            Tool::Export => {
                let mut import = Command::new(program());
                succeed(import.args(["import", "--from", "jsonl"]).arg(output).arg(&copy))?;
                count_in_log(&copy)?
            }
            Tool::DumpReverse => {
                let output = fs::read(output)?;
                count(output.rchunks(4 + RECORD_BYTES).map(|framed| Ok(&framed[4..])))?
            }
            Tool::Dump | Tool::Tail => {
                let output = fs::read(output)?;
                count(output.chunks(4 + RECORD_BYTES).map(|framed| Ok(&framed[4..])))?
            }
        };
        assert!(records >= backlog, "the tool has delivered {records} of {backlog} records");
        Ok(())
    }
}

fn program() -> std::ffi::OsString {
    env::var_os("RINGWAL_BENCH_COMMAND").unwrap_or(env!("CARGO_BIN_EXE_ringwal").into())
}

fn succeed(command: &mut Command) -> Outcome<()> {
    let output = command.output()?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{command:?} failed: {message}").into());
    }
    Ok(())
}

/// Counts records, which must be numbered from 1.
fn count(records: impl Iterator<Item = Outcome<impl AsRef<[u8]>>>) -> Outcome<u64> {
    let mut seq = 0;
    for record in records {
        seq += 1;
        assert_eq!(record?.as_ref(), numbered::<RECORD_BYTES>(seq));
    }
    Ok(seq)
}

fn count_in_log(dir: &Path) -> Outcome<u64> {
    count(Log::builder(dir).read_only()?.map(|record| Ok(record?.data().to_vec())))
}
