//! What `ringwal ship` costs a writer, with default options and with `direct_io(true)`.
//!
//! Records of 1 KiB arrive at random times. The replica is in memory, because it stands for another
//! machine's disk. After each round it catches up, and both logs must have every record.

use std::time::{Duration, Instant};

use ringwal::replication::{Follower, WalShipper};
use ringwal::{Log, Seq};

use crate::confirmed::{self, NAME, confirm, with_commands};
use crate::loads::appenders;
use crate::loads::load::Load;
use crate::loads::subject::{Subject, Wal};
use crate::records::check;
use crate::rounds::{Bound, Figure, Outcome, Samples, Setup, interleave_for};

const RECORD_BYTES: usize = 1024;
const ROUNDS: usize = 5;
const RATES_MB: [u64; 4] = [10, 35, 60, 80];
/// The segments of a new log grow during this time, which is not measured.
const WARM_UP: Duration = Duration::from_millis(500);
const TIME: Duration = Duration::from_secs(2);

/// The goals on the cloud volume: for an append at the highest rate, relative to one without a
/// reader, and for a confirmed write, relative to a shipper in the writer's process.
const APPEND_GOAL: f64 = 1.5;
const CONFIRMED_GOAL: f64 = 2.0;

#[derive(Clone, Copy)]
enum Reader {
    None,
    Ship { is_always_direct: bool },
}

pub(crate) fn standby(setup: &Setup) -> Outcome<Vec<Figure>> {
    if setup.skips_without_direct_io("standby")? {
        return Ok(Vec::new());
    }
    let mut figures = Vec::new();
    for rate in RATES_MB {
        let name = format!("mean latency at {rate} MB/s with `ship`, of one without a reader");
        let time = |reader, round| mean_millis(setup, reader, rate, round);
        let [alone, default, direct] = interleave_for(
            ROUNDS,
            [
                &|round| time(Reader::None, round),
                &|round| time(Reader::Ship { is_always_direct: false }, round),
                &|round| time(Reader::Ship { is_always_direct: true }, round),
            ],
        )?;
        let ratio = report(&name, [&alone, &default, &direct]);
        if Some(&rate) == RATES_MB.last() {
            figures.push(Figure::new(name, ratio, Bound::AtMost(APPEND_GOAL)));
        }
    }

    let name = "median latency of a confirmed write among others, of an own shipper";
    let ratio = report(name, confirmed::mixed_millis(setup)?.each_ref());
    figures.push(Figure::new(name, ratio, Bound::AtMost(CONFIRMED_GOAL)));

    // Other disks have no goal.
    Ok(if setup.disk == "gp3" { figures } else { Vec::new() })
}

/// Prints times in milliseconds, and returns the ratio with default options.
fn report(name: &str, [baseline, default, direct]: [&Samples; 3]) -> f64 {
    println!("{name}, which takes {:.2} ms", baseline.median());
    for (options, times) in [("default", default), ("direct_io(true)", direct)] {
        println!("  {options}: {}; {:.2} ms", times.over(baseline), times.median());
    }
    default.over(baseline).median()
}

fn mean_millis(setup: &Setup, reader: Reader, rate_mb: u64, round: usize) -> Outcome<f64> {
    let dir = setup.new_dir()?;
    let leader = dir.path().to_path_buf();
    let log = match reader {
        Reader::None | Reader::Ship { is_always_direct: false } => Log::open(&leader)?,
        Reader::Ship { is_always_direct: true } => Log::builder(&leader).direct_io(true).open()?,
    };
    let shipper = WalShipper::new(log.consumers());
    let subject = Subject::empty(Wal::Ringwal(log), dir);
    let gap = Duration::from_secs_f64(RECORD_BYTES as f64 / (rate_mb as f64 * 1e6));
    let arrivals = |time| {
        let end = Instant::now() + time;
        appenders::paced(&subject, RECORD_BYTES, gap, round as u64, || Instant::now() >= end)
    };
    let run = || {
        arrivals(WARM_UP)?;
        arrivals(TIME)
    };
    let millis = match reader {
        Reader::None => run()?,
        Reader::Ship { .. } => {
            let replica = tempfile::tempdir_in(&setup.tmpfs)?;
            let millis = with_commands(&leader, replica.path(), || {
                confirm(Some(&shipper), Seq::NONE)?;
                let millis = run()?;
                confirm(Some(&shipper), Seq::NONE)?;
                Ok(millis)
            })?;
            Follower::open(replica.path(), NAME)?.promote(0)?;
            check(replica.path(), subject.records())?;
            millis
        }
    };
    subject.close_and_verify(Load::Ingest { record_bytes: RECORD_BYTES })?;
    Ok(millis)
}
