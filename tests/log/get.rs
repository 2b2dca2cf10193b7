//! Reads by sequence number: `get` returns what a scan returns, or an error, and nothing else.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use ringwal::{Batch, Builder, Error, Log, Reader, Record, Result, Seq};
use support::releases::{copy_of, edit, segment};
use support::rng::Rng;

/// No index, one that is thinned all the time, and the default.
const INDEX_BYTES: [usize; 3] = [0, 1000, 16 << 20];

/// Every record that was appended and not cut off, and the first one that is not truncated.
#[derive(Clone)]
struct Model {
    records: Vec<Vec<u8>>,
    first_seq: u64,
}

impl Model {
    fn last_seq(&self) -> u64 {
        self.records.len() as u64
    }

    fn append(&mut self, log: &Log, rng: &mut Rng) {
        // Records of one size take each other's offsets after a cut, and in a recycled segment.
        let (mut batch, count) = (Batch::new(), rng.pick(&[1, 1, 5, 60]));
        for _ in 0..count {
            let bytes = if count == 1 { rng.pick(&[0, 64, 3000, 70_000]) } else { 64 };
            let record = rng.next_u64().to_le_bytes().repeat(bytes / 8);
            batch.push(&record).unwrap();
            self.records.push(record);
        }
        assert_eq!(log.append(&batch).unwrap().get(), self.last_seq());
    }

    /// Sequence numbers around both ends, and in between.
    fn picks(&self, rng: &mut Rng) -> Vec<u64> {
        let (first, last) = (self.first_seq, self.last_seq());
        let inside: Vec<_> = (0..6).map(|_| rng.between(first - 1, last + 1)).collect();
        [&[0, first - 1, first, last, last + 1, u64::MAX], &inside[..]].concat()
    }

    #[track_caller]
    fn check(&self, seq: u64, found: Result<Record>) {
        let is_in_range = (1..=self.last_seq()).contains(&seq);
        match found {
            Ok(record) => {
                assert!(is_in_range && seq >= self.first_seq && record.seq().get() == seq);
                assert!(record.data() == self.records[seq as usize - 1], "record {seq}");
            }
            Err(Error::OutOfRange { max, .. }) if !is_in_range => {
                assert_eq!(max.get(), self.last_seq());
            }
            Err(Error::Truncated { first_seq, .. }) if is_in_range && seq < self.first_seq => {
                assert_eq!(first_seq.get(), self.first_seq);
            }
            Err(error) => panic!("record {seq}: {error}"),
        }
    }
}

/// A reader from an earlier step, with the records of that time.
struct Earlier {
    reader: Reader,
    model: Model,
    /// The last record that has survived all cuts since.
    left: u64,
}

impl Earlier {
    /// It may still find a record that was freed at the front, but never one that was cut off.
    fn check(&self, first_seq: u64, rng: &mut Rng) {
        for seq in self.model.picks(rng) {
            let found = self.reader.get(Seq::new(seq));
            let is_cut = seq > self.left && seq <= self.model.last_seq();
            let may_be_gone = is_cut || (1..first_seq).contains(&seq);
            match found {
                Err(Error::Truncated { .. }) if may_be_gone => {}
                found if is_cut => panic!("record {seq} was cut off: {found:?}"),
                found => self.model.check(seq, found),
            }
        }
    }
}

/// Runs random steps. Returns the number of segments that were recycled.
fn run(seed: u64) -> u64 {
    let (dir, rng) = (tempfile::tempdir().unwrap(), &mut Rng::new(seed));
    let builder = Log::builder(dir.path()).segment_bytes(support::sixteen_units());
    let builder = builder.index_bytes(INDEX_BYTES[seed as usize % 3]).fast_open(seed % 2 == 1);
    let mut log = builder.clone().open().unwrap();
    let mut model = Model { records: Vec::new(), first_seq: 1 };
    let (mut earlier, mut recycled) = (Vec::<Earlier>::new(), 0);
    for _ in 0..support::short_or_full(60, 120) {
        let seq = rng.between(model.first_seq - 1, model.last_seq());
        match rng.below(20) {
            0 | 1 => {
                log.truncate_after(Seq::new(seq)).unwrap();
                model.records.truncate(seq as usize);
                earlier.iter_mut().for_each(|it| it.left = it.left.min(seq));
            }
            2 | 3 => {
                model.first_seq = log.truncate_before(Seq::new(seq + 1)).unwrap().first_seq.get();
            }
            4 => {
                recycled += log.metrics().spares_recycled;
                earlier.retain(|it| it.reader.recovery().is_some());
                log.close().unwrap();
                log = builder.clone().open().unwrap();
            }
            step @ (5 | 6) => {
                let reader = if step == 5 { builder.clone().read_only() } else { log.reader() };
                let (reader, left) = (reader.unwrap(), model.last_seq());
                earlier.insert(0, Earlier { reader, model: model.clone(), left });
                earlier.truncate(2);
            }
            _ => model.append(&log, rng),
        }
        for seq in model.picks(rng) {
            model.check(seq, log.get(Seq::new(seq)));
        }
        earlier.iter().for_each(|it| it.check(model.first_seq, rng));
    }
    assert_gets_as_scanned(log.reader().unwrap(), |seq| log.get(seq));
    recycled + log.metrics().spares_recycled
}

