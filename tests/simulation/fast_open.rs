//! Fast opens after truncations and power cuts, compared with full opens of the same disk.

use ringwal::{Builder, Error, Log, Record, Restore, Result, Seq, SimDisk, SimFault};
use support::rng::Rng;

fn builder() -> Builder {
    Log::builder("sim").segment_bytes(1024)
}

fn records(log: &Log) -> Vec<Record> {
    log.reader().unwrap().map(Result::unwrap).collect()
}

/// Changes the log at random until the power goes out.
fn work(log: &Log, rng: &mut Rng) -> Result<()> {
    for _ in support::rounds() {
        let covered = log.last_checkpoint().map_or(0, |last| last.seq.get());
        let (low, high) = (covered.max(log.first_seq().get() - 1), log.durable_seq().get());
        let seq = Seq::new(low + rng.below(high - low + 1));
        match rng.below(16) {
            0 | 1 => log.truncate_after(seq)?,
            2 => log.checkpoint(seq, "")?,
            3 => drop(log.truncate_before(Seq::new(covered / 2 + 1))?),
            4..8 => drop(log.submit(rng.below(1000).to_string())?),
            _ => drop(log.append(rng.below(1000).to_string())?),
        }
    }
    Ok(())
}

#[test]
fn a_fast_open_finds_the_same_log_as_a_full_one() {
    let mut skips = 0;
    for seed in 0..60 {
        let (mut disk, mut rng) = (SimDisk::new(seed), Rng::new(seed));
        for _ in 0..6 {
            let full = builder().disk(&disk.fork()).open().unwrap();
            let (expected, found) = (records(&full), full.recovery());
            let mut replayed = Vec::new();
            let restored =
                builder().fast_open(true).disk(&disk.fork()).try_open_restoring(|step| {
                    if let Restore::Record(record) = step {
                        replayed.push(record.seq());
                    }
                    Ok::<_, Error>(())
                });
            let covered = restored.unwrap().last_checkpoint().map(|last| last.seq);
            let after = expected.iter().map(Record::seq).filter(|seq| Some(*seq) > covered);
            assert!(after.eq(replayed), "seed {seed}");

            let log = builder().fast_open(true).disk(&disk).open().unwrap();
            let fast = log.recovery();
            for name in disk.names().iter().filter(|name| name.ends_with(".seg")) {
                let is_skipped =
                    Some(Seq::new(name[4..24].parse().unwrap())) < fast.unverified_before;
                assert!(!is_skipped || disk.bytes_read(name) == 0, "seed {seed}: {name}");
                skips += u32::from(is_skipped);
            }
            assert_eq!(
                (fast.verdict, fast.first_seq, fast.last_seq, fast.records),
                (found.verdict, found.first_seq, found.last_seq, found.records),
                "seed {seed}"
            );
            assert_eq!(records(&log), expected, "seed {seed}");
            for record in &expected {
                assert_eq!(log.read(record.record_ref()).unwrap().data(), record.data());
            }
            disk.fail_at(rng.below(300), SimFault::PowerCut);
            let error = work(&log, &mut rng).unwrap_err();
            assert!(disk.is_off(), "seed {seed}: {error}");
            disk = disk.crash();
        }
    }
    assert!(skips > 300, "only {skips} segments were skipped");
}
