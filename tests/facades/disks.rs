//! The setting `disk`: the same code opens each kind of log on a real and on a simulated disk.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use ringwal::kv::{DataWal, DataWalBuilder};
use ringwal::machine::{Durable, DurableBuilder, StateMachine};
use ringwal::streams::{Streams, StreamsBuilder, StreamsStats};
use ringwal::wal::{SignalEvent, WalBuilder, WalConfig, WalHandle};
use ringwal::{Builder, Error, Log, Result, Seq, SimDisk, TailFrom};

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = ();
    type Reply = u64;

    fn apply(&mut self, (): &()) -> u64 {
        self.0 += 1;
        self.0
    }
}

// Each of these opens its log, adds one item, and returns how many there are.

fn count_records(builder: Builder) -> u64 {
    let mut count = 0;
    let replay = |_, _: &[u8]| {
        count += 1;
        Ok(())
    };
    builder.open_replaying(replay).unwrap().append("record").unwrap();
    count + 1
}

fn count_events(builder: WalBuilder) -> u64 {
    let (wal, events, _) = builder.open().unwrap();
    let entity_id = events.len() as u64;
    wal.append(SignalEvent { entity_id, signal_type: 0, weight: 1.0, timestamp_nanos: 1 }).unwrap()
}

fn count_keys(builder: DataWalBuilder) -> u64 {
    let store = builder.clone().open().unwrap();
    store.put(store.len().unwrap().to_le_bytes(), "value").unwrap();
    builder.read_only().unwrap().len() as u64
}

fn count_entries(builder: StreamsBuilder) -> u64 {
    builder.open().unwrap().stream("a").unwrap().append("entry").unwrap() + 1
}

fn count_commands(builder: DurableBuilder<Counter>) -> u64 {
    builder.open().unwrap().execute(&()).unwrap()
}

fn listing(dir: &Path) -> Vec<(std::path::PathBuf, Vec<u8>)> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut files = Vec::from_iter(paths.map(|path| (path.clone(), fs::read(path).unwrap())));
    files.sort();
    files
}

#[test]
fn one_function_opens_each_kind_of_log_on_both_disks() {
    macro_rules! on_both_disks {
        ($count:ident, $builder:expr) => {
            let root = tempfile::tempdir().unwrap();
            let dir = root.path().join("log");
            let builder = $builder(&dir);
            let mut disk = SimDisk::new(1);
            for count in 1..=3 {
                assert_eq!($count(builder.clone().disk(&disk)), count);
                disk = disk.crash();
            }
            assert!(!dir.exists());
            assert_eq!([$count(builder.clone()), $count(builder.clone())], [1, 2]);
            assert_eq!($count(builder.disk(&disk)), 4);
        };
    }
    let events =
        |dir: &Path| WalHandle::builder(WalConfig { dir: dir.into(), ..WalConfig::default() });
    on_both_disks!(count_records, Log::builder);
    on_both_disks!(count_events, events);
    on_both_disks!(count_keys, DataWal::builder);
    on_both_disks!(count_entries, Streams::builder);
    on_both_disks!(count_commands, Durable::<Counter>::builder);
}

#[test]
fn each_call_of_a_builder_uses_the_simulated_disk_and_leaves_the_directory_alone() {
    let dir = tempfile::tempdir().unwrap();
    Log::open(dir.path()).unwrap().append("real").unwrap();
    let before = listing(dir.path());
    let disk = SimDisk::new(1);
    let builder = || Log::builder(dir.path()).segment_bytes(65_536).disk(&disk);
    let mut rebuilt = builder().rebuild(Seq::new(7)).unwrap();
    rebuilt.push(1, ["simulated"]).unwrap();
    rebuilt.finish().unwrap();
    assert!(matches!(builder().rebuild(Seq::FIRST), Err(Error::NotEmpty { .. })));

    let seq = Seq::new(7);
    let only_simulated = |_, data: &[u8]| {
        assert_eq!(data, b"simulated");
        Ok(())
    };
    assert_eq!(builder().open().unwrap().durable_seq(), seq);
    assert_eq!(builder().try_open_replaying::<Error>(only_simulated).unwrap().durable_seq(), seq);
    assert_eq!(builder().read_only().unwrap().end_seq(), seq);
    assert_eq!(builder().read_only_replaying(only_simulated).unwrap().end_seq(), seq);
    assert_eq!(builder().verify().unwrap().last_seq, seq);
    assert_eq!(builder().scrub(u64::MAX, |_| ()).unwrap().last_seq, seq);
    assert_eq!(builder().stats().unwrap().last_seq, seq);
    assert_eq!(builder().salvage().unwrap().recovery.last_seq, seq);
    assert_eq!(builder().truncate_damaged(seq).unwrap().first_seq, seq);
    let record = builder().tail(TailFrom::First).unwrap().next().unwrap().unwrap();
    assert_eq!(record.seq(), seq);
    assert_eq!(builder().tail_after(record.position()).unwrap().next_seq(), seq.next());
    assert_eq!(builder().consumer("sink").unwrap().next().unwrap().unwrap().seq(), seq);
    assert_eq!(builder().consumers().list().unwrap().len(), 1);
    drop(builder().demote().unwrap());
    assert_eq!(builder().replica().unwrap().position().unwrap().seq(), seq);

    let disk = SimDisk::new(2);
    count_entries(Streams::builder(dir.path()).disk(&disk));
    assert!(Streams::builder(dir.path()).disk(&disk).mend().unwrap().is_empty());
    assert_eq!(StreamsStats::of(Log::builder(dir.path()).disk(&disk)).unwrap().streams.len(), 1);
    assert!(listing(dir.path()) == before);
}

#[test]
fn a_call_that_needs_another_directory_says_that_the_disk_is_simulated() {
    let root = tempfile::tempdir().unwrap();
    let (dir, other) = (root.path().join("log"), root.path().join("other"));
    let disk = SimDisk::new(1);
    let builder = || Log::builder(&dir).disk(&disk);
    let events = WalHandle::builder(WalConfig { dir: dir.clone(), ..WalConfig::default() });
    let log = builder().open().unwrap();
    log.append("record").unwrap();
    let store = DataWal::builder(&dir).disk(&SimDisk::new(2)).open().unwrap();
    let refused: [Result<()>; 9] = [
        builder().backup_to(&other).map(drop),
        builder().restore_from(&other).map(drop),
        builder().repair_from(&other).map(drop),
        builder().plan_repair_from(&other).map(drop),
        builder().salvage().unwrap().write_to(&other).map(drop),
        events.disk(&disk).backup_to(&other).map(drop),
        log.backup_to(&other).map(drop),
        store.backup_to(&other).map(drop),
        store.compact_to(&other).map(drop),
    ];
    for error in refused.map(Result::unwrap_err) {
        assert!(error.to_string().contains("a simulated disk has no other directory"), "{error}");
        assert!(
            matches!(error, Error::Io { source, .. } if source.kind() == ErrorKind::Unsupported)
        );
    }
    assert!(listing(root.path()).is_empty());
}