/// Compares the position and the time too, on the first read and through the index.
fn assert_gets_as_scanned(reader: Reader, get: impl Fn(Seq) -> Result<Record>) -> usize {
    let records: Vec<_> = reader.map(Result::unwrap).collect();
    for record in records.iter().rev().chain(&records) {
        assert_eq!(get(record.seq()).unwrap(), *record);
    }
    records.len()
}

#[test]
fn get_follows_a_list_through_cuts_truncations_and_restarts() {
    let recycled =
        (0..support::cases(6).into()).inspect(|seed| println!("seed {seed}")).map(run).sum::<u64>();
    let dir = tempfile::tempdir().unwrap();
    if recycled == 0 && !Log::open(dir.path()).unwrap().backend().fill {
        return support::skipped!("get in recycled segments: this file system recycles none");
    }
    assert!(recycled > 0);
}

#[test]
fn get_reads_the_logs_of_earlier_releases_before_and_after_the_upgrade() {
    let names = ["raw", "killed", "torn", "truncated", "stand-alone"];
    for (format, name) in [1, 2].into_iter().flat_map(|format| names.map(|name| (format, name))) {
        for is_fast in [false, true] {
            let (_parent, dir) = copy_of(format, name);
            let builder = Log::builder(&dir).fast_open(is_fast);
            let read_only = || builder.clone().read_only().unwrap();
            let reader = read_only();
            let count = assert_gets_as_scanned(read_only(), |seq| reader.get(seq));
            assert!(count > 1, "{format} {name}");

            let log = builder.clone().open().unwrap();
            assert_gets_as_scanned(log.reader().unwrap(), |seq| log.get(seq));
            let reader = read_only();
            assert_gets_as_scanned(read_only(), |seq| reader.get(seq));
            log.truncate_after(log.durable_seq().prev()).unwrap();
            let seq = log.append("new").unwrap();
            assert_eq!(log.get(seq).unwrap().data(), b"new");
            assert_eq!(assert_gets_as_scanned(log.reader().unwrap(), |seq| log.get(seq)), count);
            assert!(matches!(reader.get(seq), Err(Error::Truncated { .. })), "{format} {name}");
            if log.first_seq() > Seq::FIRST {
                assert!(matches!(log.get(log.first_seq().prev()), Err(Error::Truncated { .. })));
            }
        }
    }
}

/// Writes three segments of one batch each, with records 1 to 4, 5 to 8 and 9 to 12. Each payload
/// looks like a whole record, so a damaged length can lead to bytes with a valid checksum.
fn write_nested(dir: &Path) -> Vec<Record> {
    let log = Log::open(dir).unwrap();
    for first in [1_u8, 5, 9] {
        let mut batch = Batch::new();
        for seq in first..first + 4 {
            let head = ringwal::format::RecordHead::of(&[seq; 8]).to_bytes();
            batch.push([head, [seq; 8]].concat()).unwrap();
        }
        log.append(&batch).unwrap();
        log.rotate().unwrap();
    }
    log.reader().unwrap().map(Result::unwrap).collect()
}

/// The records that `get` reports as damaged. All others must be unchanged.
fn damaged(records: &[Record], get: impl Fn(Seq) -> Result<Record>) -> Vec<u64> {
    let is_damaged = |record: &&Record| match get(record.seq()) {
        Ok(found) => {
            assert_eq!(found, **record);
            false
        }
        Err(Error::Corrupt(_)) => true,
        Err(error) => panic!("record {}: {error}", record.seq()),
    };
    records.iter().filter(is_damaged).map(|record| record.seq().get()).collect()
}

#[test]
fn damage_to_any_byte_is_reported_and_never_yields_another_record() {
    let dir = tempfile::tempdir().unwrap();
    let (records, path) = (write_nested(dir.path()), segment(dir.path(), 5));
    let builder = Log::builder(dir.path());
    let open_indexed = || {
        let log = builder.clone().open().unwrap();
        assert_eq!(damaged(&records, |seq| log.get(seq)), [0; 0]);
        log
    };
    let mut indexed = open_indexed();
    let not_indexed = builder.clone().index_bytes(0).read_only().unwrap();
    let bytes_of = |record: &Record| -> Range<usize> {
        let offset = record.record_ref().offset() as usize;
        offset..offset + 8 + record.data().len()
    };
    // Flipping bit 4 of a length makes it zero, and the payload then parses as the next record.
    for at in 0..bytes_of(&records[7]).end {
        edit(&path, |bytes| bytes[at] ^= 16);
        assert_eq!(damaged(&records, |seq| not_indexed.get(seq)), [5, 6, 7, 8], "byte {at}");
        let deadline = support::Deadline::start();
        let found = loop {
            deadline.check();
            let results: Vec<_> = records.iter().map(|record| indexed.get(record.seq())).collect();
            let Some(Err(Error::Poisoned(cause))) = results.last() else {
                break damaged(&records, |seq| results[seq.get() as usize - 1].clone());
            };
            // The periodic check of the files has seen a damaged header, so try this byte again.
            assert!(cause.to_string().contains("its first batch is gone"), "byte {at}: {cause}");
            drop(indexed);
            edit(&path, |bytes| bytes[at] ^= 16);
            indexed = open_indexed();
            edit(&path, |bytes| bytes[at] ^= 16);
        };
        let hit = records[4..8].iter().find(|record| bytes_of(record).contains(&at));
        assert!(hit.is_none_or(|hit| found.contains(&hit.seq().get())), "byte {at}: {found:?}");
        edit(&path, |bytes| bytes[at] ^= 16);
    }
}

