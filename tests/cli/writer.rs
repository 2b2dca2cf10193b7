//! `stat`, `truncate` and `ship` find a log's writer, and take no other process for it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use ringwal::Log;

use crate::command::{Writer, assert_exit, damage_the_middle, run, segments, signal, stderr};
use crate::full_disk::fixtures::with_own_mounts;

const RINGWAL: &str = env!("CARGO_BIN_EXE_ringwal");

/// Each runs its arguments. The first sees the descriptors of every process, the second sees none
/// of the writer's, and the third does not see the writer at all.
const CALLERS: [&str; 3] = [
    r#""$@""#,
    r#"setpriv --bounding-set=-sys_ptrace "$@""#,
    r#"unshare --mount sh -ec 'mount -t proc -o hidepid=2,gid=4242 none /proc
        setpriv --bounding-set=-sys_ptrace "$@"' - "$@""#,
];

/// Each mounts a new file system on the directory `$1`.
const VOLUMES: [(&str, &str); 5] = [
    ("tmpfs", "mount -t tmpfs none $1"),
    ("ext4", "truncate -s 64M $1.img; mkfs.ext4 -q $1.img; mount -o loop $1.img $1"),
    ("xfs", "truncate -s 320M $1.img; mkfs.xfs -q $1.img; mount -o loop $1.img $1"),
    ("btrfs", "truncate -s 256M $1.img; mkfs.btrfs -q $1.img; mount -o loop $1.img $1"),
    (
        "overlay",
        "mkdir $1.lower $1.top; mount -t tmpfs none $1.top; mkdir $1.top/upper $1.top/work
        mount -t overlay -o lowerdir=$1.lower,upperdir=$1.top/upper,workdir=$1.top/work none $1",
    ),
];

fn shell(dir: &Path, script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-ec", script, "sh"]).current_dir(dir);
    command
}

/// Whether `script` succeeds. If not, reports `test` as skipped.
fn prepares(test: &str, dir: &Path, script: &str) -> bool {
    let output = shell(dir, script).output().unwrap();
    if !output.status.success() {
        support::skipped!("{test}: {}", stderr(&output).trim_end());
    }
    output.status.success()
}

/// Like [`with_own_mounts`], if all [`CALLERS`] work here. The directory has space for disk images.
fn with_callers(test: &str) -> Option<PathBuf> {
    let root = with_own_mounts(test)?;
    let trials = CALLERS.map(|caller| format!("set true; {caller}")).join("\n");
    let script = format!("mount -o remount,size=1g .; {trials}");
    prepares(test, &root, &script).then_some(root)
}

fn stat_as(caller: &str, log: &Path) -> Output {
    shell(Path::new("/"), caller).args([RINGWAL, "stat", "--json"]).arg(log).output().unwrap()
}

fn named_in(stat: &Output) -> Option<u32> {
    assert_exit(stat, 0);
    let json: serde_json::Value = serde_json::from_slice(&stat.stdout).unwrap();
    serde_json::from_value(json["writer_pid"].clone()).unwrap()
}

#[track_caller]
fn assert_writer(log: &Path, writer: Option<&Writer>) {
    for caller in CALLERS {
        let named = named_in(&stat_as(caller, log));
        assert_eq!(named, writer.map(|it| it.child.id()), "{log:?}, through {caller}");
    }
}

fn start_writer(log: &Path) -> Writer {
    let line = "append --acks --segment-bytes 256KiB --durability written --sync-after none";
    let mut writer = Writer::start(&line.split(' ').collect::<Vec<_>>(), log);
    writer.send(b"record\n");
    writer.read_acks(1);
    writer
}

fn inode(path: &Path) -> u64 {
    std::os::unix::fs::MetadataExt::ino(&fs::metadata(path).unwrap())
}

/// Two logs on two new volumes, whose locked files have the same inode numbers.
fn twins(test: &str, root: &Path, mount: &str) -> Option<[PathBuf; 2]> {
    let dir = tempfile::tempdir_in(root).unwrap().keep();
    let script = format!(
        "volume() {{ mkdir $1; {mount}; mkdir $1/log; touch $1/log/lock; }}; volume a; volume b"
    );
    if !prepares(test, &dir, &script) {
        return None;
    }
    let logs = ["a/log", "b/log"].map(|name| dir.join(name));
    if inode(&logs[0].join("lock")) != inode(&logs[1].join("lock")) {
        support::skipped!("{test}: the volumes number their inodes differently");
        return None;
    }
    Some(logs)
}

