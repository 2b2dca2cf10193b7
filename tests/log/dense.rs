//! A `Written` log on a real disk, and everything that reads its segments.

use std::time::Duration;

use ringwal::{Durability, Error, Log, Seq, TailFrom};

fn record(seq: u64) -> Vec<u8> {
    format!("{seq:0100}").into_bytes()
}

#[test]
fn every_reader_crosses_the_gaps_and_every_copy_stays_small() {
    for variant in support::few_variants("every_reader_crosses_the_gaps") {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let builder = variant.builder(&path).durability(Durability::Written).sync_after(None);
        let log = builder.clone().open().unwrap();
        let unit = log.backend().unit_bytes;
        let mut stats = builder.clone().stats().unwrap();
        let mut tails = [log.tail(TailFrom::First), builder.clone().tail(TailFrom::First)];
        for seq in 1..=90 {
            log.append(record(seq)).unwrap();
            stats.refresh().unwrap();
            assert_eq!(stats.records(), seq);
            if seq % 30 == 0 {
                log.flush().unwrap();
            }
            // This record proves the last sync to a reader of the files.
            if seq == 31 || seq == 61 {
                for tail in tails.iter_mut().map(|tail| tail.as_mut().unwrap()) {
                    let found = std::iter::from_fn(|| tail.next_timeout(Duration::ZERO).unwrap());
                    assert!(found.map(|it| it.into_data()).eq((seq - 30..seq).map(record)));
                }
            }
        }
        let bytes = 2 * (30 * 192_u64).next_multiple_of(unit) + 30 * 192;
        let segment = &stats.segments[0];
        assert_eq!((segment.bytes, segment.padding_bytes), (bytes, bytes - 90 * 172));
        let backup = log.backup_to(dir.path().join("backup")).unwrap();
        let salvage = builder.clone().salvage().unwrap();
        assert_eq!(salvage.islands.len(), 1);
        for copy in [backup, salvage.write_to(dir.path().join("salvaged")).unwrap()] {
            assert!(copy.records == 90 && copy.bytes <= bytes, "{copy}");
        }
        log.rotate().unwrap();
        log.append(record(91)).unwrap();
        log.close().unwrap();
        let log = builder.clone().fast_open(true).open().unwrap();
        assert_eq!(log.recovery().unverified_before, Some(Seq::new(91)));
        assert_eq!(log.get(Seq::new(61)).unwrap().data(), record(61));
        assert_eq!(builder.scrub(1 << 30, |_| ()).unwrap().records, 91);
    }
}

#[test]
fn a_tail_follows_a_log_through_both_layouts_and_names_an_unknown_version() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Log::builder(dir.path());
    builder.clone().open().unwrap().close().unwrap();
    let state = dir.path().join("state");
    let mut tail = builder.clone().tail(TailFrom::First).unwrap();
    for (seq, level) in [(1, Durability::Written), (2, Durability::Synced)] {
        let log = builder.clone().durability(level).open().unwrap();
        assert!(matches!(builder.clone().open(), Err(Error::Locked { .. })));
        log.append(record(seq)).unwrap();
        log.close().unwrap();
        assert_eq!(tail.next_timeout(Duration::ZERO).unwrap().unwrap().data(), record(seq));
    }
    let mut bytes = std::fs::read(&state).unwrap();
    bytes[4] = 9;
    bytes[88] ^= 1;
    std::fs::write(state, bytes).unwrap();
    let refused = builder.tail(TailFrom::First);
    assert!(matches!(refused, Err(Error::UnsupportedVersion { version: 9, .. })));
}
