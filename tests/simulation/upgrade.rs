//! The upgrade of the first release's logs, with a fault at every I/O call.

use ringwal::format::{SLOT_BYTES, STATE_BYTES, newest};
use ringwal::{Blocks, Builder, Checkpoint, Log, Record, Result, SimDisk, SimFault};
use support::releases::golden;

const EIO: i32 = 5;
const ENOSPC: i32 = 28;
const LOGS: [&str; 7] = ["raw", "truncated", "emptied", "killed", "torn", "kv", "stand-alone"];

fn builder() -> Builder {
    Log::builder("sim").segment_bytes(8192)
}

/// A golden log of format 1.
struct Old {
    files: Vec<(String, Vec<u8>)>,
    records: Vec<Record>,
    checkpoint: Option<Checkpoint>,
}

impl Old {
    fn read(name: &str) -> Old {
        let dir = golden(1, name);
        let records = Log::builder(&dir).read_only().unwrap().map(Result::unwrap).collect();
        Old { files: support::snapshot(&dir), records, checkpoint: Checkpoint::read(&dir).unwrap() }
    }

    fn copy_to(&self, disk: SimDisk) -> SimDisk {
        support::store_files(&disk, self.files.iter().map(|(name, bytes)| (&name[..], &bytes[..])));
        disk
    }

    /// As long as the log has format 1, its state and its segments are those of the first release.
    fn assert_atomic(&self, disk: &SimDisk) {
        let Some((_, old)) = self.files.iter().find(|(name, _)| name == "state") else { return };
        let (state, _) = newest(&disk.content("state").unwrap()).unwrap();
        if state.cuts.v1_before() == u64::MAX {
            assert_eq!(state, newest(old).unwrap().0);
            let names = disk.names().into_iter().filter(|name| name.ends_with(".seg"));
            let segments = names.map(|name| (name.clone(), disk.content(&name).unwrap()));
            assert!(segments.eq(self.files.iter().filter(|it| it.0.ends_with(".seg")).cloned()));
        }
    }
}

fn used_bytes(disk: &SimDisk) -> u64 {
    disk.names().iter().map(|name| disk.content(name).unwrap().len() as u64).sum()
}

/// Upgrades the log and appends a record, with a fault at call `at`. Returns the disk after a power
/// cut, whether the fault struck, and whether the record was acknowledged.
fn attempt(disk: &SimDisk, at: u64, fault: SimFault) -> (SimDisk, bool, bool) {
    disk.fail_at(at, fault);
    let log = builder().disk(disk).open();
    let is_acked = log.as_ref().is_ok_and(|log| log.append("new").is_ok());
    let has_struck = !disk.struck().is_empty();
    let after = disk.crash();
    after.heal();
    (after, has_struck, is_acked)
}

// Checks promise 26.
#[test]
fn a_fault_at_any_call_of_an_upgrade_loses_nothing() {
    // The log, the fault, the free space, and whether the disk is as on Windows.
    let cases = LOGS.map(|name| (name, SimFault::PowerCut, None, false)).into_iter().chain([
        ("torn", SimFault::Errno(EIO), None, false),
        ("raw", SimFault::Errno(ENOSPC), None, false),
        ("truncated", SimFault::PowerCut, None, true),
        ("raw", SimFault::PowerCut, Some(0), false),
        ("torn", SimFault::PowerCut, Some(30_000), false),
    ]);
    let mut seed = 0;
    for (name, fault, free, like_windows) in cases {
        let old = Old::read(name);
        for at in support::rounds() {
            seed += 1;
            let new_disk = if like_windows { SimDisk::like_windows } else { SimDisk::new };
            let disk = old.copy_to(new_disk(seed));
            disk.set_capacity(free.map(|free| used_bytes(&disk) + free));
            let what = format!("{name}: {fault} at call {at}, {free:?} bytes free, seed {seed}");
            let (disk, has_struck, first) = attempt(&disk, at, fault);
            old.assert_atomic(&disk);
            // The recovery from that fault is interrupted as well.
            let (disk, _, second) = attempt(&disk, seed * 7 % 60, SimFault::PowerCut);
            old.assert_atomic(&disk);
            disk.set_capacity(None);
            let log = builder().disk(&disk).open().unwrap_or_else(|it| panic!("{what}: {it}"));
            let all: Vec<_> = log.reader().unwrap().map(Result::unwrap).collect();
            let new = all.strip_prefix(&old.records[..]).unwrap_or_else(|| panic!("{what}"));
            assert!(new.len() >= usize::from(first) + usize::from(second), "{what}");
            assert!(new.len() <= 2 && new.iter().all(|it| it.data() == b"new"), "{what}");
            assert_eq!(log.last_checkpoint(), old.checkpoint, "{what}");
            let state = disk.content("state").unwrap();
            assert!(state.len() == STATE_BYTES && state[4] == 3, "{what}");
            if !has_struck {
                break;
            }
        }
    }
    assert!(seed > 400, "only {seed} calls");
}