#[test]
fn the_writer_of_a_log_on_another_volume_is_not_taken_for_this_ones() {
    let test = "the_writer_of_a_log_on_another_volume";
    let Some(root) = with_callers(test) else { return };
    for (name, mount) in VOLUMES {
        let Some([own, other]) = twins(&format!("{test}, on {name}"), &root, mount) else {
            continue;
        };
        let writer = start_writer(&own);
        let stranger = start_writer(&other);
        assert_writer(&own, Some(&writer));
        assert_writer(&other, Some(&stranger));
        assert!(writer.end().success());
        assert_writer(&own, None);
        fs::remove_file(other.join("lock")).unwrap();
        assert_writer(&other, Some(&stranger));
        stranger.end();
    }
}

#[test]
fn a_snapshot_of_a_btrfs_subvolume_has_no_writer_if_descriptors_are_visible() {
    let test = "a_snapshot_of_a_btrfs_subvolume_has_no_writer";
    let Some(root) = with_callers(test) else { return };
    let script = format!("mkdir disk; set disk; {}; btrfs subvolume create $1/live", VOLUMES[3].1);
    if !prepares(test, &root, &script) {
        return;
    }
    let writer = start_writer(&root.join("disk/live/log"));
    assert_exit(&shell(&root, "btrfs subvolume snapshot disk/live disk/old").output().unwrap(), 0);
    assert_writer(&root.join("disk/live/log"), Some(&writer));
    assert_eq!(named_in(&stat_as(CALLERS[0], &root.join("disk/old/log"))), None);
    assert!(writer.end().success());
}

#[test]
fn truncate_and_ship_disregard_the_writer_on_another_volume() {
    let test = "truncate_and_ship_disregard_the_writer_on_another_volume";
    let Some(root) = with_own_mounts(test) else { return };
    let beside_a_stranger = |check: fn(&Path)| {
        let Some([own, other]) = twins(test, &root, VOLUMES[0].1) else { return };
        let stranger = start_writer(&other);
        check(&own);
        assert!(stranger.end().success());
    };
    beside_a_stranger(|log| {
        let mut writer = start_writer(log);
        writer.child.kill().unwrap();
        writer.end();
        assert!(stderr(&run(&["ship"], log)).contains("the leader is not closed"));
    });
    beside_a_stranger(|log| {
        assert_exit(&run(&["append", "--generate", "9", "--window", "1"], log), 0);
        damage_the_middle(log);
        assert_exit(&run(&["truncate", "--before", "2", "--beyond-checkpoint"], log), 1);
    });
    beside_a_stranger(|log| {
        assert_exit(&run(&["append", "--generate", "9"], log), 0);
        assert_exit(&run(&["checkpoint", "--set", "9"], log), 0);
        segments(log).iter().for_each(|segment| fs::write(segment, "").unwrap());
        assert_exit(&run(&["truncate", "--before", "10", "--execute"], log), 0);
        assert_exit(&run(&["verify"], log), 0);
    });
}

/// Runs a shell in `dir` that ends when its input is closed, and waits until it has run `script`.
fn hold(dir: &Path, script: &str) -> Writer {
    let mut holder = Writer::spawn(shell(dir, &format!("{script}; echo ready; read -r _ || :")));
    holder.read_acks(1);
    holder
}

#[test]
fn a_process_that_shares_the_lock_waits_for_it_or_has_ended_is_no_writer() {
    let test = "a_process_that_shares_the_lock_waits_for_it";
    let Some(root) = with_callers(test) else { return };
    let log = root.join("log");
    Log::open(&log).unwrap().close().unwrap();
    if !prepares(test, &log, "flock lock true") {
        return;
    }
    let sharer = hold(&log, "exec 8<lock; flock --shared 8");
    let mut waiter = Command::new("flock").arg(log.join("lock")).arg("true").spawn().unwrap();
    let waits = format!(" WRITE {} ", waiter.id());
    support::poll_until(|| fs::read_to_string("/proc/locks").unwrap().contains(&waits));
    assert_writer(&log, None);
    assert!(sharer.end().success() && waiter.wait().unwrap().success());

    // The shell keeps the lock that its child has taken.
    let heir = hold(&log, "exec 8<lock; flock 8");
    assert_writer(&log, None);
    assert!(heir.end().success());

    // This process does the same, and reaps its child only afterwards.
    let file = fs::File::open(log.join("lock")).unwrap();
    let mut taker =
        Command::new("flock").arg("0").stdin(file.try_clone().unwrap()).spawn().unwrap();
    let status = format!("/proc/{}/status", taker.id());
    support::poll_until(|| fs::read_to_string(&status).unwrap().contains("(zombie)"));
    // With `hidepid`, nothing distinguishes a zombie from a running process.
    for caller in &CALLERS[..2] {
        assert_eq!(named_in(&stat_as(caller, &log)), None, "{caller}");
    }
    assert!(taker.wait().unwrap().success());
}

