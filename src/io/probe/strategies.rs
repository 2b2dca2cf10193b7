//! Which strategies the probe tries, and which of them it chooses.

use std::io;
use std::time::{Duration, Instant};

use crate::error::Result;
use crate::filesystem::Filesystem;
use crate::io::{Refusal, Strategy};

/// The strategies to try: the requested one, or all. Excludes `Dsync` where it is unsafe.
pub(super) fn wanted(
    requested: Option<Strategy>,
    filesystem: &Filesystem,
    fill: bool,
    refused: &mut Vec<Refusal>,
) -> Vec<Strategy> {
    let risk = dsync_risk(filesystem, fill);
    match (requested, risk) {
        (Some(Strategy::Dsync), Some((why, advice))) => {
            let error = io::Error::new(io::ErrorKind::Unsupported, why);
            refused.push(Refusal::new("the strategy dsync", &error, advice.to_owned()));
            vec![Strategy::LinkedFsync]
        }
        (Some(requested), _) => vec![requested],
        (None, Some(_)) => vec![Strategy::LinkedFsync, Strategy::WriteThenSync],
        (None, None) => Strategy::ALL.to_vec(),
    }
}

/// Why an `RWF_DSYNC` write is unsafe on this file system, with advice; `None` if it is safe.
///
/// The flag is trusted on file systems known to honour it for both direct and buffered writes, and
/// on those in memory, where nothing is durable anyway. 9p and cifs ignore it for direct writes.
/// FUSE only forwards it, and many servers ignore it. Before Linux 6.7, ext4 could lose the new
/// length of a file extended by such a direct write; a preallocated segment is never extended.
fn dsync_risk(filesystem: &Filesystem, fill: bool) -> Option<(&'static str, &'static str)> {
    match filesystem.name.as_str() {
        "ext4" if !fill => Some((
            "before Linux 6.7, ext4 could lose the length of a file extended by such a write, \
             so this combination is disabled on all kernels",
            "enable preallocation to use it",
        )),
        "btrfs" => Some((
            "such a write is also a sync, so it could not be repeated if a quota refused it while \
             the log tests for free space",
            "a linked sync is used instead",
        )),
        known if DSYNC_IS_DURABLE.contains(&known) => None,
        _ => Some((
            "this file system is not known to make such a write durable before it completes",
            "a linked sync is used instead",
        )),
    }
}

/// The file systems on which a write with `RWF_DSYNC` is known to be durable when it completes.
const DSYNC_IS_DURABLE: [&str; 5] = ["ext4", "xfs", "f2fs", "tmpfs", "ramfs"];

/// Write-then-sync replaces the linked pair only if it has this many times the throughput in each
/// of [`ROUNDS`] rounds. A round times [`BATCHES`] single batches, and as many in a backlog.
const SPEEDUP_MIN: f64 = 1.25;
const ROUNDS: usize = 8;
const BATCHES: usize = 4;

/// No measurement starts after this, which bounds the probe on a loaded machine.
const MEASURE_FOR: Duration = Duration::from_millis(100);

/// Write-then-sync saves only the hand-off to a kernel worker, which takes tens of microseconds.
/// That cannot reach [`SPEEDUP_MIN`] if a sync takes this long.
const SLOW_SYNC: Duration = Duration::from_micros(500);

pub(super) trait TimedWrites {
    /// Times the first batch of a strategy. If it does not work, reports why and returns `None`.
    fn try_out(&mut self, strategy: Strategy) -> Option<Duration>;

    /// Writes `batches` small batches durably, as many at a time as the strategy allows. Returns
    /// the total time.
    fn write(&mut self, strategy: Strategy, batches: usize) -> Result<Duration>;
}

pub(super) struct Choice {
    pub(super) strategy: Strategy,
    /// The median latency of a single batch.
    pub(super) measured: Vec<(Strategy, Duration)>,
    pub(super) reason: String,
}

impl Choice {
    pub(super) fn unmeasured(strategy: Strategy, reason: &str) -> Choice {
        Choice { strategy, measured: Vec::new(), reason: reason.to_owned() }
    }
}