#[test]
fn a_damaged_or_missing_segment_is_never_reported_as_truncated() {
    let kinds: [&dyn Fn(&Path); 4] = [
        &|path| edit(path, |bytes| bytes[75] ^= 1),
        &|path| edit(path, |bytes| bytes.fill(0)),
        &|path| edit(path, |bytes| bytes.truncate(100)),
        &|path| fs::remove_file(path).unwrap(),
    ];
    for (kind, damage) in kinds.into_iter().enumerate() {
        for first in [1, 5] {
            let dir = tempfile::tempdir().unwrap();
            let records = write_nested(dir.path());
            damage(&segment(dir.path(), first));
            let builder = |is_fast| -> Builder { Log::builder(dir.path()).fast_open(is_fast) };
            let lost: Vec<_> = (first..first + 4).collect();
            for is_fast in [false, true] {
                let reader = builder(is_fast).read_only().unwrap();
                let found = damaged(&records, |seq| reader.get(seq));
                assert!(found.starts_with(&lost), "{kind}, {first}, {is_fast}: {found:?}");
            }
            // Even a fast open notices that the first segment is missing.
            if (kind, first) != (3, 1) {
                let log = builder(true).open().unwrap();
                assert_eq!(damaged(&records, |seq| log.get(seq)), lost, "{kind}, {first}");
            }
        }
    }
}

#[test]
fn get_next_to_a_writer_never_returns_a_record_that_was_cut_off_before_the_call() {
    let rounds: u64 = support::short_or_full(20, 60);
    let dir = tempfile::tempdir().unwrap();
    let builder = Log::builder(dir.path()).segment_bytes(16 << 10);
    let (log, cuts) = (builder.clone().open().unwrap(), AtomicU64::new(0));
    // Round `n` appends records `10n + 1` to `10n + 20`, and then cuts off the last ten.
    let write = || {
        for round in 0..rounds {
            let mut batch = Batch::new();
            for seq in 10 * round + 1..=10 * round + 20 {
                batch.push([seq, round].map(u64::to_le_bytes).concat().repeat(20)).unwrap();
            }
            log.append(&batch).unwrap();
            log.truncate_before(Seq::new(10 * round.saturating_sub(3) + 1)).unwrap();
            log.truncate_after(Seq::new(10 * round + 10)).unwrap();
            cuts.store(round + 1, Ordering::SeqCst);
        }
    };
    let read = |get: &dyn Fn(Seq) -> Result<Record>| {
        let round = cuts.load(Ordering::SeqCst);
        for seq in 10 * round.saturating_sub(5) + 1..=10 * round + 20 {
            let record = match get(Seq::new(seq)) {
                Err(Error::Truncated { .. } | Error::OutOfRange { .. }) => continue,
                found => found.unwrap(),
            };
            let word = |at: usize| u64::from_le_bytes(record.data().as_chunks().0[at]);
            assert_eq!((record.seq().get(), word(0)), (seq, seq));
            assert!(seq <= 10 * word(1) + 10 || word(1) >= round, "record {seq} in round {round}");
        }
    };
    std::thread::scope(|scope| {
        let writer = scope.spawn(write);
        let deadline = support::Deadline::start();
        while !writer.is_finished() {
            deadline.check();
            read(&|seq| log.get(seq));
            let reader = builder.clone().read_only().unwrap();
            (0..2).for_each(|_| read(&|seq| reader.get(seq)));
        }
    });
    assert_eq!(assert_gets_as_scanned(log.reader().unwrap(), |seq| log.get(seq)), 40);
}

#[test]
fn get_fails_on_a_closed_log_and_an_index_over_the_limit_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    let seq = log.append("one").unwrap();
    log.close().unwrap();
    assert!(matches!(log.get(seq), Err(Error::Closed)));
    if let Ok(bytes) = usize::try_from((64_u64 << 30) + 1) {
        let refused = Log::builder(dir.path()).index_bytes(bytes).open();
        assert!(matches!(refused, Err(Error::Option { name: "index_bytes", .. })));
    }
}
