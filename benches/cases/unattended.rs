//! The cost of consumers and retention.

use std::time::Duration;

use ringwal::{Consumer, Log, Retention, Seq};

use crate::process::cpu_seconds;
use crate::records::{
    INGEST_TICKETS, INGEST_WINDOW_BYTES, RECORD_BYTES, check, checked, fill, numbered,
};
use crate::rounds::{Bound, Figure, Outcome, Setup, interleave_for, seconds};
use crate::window::keep_in_flight;

const MIB: u64 = 1 << 20;
/// The consumer commits after this many records.
const COMMIT_EVERY: u64 = 16_384;

/// Appends numbered records of 1 KiB up to `last`, at the default level, with a window in flight.
///
/// [`fill`] would not suit a consumer. Its `Queued` records are synced so late that the memory for
/// tails is full before the consumer may read them, so it would read them from the disk.
fn ingest(log: &Log, last: u64) -> Outcome<()> {
    const BYTES: usize = 1024;
    const RECORDS_PER_TICKET: u64 = (INGEST_WINDOW_BYTES / INGEST_TICKETS / BYTES) as u64;
    let tickets = (1..=last).filter_map(|seq| {
        let ticket = log.submit(numbered::<BYTES>(seq));
        (seq.is_multiple_of(RECORDS_PER_TICKET) || seq == last || ticket.is_err()).then_some(ticket)
    });
    Ok(keep_in_flight(INGEST_TICKETS, tickets, |commit| commit.wait().map(drop))?)
}

/// Checks the records up to `last`, and commits as it goes.
fn consume(consumer: &mut Consumer, last: Seq) -> Outcome<()> {
    while consumer.next_seq() <= last {
        let record = checked(consumer.next().expect("the log is open")?);
        if record.seq().get().is_multiple_of(COMMIT_EVERY) || record.seq() == last {
            consumer.commit(record.position())?;
        }
    }
    Ok(())
}

/// Ingest into a spool whose consumer runs in the same process, relative to a plain log. The time
/// includes the consumer's last commit. Afterwards, both logs are verified from their files.
pub(crate) fn ingest_with_consumer(setup: &Setup) -> Outcome<Vec<Figure>> {
    let last = setup.log_bytes >> 10;
    let plain = |_| {
        let dir = setup.new_dir()?;
        let log = Log::open(dir.path())?;
        let time = seconds(|| ingest(&log, last))?;
        log.close()?;
        check(dir.path(), last).map(|()| time)
    };
    let consumed = |_| {
        let dir = setup.new_dir()?;
        // Within this limit, the spool has the segments of the plain log, and frees no record.
        let spool = Retention::new().bytes(8192 * MIB).beyond_checkpoint(true);
        let log = Log::builder(dir.path())
            .retention(spool.refuse_when_full(true))
            .on_stall(Duration::from_secs(1), |_| eprintln!("the disk stalled"))
            .open()?;
        let mut consumer = log.consumer("sink")?;
        let time = seconds(|| {
            let sink = std::thread::spawn(move || consume(&mut consumer, Seq::new(last)));
            ingest(&log, last)?;
            sink.join().expect("the records are intact")
        })?;
        log.close()?;
        check(dir.path(), last).map(|()| time)
    };
    let [plain, consumed] = interleave_for(5, [&plain, &consumed])?;
    let name = "ingest with a consumer, of a plain log";
    let ratio = plain.over(&consumed);
    println!("{name}: {ratio}, at {:.0} MiB/s", (setup.log_bytes / MIB) as f64 / consumed.median());
    let expected = if setup.disk == "gp3" { 0.93 } else { 0.78 };
    Ok(vec![Figure::new(name, ratio.median(), Bound::Speed(expected))])
}

/// The peak size of a log under full-speed ingest, relative to its limit.
pub(crate) fn retention(setup: &Setup) -> Outcome<Vec<Figure>> {
    let of = |(limit, last): (u64, u64)| {
        let (dir, mut peak) = (setup.new_dir()?, 0);
        let retention = Retention::new().bytes(limit).beyond_checkpoint(true);
        let log = Log::builder(dir.path()).retention(retention).open()?;
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| fill(&log, last));
            support::poll_until(|| {
                peak = peak.max(support::disk_bytes(dir.path()));
                writer.is_finished()
            });
            writer.join().expect("the writer does not panic")
        })?;
        log.close()?;
        check(dir.path(), last)?;
        let name = format!("peak disk use, of a limit of {} MiB", limit / MIB);
        Ok(Figure::new(name, peak as f64 / limit as f64, Bound::AtMost(1.0625)))
    };
    let records = setup.log_bytes >> 10;
    [(MIB, records / 16), (setup.log_bytes / 4, 2 * records)].into_iter().map(of).collect()
}

/// The CPU time per append in microseconds. It includes reading the records back, which must
/// happen before retention frees them.
fn cpu_per_append(log: &Log) -> Outcome<f64> {
    const GROUPS: u32 = 80;
    const GROUP_RECORDS: u32 = 50;
    let cpu_before = cpu_seconds()?;
    for _ in 0..GROUPS {
        let first = log.appended_seq().next();
        for seq in (first.get()..).take(GROUP_RECORDS as usize) {
            log.append(numbered::<RECORD_BYTES>(seq))?;
        }
        let found = log.reader_from(first)?.map_while(Result::ok).map(checked);
        assert_eq!(found.count(), GROUP_RECORDS as usize);
    }
    Ok((cpu_seconds()? - cpu_before) * 1e6 / f64::from(GROUPS * GROUP_RECORDS))
}

/// The CPU time per append while a stopped consumer holds at least 4,000 segments beyond the limit
/// of retention, relative to a log without a consumer.
pub(crate) fn held_segments(setup: &Setup) -> Outcome<Vec<Figure>> {
    let dirs = [setup.new_dir()?, setup.new_dir()?];
    let retention = || Retention::new().bytes(MIB).beyond_checkpoint(true);
    let open = |dir| Log::builder(dir).retention(retention()).open();
    let (plain, holding) = (open(dirs[0].path())?, open(dirs[1].path())?);
    drop(holding.consumer("stopped")?);
    while holding.segments().len() < 4000 {
        cpu_per_append(&holding)?;
    }
    let [none, held] =
        interleave_for(5, [&|_| cpu_per_append(&plain), &|_| cpu_per_append(&holding)])?;
    let (segments, last) = (holding.segments().len(), holding.durable_seq().get());
    holding.close()?;
    check(dirs[1].path(), last)?;
    let name = "CPU time per append with 4,000 held segments, of that with none";
    println!("{name}: {held} us with up to {segments} segments; {none} us");
    Ok(vec![Figure::new(name, held.over(&none).median(), Bound::AtMost(1.5))])
}
