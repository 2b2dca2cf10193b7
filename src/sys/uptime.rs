//! The machine's monotonic clock, in a form that two processes can compare.

/// An id of the current boot, and the nanoseconds since it; `None` if the system does not say.
/// Like [`Instant`](std::time::Instant), the clock stops while the machine is suspended.
#[cfg(any(target_os = "linux", target_os = "macos"))]
pub(crate) fn uptime() -> Option<(u64, u64)> {
    static BOOT: std::sync::OnceLock<u64> = std::sync::OnceLock::new();
    #[cfg(target_os = "linux")]
    const CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC;
    #[cfg(target_os = "macos")]
    const CLOCK: libc::clockid_t = libc::CLOCK_UPTIME_RAW;

    // A failure is not cached, because it may be a lack of descriptors.
    if BOOT.get().is_none() {
        let hash = blake3::hash(&boot_uuid().filter(|uuid| !uuid.is_empty())?);
        let _raced = BOOT.set(u64::from_le_bytes(*hash.as_bytes().first_chunk()?));
    }
    let time = std::time::Duration::from(nix::time::ClockId::from_raw(CLOCK).now().ok()?);
    Some((*BOOT.get()?, u64::try_from(time.as_nanos()).ok()?))
}

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
pub(crate) fn uptime() -> Option<(u64, u64)> {
    None
}

#[cfg(target_os = "linux")]
fn boot_uuid() -> Option<Vec<u8>> {
    let uuid = std::fs::read("/proc/sys/kernel/random/boot_id").ok()?;
    match std::fs::read_to_string("/proc/self/timens_offsets") {
        Ok(offsets) => Some(in_time_namespace(uuid, &offsets)),
        // The kernel has no time namespaces.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Some(uuid),
        Err(_) => None,
    }
}

/// A time namespace shifts the monotonic clock and keeps the boot id, so each shift counts as a
/// boot of its own.
#[cfg(target_os = "linux")]
fn in_time_namespace(mut uuid: Vec<u8>, offsets: &str) -> Vec<u8> {
    let is_shifted = |line: &&str| line.split_whitespace().skip(1).any(|number| number != "0");
    uuid.extend(offsets.lines().filter(is_shifted).flat_map(str::bytes));
    uuid
}

#[cfg(target_os = "macos")]
fn boot_uuid() -> Option<Vec<u8>> {
    let name = c"kern.bootsessionuuid";
    let mut uuid = [0_u8; 64];
    let mut len = 64;
    let old = uuid.as_mut_ptr().cast();
    let new = std::ptr::null_mut();
    // SAFETY: the name ends in a zero byte, `old` is valid for `len` bytes, and nothing is set.
    let code = unsafe { libc::sysctlbyname(name.as_ptr(), old, &mut len, new, 0) };
    uuid.get(..len).filter(|_| code == 0).map(<[u8]>::to_vec)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    #[test]
    fn only_a_shifted_monotonic_clock_counts_as_another_boot() {
        let id = |seconds: i64| {
            let offsets = format!("monotonic {seconds:>11}         0\nboottime  0         0\n");
            super::in_time_namespace(b"boot".to_vec(), &offsets)
        };
        assert_eq!(id(0), b"boot");
        assert!(id(7200) != id(0) && id(7200) != id(-7200));
    }
}
