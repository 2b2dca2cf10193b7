//! Advice for users about errors from the kernel.

use std::io;

pub(super) fn advice(source: &io::Error) -> String {
    let fallback = "appends work through the std backend with the same guarantee";
    match source.raw_os_error() {
        Some(libc::EPERM | libc::EACCES) => {
            let sysctl = std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled");
            match sysctl.as_deref().map(str::trim) {
                Ok("1") => "sysctl kernel.io_uring_disabled is 1: only members of the group \
                            kernel.io_uring_group and processes with CAP_SYS_ADMIN may use it; \
                            join the group or set the sysctl to 0"
                    .to_owned(),
                Ok("2") => {
                    "sysctl kernel.io_uring_disabled is 2: it is off for every process; set it to 0"
                        .to_owned()
                }
                other => format!(
                    "sysctl kernel.io_uring_disabled is {}, so a seccomp filter probably blocks \
                     it, as is usual in containers: {ALLOW}",
                    other.unwrap_or("absent")
                ),
            }
        }
        Some(libc::ENOSYS) => format!(
            "the kernel or the sandbox has no io_uring (a container's seccomp filter and gVisor \
             also return this error): {ALLOW}"
        ),
        Some(libc::ENOMEM) => {
            "each ring counts as two or more pages of locked memory, per user; raise that \
             limit (ulimit -l, LimitMEMLOCK=) or lower the queue depth"
                .to_owned()
        }
        Some(libc::ECANCELED) => format!(
            "the kernel could not start a worker thread; raise the thread limit (ulimit -u, \
             TasksMax=); {fallback}"
        ),
        Some(libc::EMFILE | libc::ENFILE) => {
            "raise the limit on open files (ulimit -n, LimitNOFILE=)".to_owned()
        }
        Some(libc::EOPNOTSUPP) => format!(
            "the platform or the file system does not support it, or a seccomp filter blocks \
             it; in that case {ALLOW}; {fallback}"
        ),
        Some(libc::EINVAL) => {
            format!("the kernel may be too old (this backend needs Linux 5.11); {fallback}")
        }
        None if source.kind() == io::ErrorKind::Unsupported => {
            format!("this needs Linux 5.11 or later; {fallback}")
        }
        _ => fallback.to_owned(),
    }
}

/// The remedy for a seccomp filter.
const ALLOW: &str =
    "allow io_uring_setup, io_uring_enter and io_uring_register in the seccomp filter";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_refusal_has_advice() {
        for errno in [libc::EPERM, libc::ENOSYS, libc::ENOMEM, libc::EMFILE, libc::EINVAL, 5] {
            assert!(!advice(&io::Error::from_raw_os_error(errno)).is_empty());
        }
    }
}
