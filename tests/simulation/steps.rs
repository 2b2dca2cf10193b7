//! The steps that the simulations of the key-value store and of streams share.

use ringwal::{SimDisk, SimFault};
use support::rng::Rng;

/// Cuts the power at a random call of an open, or after it. Returns the disk as it comes back.
pub(crate) fn cut_during_open<T>(
    disk: &SimDisk,
    rng: &mut Rng,
    open: fn(&SimDisk) -> ringwal::Result<T>,
) -> SimDisk {
    disk.fail_at(rng.below(40), SimFault::PowerCut);
    if let Err(error) = open(disk) {
        assert!(disk.is_off(), "{error}");
    }
    disk.crash()
}

/// In half of the calls, arms an I/O error or a power cut for the next `steps` and returns true.
pub(crate) fn perhaps_fail(disk: &SimDisk, rng: &mut Rng, steps: u64) -> bool {
    if !rng.percent(50) {
        return false;
    }
    let at = rng.below(steps * 6);
    let fault = if rng.below(3) == 0 { SimFault::Errno(libc::EIO) } else { SimFault::PowerCut };
    disk.fail_at(at, fault);
    true
}

/// Whether `found` is `base` after a prefix of `changes` that has at least `least` of them.
pub(crate) fn is_a_past_state<S: Clone + PartialEq, C>(
    found: &S,
    base: &S,
    changes: &[C],
    least: usize,
    apply: impl Fn(&mut S, &C),
) -> bool {
    let mut state = base.clone();
    let mut fits = least == 0 && state == *found;
    for (index, change) in changes.iter().enumerate() {
        apply(&mut state, change);
        fits |= index + 1 >= least && state == *found;
    }
    fits
}
