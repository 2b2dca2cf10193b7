//! Models of disks. All times are in microseconds.

use super::Dice;

#[derive(Clone, Copy)]
pub(super) struct Disk {
    pub(super) name: &'static str,
    /// The part of a flush during which the disk does nothing else, and the part that overlaps.
    blocking: f64,
    overlapping: f64,
    /// Both parts vary by up to this fraction.
    jitter: f64,
    bytes_per_micro: f64,
    /// The disk throttles writes that come more often than this.
    write_gap: f64,
    /// It also throttles above this many MB/s.
    bandwidth: f64,
}

pub(super) const LOCAL: Disk = Disk {
    name: "local",
    blocking: 100.0,
    overlapping: 0.0,
    jitter: 0.1,
    bytes_per_micro: 2500.0,
    write_gap: 0.0,
    bandwidth: f64::INFINITY,
};
pub(super) const SLOW_FLUSH: Disk = Disk { name: "4 ms flush", blocking: 4000.0, ..LOCAL };
pub(super) const CLOUD: Disk =
    Disk { name: "cloud", blocking: 0.0, overlapping: 1000.0, write_gap: 333.0, ..LOCAL };
pub(super) const THROTTLED: Disk = Disk { name: "throttled", write_gap: 1000.0, ..CLOUD };
pub(super) const NOISY_CLOUD: Disk = Disk { name: "noisy cloud", jitter: 0.5, ..CLOUD };
pub(super) const NOISY_FLUSH: Disk =
    Disk { name: "noisy flush", blocking: 800.0, overlapping: 200.0, jitter: 0.5, ..LOCAL };

/// A throttle saves up at most this much idle time.
const BURST: f64 = 10_000.0;

impl Disk {
    /// A volume that takes 0.5 ms for a write, with a limit of IOPS.
    pub(super) fn limited_to(iops: u32) -> Disk {
        Disk { name: "limited", overlapping: 500.0, write_gap: 1e6 / f64::from(iops), ..CLOUD }
    }

    /// A cloud volume with a limit of MB/s.
    pub(super) fn with_bandwidth(bandwidth: f64) -> Disk {
        Disk { name: "narrow cloud", bandwidth, ..CLOUD }
    }

    /// The same disk, whose requests take this many times as long.
    pub(super) fn slower(self, times: f64) -> Disk {
        Disk { blocking: self.blocking * times, overlapping: self.overlapping * times, ..self }
    }

    /// The mean time of a small write and its sync.
    pub(super) fn sync(&self) -> f64 {
        self.blocking + self.overlapping
    }
}

/// The work that a disk has accepted.
#[derive(Default)]
pub(super) struct Backlog {
    free_at: f64,
    throttled_until: f64,
}

impl Backlog {
    /// Starts a write and its sync, and returns when they complete.
    pub(super) fn flush(&mut self, disk: &Disk, bytes: usize, now: f64, dice: &mut Dice) -> f64 {
        let factor = 1.0 + disk.jitter * (2.0 * dice.uniform() - 1.0);
        let gap = disk.write_gap.max(bytes as f64 / disk.bandwidth);
        self.throttled_until = self.throttled_until.max(now - BURST) + gap;
        let start = now.max(self.throttled_until).max(self.free_at);
        self.free_at = start + bytes as f64 / disk.bytes_per_micro + disk.blocking * factor;
        self.free_at + disk.overlapping * factor
    }
}