#[test]
fn a_writer_on_a_mount_that_hangs_does_not_hang_stat_on_another() {
    let test = "a_writer_on_a_mount_that_hangs_does_not_hang_stat";
    let Some(root) = with_own_mounts(test) else { return };
    if !prepares(test, &root, "mkdir source mount; bindfs source mount; umount mount") {
        return;
    }
    // The mount has the inode numbers of its source, and each `stat` on it asks the server.
    let line = "exec bindfs -f -o attr_timeout=0 source mount";
    let mut server = Writer::spawn(shell(&root, line)).child;
    fs::write(root.join("source/marker"), "").unwrap();
    support::poll_until(|| root.join("mount/marker").exists());
    let writer = start_writer(&root.join("mount/log"));
    assert_eq!(named_in(&stat_as(CALLERS[0], &root.join("mount/log"))), Some(writer.child.id()));

    signal(server.id(), "-STOP");
    let stat = stat_as(r#"timeout --signal KILL 300 "$@""#, &root.join("source/log"));
    signal(server.id(), "-CONT");
    assert!(writer.end().success());
    server.kill().unwrap();
    server.wait().unwrap();
    assert_eq!(named_in(&stat), None, "the manual states this limit");
}

/// The calls with which `stat` opens files, or `None` without strace.
fn opened_by_stat(test: &str, root: &Path, log: &Path) -> Option<String> {
    if !prepares(test, root, "strace -o /dev/null true") {
        return None;
    }
    let trace = format!(r#"strace -f -e trace=openat -o '{}/calls' "$@""#, root.display());
    assert_exit(&stat_as(&trace, log), 0);
    Some(fs::read_to_string(root.join("calls")).unwrap())
}

#[test]
fn stat_reads_the_fdinfo_of_files_only() {
    let test = "stat_reads_the_fdinfo_of_files_only";
    let Some(root) = with_own_mounts(test) else { return };
    // Its pipes come before its lock, as the epoll of a server does.
    let writer = start_writer(&root.join("log"));
    let Some(calls) = opened_by_stat(test, &root, &root.join("log")) else { return };
    let process = format!("/proc/{}/", writer.child.id());
    let read: Vec<_> = calls.split(&format!("{process}fdinfo/")).skip(1).collect();
    assert!(!read.is_empty(), "{calls}");
    for rest in read {
        let descriptor = rest.split_once('"').unwrap().0;
        // A descriptor that is gone was that of a spare.
        if let Ok(link) = fs::read_link(format!("{process}fd/{descriptor}")) {
            assert!(link.is_absolute(), "{link:?}");
        }
    }
    assert!(writer.end().success());
}

#[test]
fn stat_reads_the_mount_table_once_for_any_number_of_locks() {
    let test = "stat_reads_the_mount_table_once_for_any_number_of_locks";
    let Some(root) = with_own_mounts(test) else { return };
    let mut logs = Vec::new();
    for _ in 0..3 {
        let Some(pair) = twins(test, &root, VOLUMES[0].1) else { return };
        logs.extend(pair);
    }
    let own = logs.pop().unwrap();
    Log::open(&own).unwrap().close().unwrap();
    let locks: Vec<_> = logs.iter().map(|it| fs::File::open(it.join("lock")).unwrap()).collect();
    locks.iter().for_each(|file| file.lock().unwrap());
    let Some(calls) = opened_by_stat(test, &root, &own) else { return };
    assert_eq!(calls.matches("mountinfo").count(), 1, "{calls}");
}
