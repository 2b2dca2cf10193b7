//! A spool and a store write twenty times the size of their disks while other processes read them.
//! Each log and each replica has its own file system, which needs root and loop devices.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use ringwal::kv::DataWal;
use ringwal::{Consumers, Durability, Log, Retention};
use support::usage::{deleted_segments, open_files, proc_number};
use support::{poll_until, subprocess};

use crate::command::{assert_exit, ringwal, run, signal, stderr};
use crate::full_disk::on_a_small_disk;

const MIB: u64 = 1 << 20;
const DISK_BYTES: u64 = 24 * MIB;
const DISKS: [&str; 4] = ["spool", "spool-replica", "store", "store-replica"];
const ROUND_BYTES: u64 = 4 * MIB;
const ROUNDS: u64 = 20 * DISK_BYTES / ROUND_BYTES;
const RECORD_BYTES: u64 = 32 << 10;
const KEYS: u64 = 32;

/// A command that ends with the test.
struct Running(Child);

impl Running {
    fn start(args: &[&str], dir: &Path) -> Running {
        Running(ringwal(args, dir).stdout(Stdio::null()).spawn().unwrap())
    }

    fn has_ended(&mut self) -> bool {
        self.0.try_wait().unwrap().is_some()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// The readers of one log: a thread of this process, and four other processes.
struct Readers {
    name: &'static str,
    dir: PathBuf,
    consumers: Consumers,
    tail: Running,
    forwarder: Running,
    follower: Running,
    ship_pid: u32,
}

const TAIL: [&str; 6] = ["tail", "--follow", "--from", "end", "--format", "raw"];

impl Readers {
    fn start(root: &Path, name: &'static str, consumers: Consumers) -> Readers {
        let dir = root.join(name).join("log");
        let mut own = consumers.open("own").unwrap();
        std::thread::spawn(move || {
            while let Some(batch) = own.next_batch().unwrap() {
                let last = batch.last().unwrap();
                if last.seq() == own.written_seq() {
                    own.commit(last.position()).unwrap();
                }
            }
        });
        let tail = Running::start(&TAIL, &dir);
        let forwarder = Running::start(
            &["tail", "--follow", "--consumer", "sink", "--commit-on-read", "--format", "raw"],
            &dir,
        );
        let pid_file = root.join(format!("{name}.pid"));
        let program = env!("CARGO_BIN_EXE_ringwal");
        let ship = format!("echo $$ > {pid_file:?}; exec {program:?} ship {dir:?} --timeout 1h");
        let follow = ["follow", "--name", "standby", "--timeout", "1h", "--", "sh", "-c", &ship];
        let follower = Running::start(&follow, &root.join(format!("{name}-replica/log")));
        poll_until(|| consumers.list().unwrap().len() == 3);
        let ship_pid = fs::read_to_string(pid_file).unwrap().trim().parse().unwrap();
        Readers { name, dir, consumers, tail, forwarder, follower, ship_pid }
    }

    fn signal_sinks(&self, name: &str) {
        signal(self.forwarder.0.id(), name);
        signal(self.follower.0.id(), name);
    }

    fn have_caught_up(&mut self) -> bool {
        assert!(!self.forwarder.has_ended() && !self.follower.has_ended());
        // Nothing holds records for a tail, so a truncation can overtake it.
        if self.tail.has_ended() {
            self.tail = Running::start(&TAIL, &self.dir);
        }
        self.consumers.list().unwrap().iter().all(|it| it.lag_records == 0)
    }

    fn processes(&self) -> [(String, u32); 4] {
        let all = [
            ("tail", self.tail.0.id()),
            ("forwarder", self.forwarder.0.id()),
            ("follower", self.follower.0.id()),
            ("ship", self.ship_pid),
        ];
        all.map(|(role, pid)| (format!("{} {role}", self.name), pid))
    }
}

/// The bytes that the file system has free.
fn free_bytes(disk: &Path) -> u64 {
    let output = Command::new("stat").args(["-f", "-c", "%f %S"]).arg(disk).output().unwrap();
    assert_exit(&output, 0);
    let text = String::from_utf8(output.stdout).unwrap();
    text.split_whitespace().map(|number| number.parse::<u64>().unwrap()).product()
}

/// The disk space of the files that have a name.
fn named_bytes(disk: &Path) -> u64 {
    support::tree(disk).iter().flat_map(fs::metadata).map(|it| it.blocks() * 512).sum()
}

/// The highest value of each measure, in each half of the run.
#[derive(Default)]
struct Peaks(BTreeMap<String, [u64; 2]>);

impl Peaks {
    fn add(&mut self, round: u64, measure: String, value: u64, limit: u64) {
        assert!(value <= limit, "round {round}, {measure}: {value} exceeds {limit}");
        let peak = &mut self.0.entry(measure).or_default()[usize::from(round >= ROUNDS / 2)];
        *peak = value.max(*peak);
    }
}

fn write_and_measure(root: &Path) {
    let empty_bytes = free_bytes(&root.join(DISKS[0]));
    let retention = Retention::new().bytes(8 * MIB).beyond_checkpoint(true).refuse_when_full(true);
    let spool = Log::builder(root.join("spool/log")).retention(retention).open().unwrap();
    let store = DataWal::builder(root.join("store/log"))
        .durability(Durability::Written)
        .segment_bytes(MIB / 2);
    let store = store.compact_above_percent(Some(50)).open().unwrap();
    let mut readers = [
        Readers::start(root, "spool", spool.consumers()),
        Readers::start(root, "store", store.consumers()),
    ];
    let mut peaks = Peaks::default();
    for round in 0..ROUNDS {
        if round % 4 == 3 {
            readers.iter().for_each(|it| it.signal_sinks("-STOP"));
        }
        // A round fits even if the sinks are down, so no write may be refused.
        let record = vec![round as u8 | 0x80; RECORD_BYTES as usize];
        for number in 0..ROUND_BYTES / RECORD_BYTES {
            spool.append(&record).unwrap();
            store.put((number % KEYS).to_string(), &record).unwrap();
        }
        store.fsync().unwrap();
        readers.iter().for_each(|it| it.signal_sinks("-CONT"));
        poll_until(|| readers.iter_mut().all(Readers::have_caught_up));

        let mut processes: Vec<_> = readers.iter().flat_map(Readers::processes).collect();
        processes.push(("writer".to_owned(), std::process::id()));
        let started = Instant::now();
        poll_until(|| processes.iter().all(|(_, pid)| deleted_segments(*pid, root) == 0));
        for name in DISKS {
            let disk = root.join(name);
            let used_bytes = || empty_bytes - free_bytes(&disk);
            poll_until(|| used_bytes() < named_bytes(&disk) + MIB / 4);
            peaks.add(round, format!("{name}: MiB of disk"), used_bytes() / MIB, 16);
        }
        let waited = started.elapsed().as_millis();
        peaks.add(round, "ms until the space is back".to_owned(), waited as u64, u64::MAX);
        for (name, pid) in processes {
            // The writer has two logs, and caches the files of their live segments.
            let files_max = if name == "writer" { 128 } else { 32 };
            peaks.add(
                round,
                format!("{name}: descriptors"),
                open_files(pid).len() as u64,
                files_max,
            );
            // A tail that has just ended has no memory.
            let resident_mib = proc_number(pid, "status", "RssAnon:").unwrap_or(0) >> 10;
            peaks.add(round, format!("{name}: MiB resident"), resident_mib, 48);
        }
    }
    for (measure, [first, second]) in peaks.0 {
        eprintln!("MEASURED {measure}: {first} in the first half, {second} in the second");
    }
    drop(readers);
    spool.close().unwrap();
    let items = store.items().unwrap();
    store.close().unwrap();
    for name in DISKS {
        assert_exit(&run(&["verify"], &root.join(name).join("log")), 0);
    }
    let replica = DataWal::open_read_only(root.join("store-replica/log")).unwrap();
    assert!(items.into_iter().all(|(key, value)| replica.get(key).unwrap() == Some(value)));
}

#[test]
#[ignore = "takes minutes; `ci/nightly.sh space` runs it"]
fn followed_logs_write_twenty_times_their_disks_in_bounded_space() {
    let test = "followed_logs_write_twenty_times_their_disks_in_bounded_space";
    if let Some(root) = subprocess::own_dir() {
        return write_and_measure(&root);
    }
    let images = tempfile::tempdir().unwrap();
    let script = format!(
        r#"
        for disk in {disks}; do
            image={images:?}/$disk
            mkdir "$D/$disk"
            mkfs.ext4 -q -b 4096 -N 1024 "$image" {kib}K || exit 98
            mount -o loop "$image" "$D/$disk" || exit 98
        done
        RINGWAL_OWN_DIR="$D" exec {program:?} {test} --ignored --nocapture
        "#,
        disks = DISKS.join(" "),
        images = images.path(),
        kib = DISK_BYTES >> 10,
        program = std::env::current_exe().unwrap(),
    );
    let Some(output) = on_a_small_disk(test, &script, "auto") else { return };
    let said = stderr(&output);
    if output.status.code() == Some(98) {
        return support::skipped!("{test}: no loop devices or no ext4: {}", said.trim_end());
    }
    assert_exit(&output, 0);
    assert!(said.contains("MEASURED "), "{said}");
    said.lines().filter(|line| line.starts_with("MEASURED ")).for_each(|line| println!("{line}"));
}
