//! Where ringwal runs, what differs there, and what was run there.
//!
//! The API, the files and the promise are the same everywhere. A log that was written in one place
//! opens in every other.
//!
//! # What was run where
//!
//! All tests run at each merge on Linux 6.18 with ext4, on both backends. The rest is run by hand,
//! last in December 2026. The strategy follows from a measurement at open, so it may be another on
//! your machine. Write-then-sync has one batch in flight; linked and dsync have up to two
//! ([`Builder::queue_depth`](crate::Builder::queue_depth)). The std backend always writes and then
//! syncs, through the page cache.
//!
//! | file system, on Linux 6.18 | backend | strategy | direct I/O | what was run |
//! |---|---|---|---|---|
//! | ext4 | io_uring | dsync, write-then-sync | yes | all tests, power cuts |
//! | ext4 with sectors of 4 KiB | io_uring | linked, write-then-sync | yes | a log written |
//! | xfs | io_uring | dsync, write-then-sync | yes | a log written, power cuts |
//! | xfs with sectors of 4 KiB | io_uring | linked, write-then-sync | yes | a log written |
//! | xfs with blocks of 64 KiB | io_uring | write-then-sync | yes | a log written |
//! | btrfs | io_uring | write-then-sync | no | a log written, power cuts |
//! | btrfs with `nodatacow` | io_uring | write-then-sync | no | a log written |
//! | tmpfs | io_uring | write-then-sync | no | a log written |
//! | overlayfs on ext4 | io_uring | write-then-sync | yes | a log written |
//! | FUSE (bindfs) | io_uring | write-then-sync | no | tests of the API and the key-value log |
//! | f2fs, Linux 6.1 | io_uring | write-then-sync | yes | tests of the API and key-value log |
//! | 9p, Linux 6.1 | io_uring | write-then-sync | no | a log written |
//! | NFS | | | | nothing |
//!
//! Units are of 4 KiB on all of them. The room of segments is reserved everywhere but on btrfs.
//!
//! | kernel, in QEMU with ext4 on NVMe | backend | strategy | direct I/O | what was run |
//! |---|---|---|---|---|
//! | Linux 5.10 of Debian | io_uring, no newer flags | dsync | yes | tests as on i686, 3 kills |
//! | Linux 6.1 | io_uring | write-then-sync | yes | tests of the engine, 3 kills |
//! | Linux 6.12 | io_uring | write-then-sync | yes | tests of the engine, 2 kills |
//! | Linux 7.3 | io_uring | dsync, write-then-sync | yes | tests of the engine, 2 kills |
//!
//! | target | backend | what was run |
//! |---|---|---|
//! | Linux, static with musl | io_uring | tests of the engine, the API and all kinds of log |
//! | Linux, i686 | std | tests of the engine, the API, event and key-value log |
//! | Linux, s390x, big-endian, in QEMU | std | tests of the engine and the API |
//! | Windows, x86-64, in Wine 8 | std | tests of the engine, the API, event and key-value log |
//! | macOS, ARM and x86-64 | std | nothing; all code and tests are type-checked |
//!
//! The scripts are `scripts/file-systems.sh`, `scripts/old-kernels.sh`, `scripts/other-targets.sh`
//! and `ci/cross-check.sh`. A killed machine has every record that it had acknowledged.
//!
//! # When io_uring is refused
//!
//! The log runs on std, and says what was refused and what would allow it. With
//! [`BackendKind::Uring`](crate::BackendKind::Uring) opening fails with the same text. A directory
//! may move between a machine that refuses and one that does not.
//!
//! | refusal | tested by |
//! |---|---|
//! | `EPERM`, `EACCES`, `ENOSYS`, `EOPNOTSUPP`, `ENOMEM` | a seccomp filter around the command |
//! | the sysctl `kernel.io_uring_disabled` | a filter, and the value that the command reads |
//! | 64 KiB of locked memory | the limit; io_uring runs, as Linux counts no ring since 5.12 |
//! | a kernel without one of the operations | an answer in the kernel's place |
//!
//! `examples/service` has a systemd unit and a container file, with what they must allow.
//!
//! # Other processors
//!
//! io_uring is used on x86-64, ARM, RISC-V, PowerPC and LoongArch with 64 bits. Elsewhere the log
//! runs on std. With 32 bits, files may still be larger than 4 GiB.
//!
//! # macOS and Windows
//!
//! The log uses the std backend there, and one batch at a time.
//!
//! On macOS a sync is `F_FULLFSYNC`, which reaches the drive.
//!
//! Windows cannot sync a directory. A new file is made and synced instead, and the log relies on
//! the file system to journal changes of names in order, as NTFS does. Other programs that hold a
//! segment open and do not share its deletion, as some virus scanners do, make a truncation fail,
//! and the log stops: exclude its directory. A reader beside a writer that compacts cannot tell a
//! recycled file from a removed one, and says [`Error::Truncated`](crate::Error::Truncated). Where
//! a removed file that is open keeps its name (NTFS before version 1903 of Windows 10, Wine 8), a
//! follower may call records missing that were cut off.
//!
//! The random lives and the faults of `tests/simulation/log.rs` also run on a simulated disk that
//! locks, renames and removes files as Windows does ([`testing`](super::testing)).