// Checks promise 26.
#[test]
fn a_log_on_a_full_disk_is_upgraded_and_can_be_truncated() {
    let disk = Old::read("raw").copy_to(SimDisk::new(1));
    disk.set_capacity(Some(used_bytes(&disk)));
    let log = builder().disk(&disk).open().unwrap();
    assert_eq!(disk.content("state").unwrap().len(), 2 * SLOT_BYTES);
    log.truncate_before(15.into()).unwrap();
    assert_eq!(log.append("new").unwrap().get(), 19);
    let log = builder().disk(&disk.crash()).open().unwrap();
    assert_eq!((log.recovery().format_version, log.recovery().records), (Some(3), 5));
}

#[test]
fn a_power_cut_in_a_recycled_old_segment_is_a_torn_tail() {
    let (old, mut stale_tails) = (Old::read("killed"), 0);
    for at in support::rounds() {
        let disk = old.copy_to(SimDisk::new(at));
        let log = builder()
            .segment_bytes(1024)
            .preallocate(Some(Blocks::Written))
            .disk(&disk)
            .open()
            .unwrap();
        log.truncate_before(37.into()).unwrap();
        disk.fail_at(at, SimFault::PowerCut);
        let acked = (0..10).take_while(|_| log.append("new").is_ok()).count();
        let log = builder().disk(&disk.crash()).open().unwrap();
        let all = support::contents(&log);
        assert!(all.len() >= acked && all.iter().all(|data| data == b"new"), "call {at}");
        stale_tails += u32::from(log.recovery().bytes_cut > 0);
        if acked == 10 {
            break;
        }
    }
    assert!(stale_tails > 0);
}

#[test]
fn a_truncation_that_the_first_release_left_unfinished_is_completed() {
    let old = Old::read("raw");
    for at in support::rounds() {
        let disk = old.copy_to(SimDisk::new(at));
        let (mut state, slot) = newest(&disk.content("state").unwrap()).unwrap();
        state.last_seq = 8;
        state.clean = false;
        let mut cutting = state.encode();
        // The flags for a cut and for its files, the cut, and the digest of format 1.
        (cutting[5], cutting[48]) = (cutting[5] | 0b110, 8);
        let digest = ringwal::format::digest(None, &cutting[..80], &cutting[96..]);
        cutting[80..96].copy_from_slice(&digest);
        disk.damage("state", (slot * SLOT_BYTES) as u64, &cutting[..]);
        let (disk, has_struck, is_acked) = attempt(&disk, at, SimFault::PowerCut);
        let all = support::contents(&builder().disk(&disk).open().unwrap());
        assert!(all[..8].iter().eq(old.records[..8].iter().map(Record::data)), "call {at}");
        assert!(all[8..] == [b"new"] || all.len() == 8 && !is_acked, "call {at}");
        if !has_struck {
            break;
        }
    }
}
