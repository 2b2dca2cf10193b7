//! Snapshots of a directory that a writer changes at the worst moments.

use super::*;
use crate::format::{STATE_BYTES, state_file};
use crate::io::mem::Memory;
use crate::segment::name::segment_filename;

#[test]
fn the_oldest_segments_stay_readable_and_another_missing_one_is_named() {
    let (memory, shard) = (Memory::default(), ShardId::SINGLE);
    let names: Vec<_> = (1..=1200).map(|first| segment_filename(shard, first)).collect();
    names.iter().for_each(|name| memory.put(name, name.clone().into_bytes()));
    let storage: Arc<dyn Storage> = Arc::new(memory.clone());
    let snapshot = DirSnapshot::try_capture(&storage, shard, HELD_DEFAULT).unwrap().unwrap();
    assert_eq!(snapshot.files.len(), HELD_DEFAULT);
    assert_eq!(snapshot.list().unwrap().len(), names.len());
    let read = |name: &str| {
        let mut bytes = vec![0; name.len()];
        snapshot.open(name, Access::Read)?.read_at(&mut bytes, 0)?;
        Ok::<_, Error>(bytes)
    };
    assert!(names.iter().all(|name| read(name).unwrap() == name.as_bytes()));
    let (held, other) = (&names[HELD_DEFAULT - 1], &names[HELD_DEFAULT]);
    [held, other].into_iter().for_each(|name| memory.remove(name).unwrap());
    assert_eq!(read(held).unwrap(), held.as_bytes());
    let told = read(other).unwrap_err().to_string();
    assert!(told.contains(other.as_str()) && told.contains("open the log again"), "{told}");
    let absent = snapshot.open("absent", Access::Read).unwrap_err().to_string();
    assert!(!absent.contains("open the log again"), "{absent}");
}

/// A log that is compacted concurrently: whenever a segment is opened, the log gains a segment at
/// the end and loses one at the front.
#[derive(Debug)]
struct CompactedLog {
    memory: Memory,
    /// Whether it is also compacted at each listing.
    at_listings: bool,
}

impl CompactedLog {
    const SEGMENTS: u64 = 20;

    fn new(at_listings: bool) -> CompactedLog {
        let compacted = CompactedLog { memory: Memory::default(), at_listings };
        (1..=Self::SEGMENTS).for_each(|first| compacted.put(first));
        compacted.note(1, 1);
        compacted
    }

    fn put(&self, first: u64) {
        self.memory.put(&segment_filename(ShardId::SINGLE, first), vec![1]);
    }

    fn note(&self, generation: u64, first_seq: u64) {
        let state = State { generation, ..State::new([7; 16], 0, first_seq) };
        self.memory.put("state", state_file(&state, None));
    }

    /// Compacts one more segment.
    fn compact_one(&self) {
        let first = segments_among(ShardId::SINGLE, self.memory.names())[0].0;
        self.put(first + Self::SEGMENTS);
        self.note(first + 1, first + 1);
        self.memory.remove(&segment_filename(ShardId::SINGLE, first)).unwrap();
    }
}

impl Storage for CompactedLog {
    fn dir(&self) -> &Path {
        self.memory.dir()
    }

    fn list(&self) -> Result<Vec<String>> {
        if self.at_listings {
            self.compact_one();
        }
        self.memory.list()
    }

    fn open(&self, name: &str, access: Access) -> Result<Box<dyn StorageFile>> {
        let opened = self.memory.open(name, access);
        if name != "state" {
            self.compact_one();
        }
        opened
    }
}

#[test]
fn a_writer_that_compacts_all_the_time_keeps_no_reader_from_a_whole_log() {
    let storage: Arc<dyn Storage> = Arc::new(CompactedLog::new(false));
    let snapshot = DirSnapshot::of(Arc::clone(&storage), ShardId::SINGLE).unwrap();
    let listed = segments_among(ShardId::SINGLE, snapshot.list().unwrap());
    assert_eq!(listed.len() as u64, CompactedLog::SEGMENTS);
    let mut state = vec![0; STATE_BYTES];
    snapshot.open("state", Access::Read).unwrap().read_at(&mut state, 0).unwrap();
    assert_eq!(newest(&state).unwrap().0.first_seq, listed[0].0, "of the same moment");
    for (_, name) in &listed {
        snapshot.open(name, Access::Read).unwrap();
    }
}

#[test]
fn a_log_whose_front_was_removed_before_the_listing_is_not_taken_for_a_whole_one() {
    let storage: Arc<dyn Storage> = Arc::new(CompactedLog::new(true));
    let told = DirSnapshot::of(storage, ShardId::SINGLE).unwrap_err().to_string();
    assert!(told.contains("all the time; try again"), "{told}");
}

/// A log whose writer removes the files of one long truncation: one more after each listing.
#[derive(Debug)]
struct TruncatedLog(Memory);

impl Storage for TruncatedLog {
    fn dir(&self) -> &Path {
        self.0.dir()
    }

    fn list(&self) -> Result<Vec<String>> {
        let names = self.0.names();
        self.0.remove(&segments_among(ShardId::SINGLE, names.clone())[0].1)?;
        Ok(names)
    }

    fn open(&self, name: &str, access: Access) -> Result<Box<dyn StorageFile>> {
        self.0.open(name, access)
    }
}

#[test]
fn a_reader_does_not_wait_for_the_files_of_a_long_truncation_to_go() {
    let (memory, shard) = (Memory::default(), ShardId::SINGLE);
    let first_seq = 2 * u64::from(TRIES_MAX);
    (1..=first_seq).for_each(|first| memory.put(&segment_filename(shard, first), vec![1]));
    memory.put("state", state_file(&State::new([7; 16], 0, first_seq), None));
    let snapshot = DirSnapshot::of(Arc::new(TruncatedLog(memory)), shard).unwrap();
    assert!(snapshot.holds(&segment_filename(shard, first_seq)));
    for name in snapshot.list().unwrap() {
        snapshot.open(&name, Access::Read).expect("a salvage reads all that are listed");
    }
}

#[test]
fn nothing_can_be_changed_through_a_snapshot() {
    let (memory, shard) = (Memory::default(), ShardId::SINGLE);
    let names = [segment_filename(shard, 1), state_name(shard)];
    names.iter().for_each(|name| memory.put(name, b"content".to_vec()));
    let snapshot = DirSnapshot::of(Arc::new(memory.clone()), shard).unwrap();
    for name in &names {
        let file = snapshot.open(name, Access::Read).unwrap();
        let mut buf = [0; 8];
        assert_eq!((file.bytes().unwrap(), file.read_at(&mut buf, 3).unwrap()), (7, 4));
        assert_eq!(&buf[..4], b"tent");
        let refused =
            [file.write_at(b"x", 0), file.write_zeros(0, 1), file.set_bytes(0), file.sync()];
        for refused in
            refused.into_iter().chain([snapshot.rename(name, "x"), snapshot.remove(name)])
        {
            assert!(matches!(refused, Err(Error::ReadOnly)), "{refused:?}");
        }
        for access in [Access::Write, Access::Create] {
            assert!(matches!(snapshot.open(name, access), Err(Error::ReadOnly)));
        }
    }
    assert!(matches!(snapshot.sync_dir(), Err(Error::ReadOnly)));
    assert!(matches!(snapshot.lock("lock"), Err(Error::ReadOnly)));
    assert!(memory.changes().is_empty());
}