/// Chooses one of the `wanted` strategies; `None` if none works.
///
/// On a slow disk, one linked batch decides. A comparison would more than double the time to open
/// the log there, and could only lose the overlap of writes. `blocking_sync` is the time of a sync
/// without the ring, which distinguishes a slow disk from a slow ring.
pub(super) fn choose(
    wanted: &[Strategy],
    blocking_sync: Duration,
    disk: &mut impl TimedWrites,
) -> Option<Choice> {
    let mut usable = Vec::new();
    for &strategy in wanted {
        let Some(took) = disk.try_out(strategy) else { continue };
        if strategy == Strategy::LinkedFsync && took.min(blocking_sync) >= SLOW_SYNC {
            let reason = "the default; syncs took too long for write-then-sync to be 25% faster";
            let measured = vec![(strategy, took)];
            return Some(Choice { strategy, measured, reason: reason.to_owned() });
        }
        usable.push(strategy);
    }
    if usable.is_empty() { None } else { Some(compare(&usable, disk)) }
}

/// Chooses among the `usable` strategies, each of which has already written one cold batch.
///
/// The first round that write-then-sync does not win ends the measurement, so noise favours the
/// linked pair and the usual probe is short. `Dsync` is timed but does not compete: its completions
/// stall when all CPUs are in use, which a probe cannot foresee.
fn compare(usable: &[Strategy], disk: &mut impl TimedWrites) -> Choice {
    let [linked, blocking] = [Strategy::LinkedFsync, Strategy::WriteThenSync];
    let competes = usable.contains(&linked) && usable.contains(&blocking);
    let mut times: Vec<_> = usable.iter().map(|&strategy| (strategy, Vec::new())).collect();
    let deadline = Instant::now() + MEASURE_FOR;
    // After an I/O error there is no evidence. The log's first write will report the error.
    let mut time = |strategy, batches| disk.write(strategy, batches).ok();
    let mut wins_round = |round: usize| -> Option<bool> {
        for _ in 0..BATCHES {
            for (strategy, times) in &mut times {
                times.push(time(*strategy, 1)?);
            }
            (Instant::now() < deadline).then_some(())?;
        }
        let single = |wanted| {
            let (_, times) = times.iter().find(|(strategy, _)| *strategy == wanted)?;
            median(&times[round * BATCHES..])
        };
        let wins = |linked: Duration, blocking: Duration| blocking.mul_f64(SPEEDUP_MIN) <= linked;
        Some(
            wins(single(linked)?, single(blocking)?)
                && wins(time(linked, BATCHES)?, time(blocking, BATCHES)?),
        )
    };
    let is_outrun = (0..ROUNDS).all(|round| wins_round(round) == Some(true));
    let (strategy, reason) = match usable.iter().find(|&&it| it != Strategy::Dsync) {
        _ if is_outrun => {
            let batches = 2 * ROUNDS * BATCHES;
            let why = "with and without a backlog";
            (blocking, format!("at least 25% faster than linked over {batches} batches, {why}"))
        }
        _ if competes => {
            let why = "write-then-sync was not 25% faster both with and without a backlog";
            (linked, format!("the default; {why}"))
        }
        other => (*other.unwrap_or(&Strategy::Dsync), "because another was refused".to_owned()),
    };
    let measured = times.iter().filter_map(|(strategy, times)| Some((*strategy, median(times)?)));
    Choice { strategy, measured: measured.collect(), reason }
}

