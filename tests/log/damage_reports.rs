//! Every call of the library that reads a log reports its damage: no caller can take the records
//! before it for all there are.

use std::fs;
use std::path::Path;

use ringwal::kv::{DataReader, DataWal};
use ringwal::wal::{SignalEvent, WalConfig, WalHandle, reader};
use ringwal::{Builder, Durability, Error, Log, RecoveryPolicy, Result, Seq, Verdict};

const RECORDS: u64 = 9;
/// The first damaged record.
const DAMAGED: Seq = Seq::new(5);

/// Flips a bit in record 5 of a log with a batch for each record.
fn damage(dir: &Path) {
    let mut entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let segment = entries.find(|path| path.extension().is_some_and(|end| end == "seg")).unwrap();
    let mut bytes = fs::read(&segment).unwrap();
    // The heads of the batch and of the record have 72 bytes.
    bytes[support::batch_offset(dir, DAMAGED.get()) + 72] ^= 1;
    fs::write(segment, bytes).unwrap();
}

#[track_caller]
fn assert_told<T>(result: Result<T>) {
    match result {
        Err(Error::Corrupt(damage)) => assert_eq!(damage.first_seq, DAMAGED, "{damage}"),
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("nothing was said"),
    }
}

// Checks promise 22.
#[test]
fn every_reading_of_a_damaged_log_says_so() {
    let parent = tempfile::tempdir().unwrap();
    let (dir, copy) = (parent.path().join("log"), parent.path().join("copy"));
    let log = Log::open(&dir).unwrap();
    (1..=RECORDS).for_each(|number| assert_eq!(log.append([7]).unwrap().get(), number));
    assert_eq!(log.backup_to(&copy).unwrap().records, RECORDS);
    damage(&dir);
    assert_told(log.reader().unwrap().collect::<Result<Vec<_>>>());
    assert_told(log.backup_to(parent.path().join("none")));
    log.close().unwrap();

    let builder = || Log::builder(&dir);
    assert_told(Log::open(&dir));
    assert_told(builder().open_replaying(|_, _| Ok(())));
    assert_told(builder().read_only_replaying(|_, _| Ok(())));
    assert_told(builder().backup_to(parent.path().join("none")));
    let found = builder().verify().unwrap();
    assert_eq!((found.verdict, found.corruption.unwrap().first_seq), (Verdict::Corrupt, DAMAGED));
    let mut shown: Vec<_> = builder().read_only().unwrap().collect();
    assert_told(shown.pop().unwrap());
    assert_eq!(shown.len() as u64, DAMAGED.get() - 1);
    for from in [DAMAGED, DAMAGED.next(), Seq::new(RECORDS)] {
        let mut reader = builder().read_only().unwrap();
        reader.seek(from);
        assert_told(reader.next().unwrap());
    }
    assert!(!parent.path().join("none").exists());
}

// Checks promise 22.
#[test]
fn every_opening_of_a_damaged_store_says_so() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("store");
    let store = DataWal::builder(&dir).durability(Durability::Synced).open().unwrap();
    (1..=RECORDS).for_each(|number| store.put([number as u8], "value").unwrap());
    store.close().unwrap();
    damage(&dir);
    assert_told(DataWal::open(&dir));
    assert_told(DataReader::open(&dir));
    assert_told(DataWal::open_read_only(&dir));
    #[cfg(feature = "datawal")]
    {
        let cause = |error: anyhow::Error| match error.downcast::<Error>() {
            Ok(cause) => cause,
            Err(error) => panic!("{error:#}"),
        };
        use ringwal::datawal::{self, RecordLog, RecordLogReader};
        assert_told(datawal::DataWal::open(&dir).map_err(cause));
        assert_told(RecordLog::open(&dir).map_err(cause));
        let reader = RecordLogReader::open(&dir).unwrap();
        assert_told(reader.scan_iter().unwrap().last().unwrap().map_err(cause));
    }
}

// Checks promise 22.
#[test]
fn every_reading_of_a_damaged_event_log_says_so() {
    let parent = tempfile::tempdir().unwrap();
    let config = || WalConfig { dir: parent.path().join("events"), ..WalConfig::default() };
    let (wal, _, _) = WalHandle::open(config()).unwrap();
    let dir = wal.log_dir().to_path_buf();
    for entity_id in 1..=RECORDS {
        let event = SignalEvent { entity_id, signal_type: 1, weight: 1.0, timestamp_nanos: 1 };
        wal.append(event).unwrap();
    }
    wal.shutdown().unwrap();
    damage(&dir);
    let strict = || WalHandle::builder(config()).recovery(RecoveryPolicy::Strict);
    assert_told(strict().open());
    assert_told(strict().backup_to(parent.path().join("none")));
    assert_told(Builder::read_only_replaying(Log::builder(&dir), |_, _| Ok(())));
    let found = reader::recover(&dir).unwrap();
    assert_eq!((found.events.len() as u64, found.recovery.verdict), (4, Verdict::Corrupt));
}

#[test]
fn damaged_lengths_hide_no_large_batch() {
    /// The payload's length in a batch header.
    const LENGTH_AT: usize = 44;
    const DAMAGED: u64 = 20;
    let dir = tempfile::tempdir().unwrap();
    let log = Log::builder(dir.path()).first_segment_bytes(4 << 20).open().unwrap();
    let unit = log.backend().unit_bytes as usize;
    for _ in 0..DAMAGED {
        log.append("small").unwrap();
    }
    log.append(vec![7; 100_000]).unwrap();
    log.close().unwrap();
    let segment = dir.path().join("wal-00000000000000000001.seg");
    let mut bytes = std::fs::read(&segment).unwrap();
    // Each length leads to the end of the file, or far beyond it.
    for excess in [0, 3 << 24] {
        for at in (0..DAMAGED as usize).map(|batch| batch * unit) {
            let length = (bytes.len() - at - 64 + excess) as u32;
            bytes[at + LENGTH_AT..][..4].copy_from_slice(&length.to_le_bytes());
        }
        std::fs::write(&segment, &bytes).unwrap();
        let found = Log::builder(dir.path()).salvage().unwrap();
        assert_eq!(found.islands.last().unwrap().last_seq.get(), DAMAGED + 1);
    }
}
