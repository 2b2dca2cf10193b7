//! Which strategies the probe tries, and which of them it chooses.

use std::io;
use std::time::Duration;

use crate::filesystem::Filesystem;
use crate::io::{Refusal, Strategy};
use crate::mutation::mutated;

/// The strategies to try: the requested one, or all. Excludes `Dsync` where it may not be durable.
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

/// Why an `RWF_DSYNC` write may complete before it is durable on this file system, with advice;
/// `None` if it is safe.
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
        known if DSYNC_IS_DURABLE.contains(&known) || mutated("dsync_everywhere") => None,
        _ => Some((
            "this file system is not known to make such a write durable before it completes",
            "a linked sync is used instead",
        )),
    }
}

/// The file systems on which a write with `RWF_DSYNC` is known to be durable when it completes.
const DSYNC_IS_DURABLE: [&str; 6] = ["ext4", "xfs", "btrfs", "f2fs", "tmpfs", "ramfs"];

/// The median, ignoring the first write unless it is the only one. That write also starts threads
/// and warms caches.
pub(super) fn median(mut times: Vec<Duration>) -> Duration {
    if times.len() > 1 {
        times.remove(0);
    }
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or_default()
}

/// The strategy for these medians, and why.
///
/// Another strategy must beat write-then-sync by [`Strategy::required_speedup`], because
/// write-then-sync needs no worker thread and stays fast when all CPUs are busy. The engine keeps
/// comparing at run time.
pub(super) fn choose(measured: &[(Strategy, Duration)]) -> Option<(Strategy, String)> {
    let of = |wanted| measured.iter().find(|&&(strategy, _)| strategy == wanted).map(|m| m.1);
    let Some(base) = of(Strategy::WriteThenSync) else {
        let &(strategy, _) = measured.iter().min_by_key(|(_, median)| *median)?;
        return Some((strategy, "the fastest that works here".to_owned()));
    };
    let better = |strategy: Strategy| {
        let limit = base.mul_f64(strategy.required_speedup());
        of(strategy).filter(|median| *median < limit).map(|median| (strategy, median))
    };
    let winner = [better(Strategy::LinkedFsync), better(Strategy::Dsync)]
        .into_iter()
        .flatten()
        .min_by_key(|&(_, median)| median);
    Some(match winner {
        Some((strategy, _)) => (strategy, "clearly the fastest when measured at open".to_owned()),
        None => {
            let reason = "because no other was clearly faster when measured at open";
            (Strategy::WriteThenSync, reason.to_owned())
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn us(linked: u64, dsync: u64, then_sync: u64) -> Vec<(Strategy, Duration)> {
        let medians = [linked, dsync, then_sync].map(Duration::from_micros);
        Strategy::ALL.into_iter().zip(medians).collect()
    }

    #[test]
    fn write_then_sync_stays_unless_another_is_clearly_faster() {
        let cases = [
            ("all alike", us(100, 100, 100), Strategy::WriteThenSync),
            ("linked somewhat faster", us(75, 100, 100), Strategy::WriteThenSync),
            ("linked twice as fast", us(45, 100, 100), Strategy::LinkedFsync),
            ("dsync somewhat faster", us(100, 60, 100), Strategy::WriteThenSync),
            ("dsync twice as fast", us(100, 40, 100), Strategy::Dsync),
            ("both better, dsync best", us(70, 40, 100), Strategy::Dsync),
            ("both better, linked best", us(30, 40, 100), Strategy::LinkedFsync),
        ];
        for (name, medians, expected) in cases {
            assert_eq!(choose(&medians).unwrap().0, expected, "{name}");
        }
    }

    #[test]
    fn without_write_then_sync_the_fastest_is_taken() {
        let mut medians = us(30, 20, 10);
        medians.pop();
        assert_eq!(choose(&medians).unwrap().0, Strategy::Dsync);
        assert_eq!(choose(&[]), None);
    }

    #[test]
    fn the_first_time_counts_only_when_it_is_alone() {
        let ms = Duration::from_millis;
        assert_eq!(median(vec![ms(9)]), ms(9));
        assert_eq!(median(vec![ms(9), ms(1), ms(3), ms(2)]), ms(2));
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
        for (name, count) in ["fuse", "cifs", "smb2", "nfs", "unknown (0x1021997)"].iter().zip(2..)
        {
            assert!(!wanted(None, &on(name), true, &mut refused).contains(&Strategy::Dsync));
            assert_eq!(wanted(dsync, &on(name), true, &mut refused), [Strategy::LinkedFsync]);
            assert_eq!(refused.len(), count, "{name}");
        }
    }
}
