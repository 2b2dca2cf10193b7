//! Reads by sequence number and in order, from the page cache.
//!
//! Before reads are timed, every byte of every record is compared. In the rounds, each record's
//! length and the number in its first bytes are checked.

use std::fs::{self, File};
use std::io::Read;

use ringwal::{Log, Record, RecordRef};

use crate::rounds::{Bound, Figure, Outcome, Setup, geometric_mean, interleave, seconds};

const RECORD_BYTES: [usize; 3] = [100, 1024, 16_384];

/// The random reads of one variant in one round.
const PICKS: usize = 4000;

/// A log that one thread has filled with tickets, and whose segments are in the page cache.
struct Filled {
    log: Log,
    refs: Vec<RecordRef>,
    record_bytes: usize,
    _dir: tempfile::TempDir,
}

impl Filled {
    fn new(setup: &Setup, record_bytes: usize) -> Outcome<Filled> {
        let dir = setup.new_dir()?;
        let log = Log::open(dir.path())?;
        let mut data: Vec<u8> = (0..record_bytes).map(|at| (at % 251) as u8).collect();
        let mut refs = Vec::new();
        for seq in 1..=setup.log_bytes / record_bytes as u64 {
            data[..8].copy_from_slice(&seq.to_le_bytes());
            refs.push(log.submit(&data)?.record_ref());
        }
        log.flush()?;
        let filled = Filled { log, refs, record_bytes, _dir: dir };
        filled.scan(|record| assert_eq!(record.data()[8..], data[8..]))?;
        Ok(filled)
    }

    fn check(&self, record: &Record, seq: u64) {
        assert!(record.seq().get() == seq && record.data().len() == self.record_bytes);
        assert!(record.data()[..8] == seq.to_le_bytes());
    }

    fn scan(&self, visit: impl Fn(&Record)) -> Outcome<()> {
        let mut seq = 0;
        for record in self.log.reader()? {
            let record = record?;
            seq += 1;
            self.check(&record, seq);
            visit(&record);
        }
        assert_eq!(seq, self.refs.len() as u64);
        Ok(())
    }

    /// Reads as many bytes from the segments as the payloads have, and looks at none of them.
    fn read_raw(&self) -> Outcome<()> {
        let (mut buffer, mut left) = (vec![0; 1 << 20], self.refs.len() * self.record_bytes);
        let entries = fs::read_dir(self.log.dir())?.map(|entry| Ok(entry?.path()));
        let mut paths = entries.collect::<Outcome<Vec<_>>>()?;
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "seg"));
        // The last segment goes last, because its preallocated end is not in the page cache.
        paths.sort();
        for path in paths {
            let mut file = File::open(path)?;
            while let read @ 1.. = file.read(&mut buffer[..left.min(1 << 20)])? {
                left -= read;
            }
        }
        assert_eq!(left, 0);
        Ok(())
    }

    /// Microseconds per random read. Each `series` has its own records, so that no variant finds
    /// them in the processor's cache.
    fn read_randomly(
        &self,
        series: usize,
        read: impl Fn(RecordRef) -> ringwal::Result<Record>,
    ) -> Outcome<f64> {
        let pick = |nth: usize| (nth as u64 * 2_654_435_761 % self.refs.len() as u64) as usize;
        let picks: Vec<_> = (0..PICKS).map(|nth| self.refs[pick(series * PICKS + nth)]).collect();
        let time = seconds(|| {
            for record_ref in picks {
                self.check(&read(record_ref)?, record_ref.seq().get());
            }
            Ok(())
        })?;
        Ok(time * 1e6 / PICKS as f64)
    }
}

/// The time of a random `get`, relative to a `read` of a known position.
pub(crate) fn get(setup: &Setup) -> Outcome<Vec<Figure>> {
    let mut ratios = Vec::new();
    for record_bytes in RECORD_BYTES {
        let filled = Filled::new(setup, record_bytes)?;
        let by_seq = |series| filled.read_randomly(series, |at| filled.log.get(at.seq()));
        let by_ref = |series| filled.read_randomly(series, |at| filled.log.read(at));
        let filling = by_seq(0)?;
        let [get, read] =
            interleave([&|round| by_seq(2 * round + 1), &|round| by_ref(2 * round + 2)])?;
        let ratio = get.over(&read);
        println!(
            "get  {record_bytes:>5} B: {ratio} of a read by position; {:.1} and {:.1} µs; \
             {filling:.1} µs for each of the first {PICKS}",
            get.median(),
            read.median()
        );
        ratios.push(ratio.median());
    }
    let name = "time of a read by number, of one by position";
    Ok(vec![Figure::new(name, geometric_mean(&ratios), Bound::Cost(1.33))])
}

/// The speed of a `Reader`, relative to reading the files.
pub(crate) fn scan(setup: &Setup) -> Outcome<Vec<Figure>> {
    let mut ratios = Vec::new();
    for record_bytes in RECORD_BYTES {
        let filled = Filled::new(setup, record_bytes)?;
        let scan = |_| seconds(|| filled.scan(|_| ()));
        let [scan, raw] = interleave([&scan, &|_| seconds(|| filled.read_raw())])?;
        let (ratio, mib) = (raw.over(&scan), (setup.log_bytes >> 20) as f64);
        println!(
            "scan {record_bytes:>5} B: {ratio} of a raw read; {:.0} and {:.0} MiB/s",
            mib / scan.median(),
            mib / raw.median()
        );
        ratios.push(ratio.median());
    }
    let name = "speed of a scan, of a raw read";
    Ok(vec![Figure::new(name, geometric_mean(&ratios), Bound::Speed(0.44))])
}