fn median(times: &[Duration]) -> Option<Duration> {
    let mut times = times.to_vec();
    times.sort_unstable();
    times.get(times.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use Strategy::{Dsync, LinkedFsync, WriteThenSync};

    /// A disk on which write-then-sync takes 100 µs per batch, and dsync 1 µs. The function gives
    /// the time per batch of the linked pair, from the number of its call and of its batches.
    struct Disk<F>(usize, F);

    impl<F: Fn(usize, usize) -> u64> TimedWrites for Disk<F> {
        fn try_out(&mut self, strategy: Strategy) -> Option<Duration> {
            self.write(strategy, 1).ok()
        }

        fn write(&mut self, strategy: Strategy, batches: usize) -> Result<Duration> {
            self.0 += usize::from(strategy == LinkedFsync);
            let micros = match strategy {
                LinkedFsync => self.1(self.0, batches),
                Dsync => 1,
                WriteThenSync => 100,
            };
            Ok(Duration::from_micros(micros * batches as u64))
        }
    }

    fn chosen(linked: impl Fn(usize, usize) -> u64) -> Strategy {
        compare(&Strategy::ALL, &mut Disk(0, linked)).strategy
    }

    #[test]
    fn the_linked_pair_is_left_only_if_it_is_clearly_slower_in_every_round_and_both_loads() {
        assert_eq!(chosen(|_, _| 126), WriteThenSync);
        assert_eq!(chosen(|_, _| 124), LinkedFsync);
        assert_eq!(chosen(|_, batches| if batches == 1 { 200 } else { 100 }), LinkedFsync);
        assert_eq!(chosen(|_, batches| if batches == 1 { 100 } else { 200 }), LinkedFsync);
        let last_round = (ROUNDS - 1) * (BATCHES + 1);
        assert_eq!(chosen(|call, _| if call <= last_round { 9000 } else { 100 }), LinkedFsync);
    }

    #[test]
    fn the_usual_probe_ends_after_one_round_and_reports_every_strategy() {
        let mut disk = Disk(0, |_, _| 110);
        let Choice { measured, reason, .. } = compare(&Strategy::ALL, &mut disk);
        let medians = [110, 1, 100].map(Duration::from_micros);
        assert!(measured.into_iter().eq(Strategy::ALL.into_iter().zip(medians)));
        assert_eq!(disk.0, BATCHES);
        assert!(reason.starts_with("the default"), "{reason}");
    }

    #[test]
    fn a_slow_disk_gets_the_linked_pair_after_one_batch_but_a_slow_ring_does_not() {
        let mut disk = Disk(0, |_, _| 1000);
        let choice = choose(&Strategy::ALL, Duration::from_millis(2), &mut disk).unwrap();
        assert_eq!(choice.strategy, LinkedFsync);
        assert_eq!(choice.measured, [(LinkedFsync, Duration::from_millis(1))]);
        assert_eq!(disk.0, 1);

        let choice = choose(&Strategy::ALL, Duration::from_micros(200), &mut disk).unwrap();
        assert_eq!(choice.measured.len(), Strategy::ALL.len());
    }

    #[test]
    fn dsync_is_chosen_only_if_nothing_else_works() {
        let of = |usable: &[Strategy]| compare(usable, &mut Disk(0, |_, _| 500)).strategy;
        assert_eq!(of(&[LinkedFsync, Dsync]), LinkedFsync);
        assert_eq!(of(&[Dsync, WriteThenSync]), WriteThenSync);
        assert_eq!(of(&[Dsync]), Dsync);
    }

    #[test]
    fn dsync_is_offered_only_where_it_is_known_to_hold() {
        let on = |name: &str| Filesystem { name: name.to_owned(), ..Filesystem::default() };
        let mut refused = Vec::new();
        let dsync = Some(Strategy::Dsync);
        assert_eq!(wanted(dsync, &on("ext4"), true, &mut refused), [Strategy::Dsync]);
        assert_eq!(wanted(dsync, &on("xfs"), false, &mut refused), [Strategy::Dsync]);
        assert!(refused.is_empty());
        assert!(!wanted(None, &on("ext4"), false, &mut refused).contains(&Strategy::Dsync));
        assert!(refused.is_empty());
        assert_eq!(wanted(dsync, &on("ext4"), false, &mut refused), [Strategy::LinkedFsync]);
        assert_eq!(refused.len(), 1);
        for (name, count) in
            ["btrfs", "fuse", "cifs", "smb2", "nfs", "unknown (0x1021997)"].iter().zip(2..)
        {
            assert!(!wanted(None, &on(name), true, &mut refused).contains(&Strategy::Dsync));
            assert_eq!(wanted(dsync, &on(name), true, &mut refused), [Strategy::LinkedFsync]);
            assert_eq!(refused.len(), count, "{name}");
        }
    }
}
